//! Input and output of links. Output is batched during a turn and written at its end.

use bytes::Bytes;
use piccolo_ring::group::Lane;
use piccolo_schema::ids::NodeId;
use piccolo_schema::link::{Fetch, Outcome, ReplySource, Request, Validity};
use piccolo_schema::time::Moment;

use super::Peers;
use super::link::{Direction, InboundLink, Link, LinkRemoteEnd, STUCK_LINK_REASON};
use super::offers::LongReply;
use super::peer::{LANES, Peer};
use crate::shard::context::Context;
use crate::shard::protocol::answer::Answer;
use crate::shard::transport::ConnectionId;
use crate::shard::transport::inbox::Inbox;
use crate::stats::counters::Proto;

impl Peers {
    /// The remote end of a link, unless the link is closed.
    #[inline]
    pub(crate) fn link_remote_end(&self, connection_id: ConnectionId) -> Option<LinkRemoteEnd> {
        self.links.get(connection_id).map(Link::remote)
    }

    /// Bytes that the next read from a link may add.
    pub(crate) fn read_limit(&self, connection_id: ConnectionId) -> usize {
        self.links.get(connection_id).filter(|link| !link.eof_received).map_or(0, |link| match link
            .direction
        {
            Direction::Spliced(other) => self.splice_capacity(other),
            Direction::In(_) | Direction::Out(_) => link.inbox.next_read_bytes_max(),
        })
    }

    /// Appends received bytes and takes the link's inbox, unless the link is closing. Return the
    /// inbox with [`Self::end_read`] once nothing borrows from it.
    pub(crate) fn on_received(
        &mut self,
        context: &mut Context,
        connection_id: ConnectionId,
        bytes: &[u8],
    ) -> Option<Inbox> {
        let link = self.links.get_mut(connection_id)?;
        context.counters.received_bytes[Proto::Peer as usize] += bytes.len() as u64;
        if let Direction::Spliced(other) = link.direction {
            self.relay_bytes(other, bytes);
            return None;
        }
        (!link.is_closing).then(|| {
            link.inbox.extend(bytes);
            std::mem::take(&mut link.inbox)
        })
    }

    /// Puts back the inbox that `on_received` took from a link. Sends this node's clock if it is
    /// due.
    pub(crate) fn end_read(&mut self, connection_id: ConnectionId, inbox: Inbox, now: Moment) {
        let Some(link) = self.links.get_mut(connection_id) else { return };
        link.inbox = inbox;
        if let Direction::In(inbound) = &mut link.direction
            && inbound.is_clock_due(now)
        {
            inbound.write_clock(now, &mut link.outbox.bytes);
            self.links.mark_dirty(connection_id);
        }
    }

    /// Sends a request after the link's batch, and shares its `body`. Returns false, and leaves the
    /// request to the batch, unless the link is direct, connected and not stuck, and nothing in the
    /// batch awaits the turn's WAL write.
    #[cold]
    pub(crate) fn send_long_request(
        &mut self,
        context: &Context,
        (node, lane): (NodeId, Lane),
        request: &Request<'_>,
        validity: Validity,
        body: Bytes,
    ) -> bool {
        if !self.is_relayed(node)
            && let Some(end) = self.nodes.find_mut(node).map(|peer| peer.link_state(lane))
            && let Some(connection_id) = end.connection_id.filter(|_| end.is_open && !end.is_lazy)
            && !end.batch.has_applied_acks()
            && let Some(link) = self.links.mark_dirty(connection_id)
            && !link.encode_batch_and_check_stuck(Some(&mut end.batch), context.now.moment)
        {
            link.outbox.push_long_request(request, validity, body);
            return true;
        }
        false
    }

    /// Answers a peer's request on the link that carried it. A long reply is only offered, for the
    /// peer to fetch. Does nothing if the link has closed.
    pub(crate) fn answer(&mut self, connection_id: ConnectionId, id: u64, answer: Answer<'_>) {
        self.add_to_reply_batch(connection_id, |link, unsent| match answer {
            Answer::Reply(reply) => link.reply(unsent, id, reply),
            Answer::Failure(error) => link.batch.push_reply_from(ReplySource::Cluster, id, error),
            Answer::Redirect(route) => link.batch.push_reply(id, &Outcome::Bounced(route)),
            Answer::Unknown => link.batch.push_reply(id, &Outcome::Unknown),
            Answer::Value(value) => {
                link.batch
                    .push_offer(link.long_replies.insert(id, LongReply::from_shared_value(value)));
            }
        });
    }

    /// Handles a peer's decision to fetch or decline a reply that this shard has offered.
    pub(crate) fn on_fetch(&mut self, connection_id: ConnectionId, fetch: Fetch) {
        if let Some(Link { direction: Direction::In(link), .. }) = self.links.get_mut(connection_id)
        {
            link.long_replies.on_fetch(fetch);
            self.links_with_chunks_due.push(connection_id);
        }
    }

    /// Lets `write` add to the batch that an inbound link sends at the end of the turn. `write`
    /// gets the number of unsent bytes in the outbox.
    #[inline]
    fn add_to_reply_batch(
        &mut self,
        connection_id: ConnectionId,
        write: impl FnOnce(&mut InboundLink, usize),
    ) {
        if let Some(Link { direction: Direction::In(link), outbox, .. }) =
            self.links.get_mut(connection_id)
        {
            if link.batch.is_empty() {
                self.links_with_replies.push(connection_id);
            }
            write(link, outbox.unsent_bytes());
        }
    }

    /// Whether chunks of long replies may be due, which are sent even if no input arrives.
    #[inline]
    pub(crate) fn has_pending_output(&self) -> bool {
        !self.links_with_chunks_due.is_empty()
    }

    /// Call if the kernel lacks changes that this turn has acknowledged to their leaders.
    #[cold]
    pub(crate) fn limit_acks_to_durable(&mut self) {
        for peer_index in 0..self.nodes.len() {
            for lane in LANES {
                self.nodes[peer_index].link_state(lane).batch.limit_acks_to_durable();
            }
        }
    }

    /// Encodes each link's batch as frames, with the due chunks of long replies. Closes stuck
    /// links.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "every turn calls it, and it has a second caller")]
    pub(crate) fn encode_link_batches(&mut self, context: &mut Context) {
        if self.are_many() {
            while let Some(peer_index) = self.nodes.pop_written() {
                self.encode_request_batches(context, peer_index);
            }
        } else {
            for peer_index in 0..self.nodes.len() {
                self.encode_request_batches(context, peer_index);
            }
        }
        if !self.relayed.is_empty() {
            self.encode_relayed_batches(context);
        }
        if self.has_pending_output() || !self.links_with_replies.is_empty() {
            self.encode_reply_batches(context);
        }
    }

    /// Encodes the batches of one peer's two outbound links, and closes a link that is stuck.
    fn encode_request_batches(&mut self, context: &mut Context, peer_index: usize) {
        for lane in LANES {
            let end = self.nodes[peer_index].link_state(lane);
            if end.batch.is_empty() {
                continue;
            }
            if end.is_lazy {
                if end.connection_id.is_none() {
                    let Peer { id, address, .. } = self.nodes[peer_index];
                    self.connect(context, id, address, lane);
                }
            } else if let Some(connection_id) = end.connection_id
                && let Some(link) = self.links.mark_dirty(connection_id)
                && link.encode_batch_and_check_stuck(Some(&mut end.batch), context.now.moment)
            {
                self.close_on_fault(context, connection_id, STUCK_LINK_REASON);
            }
        }
    }

    /// Adds the due chunks of long replies, encodes the batches of inbound links, and closes a link
    /// that is stuck.
    fn encode_reply_batches(&mut self, context: &mut Context) {
        for connection_id in std::mem::take(&mut self.links_with_chunks_due) {
            if self.links.get(connection_id).is_some_and(Link::has_chunks_due) {
                self.add_to_reply_batch(connection_id, |link, unsent| {
                    link.long_replies.send_chunks(&mut link.batch, unsent);
                });
            }
        }
        for connection_id in std::mem::take(&mut self.links_with_replies) {
            if self
                .links
                .mark_dirty(connection_id)
                .is_some_and(|link| link.encode_batch_and_check_stuck(None, context.now.moment))
            {
                self.warn(context, connection_id, STUCK_LINK_REASON);
                self.disconnect(context, connection_id);
            }
        }
    }

    /// The next link with output. Each link is returned once.
    #[inline]
    pub(crate) fn pop_link_with_output(&mut self) -> Option<ConnectionId> {
        self.links.pop_dirty().map(|(connection_id, _)| connection_id)
    }

    /// The next bytes that a link has to send.
    pub(crate) fn output(&self, connection_id: ConnectionId) -> &[u8] {
        self.links.get(connection_id).map_or(&[], |link| link.outbox.next_unsent_slice())
    }

    /// Records that `bytes` of the output were sent. Returns true if the link must be closed now.
    pub(crate) fn on_sent(
        &mut self,
        context: &mut Context,
        connection_id: ConnectionId,
        bytes: usize,
    ) -> bool {
        let Some(link) = self.links.get_mut(connection_id) else { return false };
        link.on_sent(bytes, context.now.moment);
        context.counters.sent_bytes[Proto::Peer as usize] += bytes as u64;
        if link.crosses_zones(context) {
            context.counters.cross_zone_sent_bytes += bytes as u64;
        }
        if link.has_chunks_due() {
            self.links_with_chunks_due.push(connection_id);
        }
        (link.is_closing || link.eof_received) && link.outbox.unsent_bytes() == 0
    }
}
