//! A link: one connection between a shard and another node.

use std::time::Duration;

use piccolo_gossip::Signature;
use piccolo_ring::group::Lane;
use piccolo_schema::ids::NodeId;
use piccolo_schema::limits::OFFERED_BYTES_MIN;
use piccolo_schema::link::{Batch, Hello, ReplySource};
use piccolo_schema::time::Moment;

use super::offers::{LongReply, PendingLongReplies};
use crate::lease_grants::SMALL_CLUSTER_PEERS_MAX;
use crate::shard::context::Context;
use crate::shard::mesh::error::ClusterError;
use crate::shard::mesh::work::RequestingShard;
use crate::shard::protocol::direct::DIRECT_REQUEST_BIT;
use crate::shard::protocol::slot_request::is_error;
use crate::shard::transport::ConnectionId;
use crate::shard::transport::inbox::Inbox;
use crate::shard::transport::outbox::Outbox;
use crate::simulation::NoOffers;

/// Capacity that an empty buffer keeps while links are few, and carry much in each turn.
const LINK_BUFFER_BYTES_KEPT: usize = 256 << 10;

/// Maximum bytes queued on a link.
pub(super) const LINK_QUEUED_BYTES_MAX: usize = 1 << 30;

/// Maximum bytes queued on a link that makes no progress.
const STALLED_LINK_QUEUED_BYTES_MAX: usize = 64 << 20;

/// Time without progress after which such a link is closed as stuck: the other side sends
/// heartbeats but reads nothing.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);

/// Queued bytes above which a link counts as congested.
const CONGESTED_LINK_QUEUED_BYTES: usize = 16 << 20;

/// On a congested link, a reply of this length is not sent but offered for the peer to fetch. The
/// peer then fetches only as much as its clients read.
const CONGESTED_LINK_OFFER_BYTES_MIN: usize = 1 << 10;

/// The reason that is logged for a stuck link.
pub(crate) const STUCK_LINK_REASON: &str =
    "the peer does not read from it: check the peer's load and the network";

/// Queued bytes on a bulk link above which snapshots pause.
pub(super) const BULK_QUEUED_BYTES_TARGET: usize = 1 << 20;

/// One connection with another node.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) inbox: Inbox,
    pub(super) outbox: Outbox,
    /// Which side opened the link, with the state that only such a link has.
    pub(super) direction: Direction,
    /// With which secret the other side has authenticated itself so far.
    pub(super) signature: Signature,
    pub(super) created_at: Moment,
    /// When the other side last read something, or the outbox was last empty.
    last_progress: Moment,
    /// To be closed once everything is sent.
    pub(super) is_closing: bool,
    /// The other side sends nothing more.
    pub(super) eof_received: bool,
    /// Whether the other side is in another zone; `None` until that is known.
    crosses_zones: Option<bool>,
}

/// Which side opened a link. The link carries that side's requests and their answers.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "half of all links are inbound")]
pub(super) enum Direction {
    In(InboundLink),
    Out(OutboundLink),
    /// One half of a link that this shard relays. Its input goes to this other connection.
    Spliced(ConnectionId),
}

/// How an outbound link gets to its peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Path {
    Direct,
    /// Through a relay, with which the handshake is in progress.
    ToRelay,
    /// Through a relay that has accepted the link.
    Relayed,
}

/// A link that this shard opens to a peer.
#[derive(Debug)]
pub(crate) struct OutboundLink {
    pub(crate) node: NodeId,
    /// Which of the two links to the peer this is: the ordinary or the bulk link.
    pub(crate) lane: Lane,
    /// The hello that was sent.
    pub(crate) hello: Hello,
    /// The peer's challenge has been answered.
    pub(crate) is_challenged: bool,
    /// The peer has sent its welcome.
    pub(crate) is_welcomed: bool,
    pub(super) path: Path,
}

/// A link that a peer's shard opened to this one.
#[derive(Debug, Default)]
pub(crate) struct InboundLink {
    /// The peer's shard, known once the handshake is complete.
    pub(crate) source: Option<RequestingShard>,
    /// The peer's hello and the nonce of the challenge, kept until the peer proves that it has the
    /// key.
    pub(crate) pending_challenge: Option<Box<(Hello, u128)>>,
    /// The node to which the peer's hello asks to be relayed, or `NodeId::NONE`.
    pub(super) relay_to: NodeId,
    /// When the peer gets this node's clock again; `None` if it gets none.
    pub(super) next_clock_at: Option<Moment>,
    /// The replies of this turn, not yet encoded into the outbox.
    pub(crate) batch: Batch,
    /// The long replies that were offered to the peer, until they are sent in chunks or declined.
    pub(crate) long_replies: Box<PendingLongReplies>,
}

/// The identity and role of a link's remote end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LinkRemoteEnd {
    /// The handshake is not complete.
    Unauthenticated,
    /// A peer's shard that opened the link to send requests.
    Requester(RequestingShard),
    /// A peer to which this shard opened the link.
    Responder(NodeId, Lane),
    /// One end of a link that this shard relays.
    Spliced,
}

impl Link {
    pub(super) fn new(direction: Direction, now: Moment) -> Self {
        let (inbox, outbox) =
            (Inbox::new(LINK_BUFFER_BYTES_KEPT), Outbox::new(LINK_BUFFER_BYTES_KEPT));
        Self {
            inbox,
            outbox,
            direction,
            signature: Signature::Missing,
            created_at: now,
            last_progress: now,
            is_closing: false,
            eof_received: false,
            crosses_zones: None,
        }
    }

    /// Gives a new link smaller buffers if the shard's traffic is spread over many peers.
    pub(super) fn sized_for(self, peer_count: usize) -> Self {
        let kept = LINK_BUFFER_BYTES_KEPT / peer_count.div_ceil(SMALL_CLUSTER_PEERS_MAX).max(1);
        Self { inbox: Inbox::new(kept), outbox: Outbox::new(kept), ..self }
    }

    /// Who is at the other end, and whether it sends or answers requests, after the handshake.
    #[inline]
    pub(super) fn remote(&self) -> LinkRemoteEnd {
        match &self.direction {
            Direction::In(InboundLink { source: Some(source), .. }) => {
                LinkRemoteEnd::Requester(*source)
            }
            Direction::Out(link) if link.is_welcomed => {
                LinkRemoteEnd::Responder(link.node, link.lane)
            }
            Direction::Spliced(_) => LinkRemoteEnd::Spliced,
            Direction::In(_) | Direction::Out(_) => LinkRemoteEnd::Unauthenticated,
        }
    }

    /// Whether the link is known to end in another zone. A relayed link counts only at its ends.
    #[inline]
    pub(super) fn crosses_zones(&mut self, context: &Context) -> bool {
        self.crosses_zones.or_else(|| self.compare_zones(context)) == Some(true)
    }

    /// The result is kept, because a node changes its zone only with a restart.
    #[cold]
    fn compare_zones(&mut self, context: &Context) -> Option<bool> {
        let node = match self.remote() {
            LinkRemoteEnd::Requester(source) => source.node,
            LinkRemoteEnd::Responder(node, _) => node,
            LinkRemoteEnd::Unauthenticated | LinkRemoteEnd::Spliced => return None,
        };
        let zone_of = |id| context.members.node(id).map(|it| &it.zone);
        self.crosses_zones = Some(zone_of(node)? != zone_of(context.me)?);
        self.crosses_zones
    }

    pub(super) fn is_inbound(&self) -> bool {
        matches!(self.direction, Direction::In(_))
    }

    /// Encodes the batched `requests` as frames, or else the batched replies. Returns whether the
    /// link is stuck: the other side has left much unread and is not reading.
    pub(super) fn encode_batch_and_check_stuck(
        &mut self,
        requests: Option<&mut Batch>,
        now: Moment,
    ) -> bool {
        if self.outbox.unsent_bytes() == 0 {
            self.last_progress = now;
        }
        if let (Some(batch), _) | (None, Direction::In(InboundLink { batch, .. })) =
            (requests, &mut self.direction)
        {
            self.outbox.push_batch(batch);
        }
        let unsent = self.outbox.unsent_bytes();
        unsent > LINK_QUEUED_BYTES_MAX
            || unsent > STALLED_LINK_QUEUED_BYTES_MAX
                && now.since(self.last_progress) > STALL_TIMEOUT
    }

    /// Records that `bytes` were written to the socket: advances the outbox, resets the stall
    /// timer, and counts towards the next chunks of long replies.
    pub(super) fn on_sent(&mut self, bytes: usize, now: Moment) {
        self.outbox.on_sent(bytes);
        if bytes > 0 {
            self.last_progress = now;
        }
        if let Direction::In(link) = &mut self.direction {
            link.long_replies.on_sent(bytes);
        }
    }

    /// Whether more chunks of fetched long replies are due.
    pub(super) fn has_chunks_due(&self) -> bool {
        let Direction::In(InboundLink { long_replies, batch, .. }) = &self.direction else {
            return false;
        };
        long_replies.has_chunks_due(batch.is_empty() && self.outbox.unsent_bytes() == 0)
    }
}

impl OutboundLink {
    /// A link on which only `hello` has been sent.
    pub(super) fn new(node: NodeId, lane: Lane, hello: Hello, path: Path) -> Self {
        Self { node, lane, hello, is_challenged: false, is_welcomed: false, path }
    }
}

impl InboundLink {
    /// Queues a reply, or offers it if it is long. `unsent` is the number of bytes in the outbox.
    /// If too much is queued already, the peer gets an error instead of the reply.
    pub(super) fn reply(&mut self, unsent: usize, id: u64, reply: &[u8]) {
        let queued = unsent + self.batch.bytes();
        let long = reply.len() >= OFFERED_BYTES_MIN && !NoOffers::is_enabled()
            || queued > CONGESTED_LINK_QUEUED_BYTES
                && reply.len() >= CONGESTED_LINK_OFFER_BYTES_MIN;
        // A fetched reply counts as the command's own, so a refusal must not be offered.
        let may_be_refusal = || is_error(reply) && reply.len() < CONGESTED_LINK_OFFER_BYTES_MIN;
        let long = long && id & DIRECT_REQUEST_BIT == 0 && !may_be_refusal();
        let waiting = if long { self.long_replies.copied_bytes() } else { queued };
        let dropped = (waiting + reply.len() > LINK_QUEUED_BYTES_MAX)
            .then(|| ClusterError::ReplyDropped.reply());
        if let Some(error) = dropped.filter(|error| reply.len() > error.len()) {
            self.batch.push_reply_from(ReplySource::Cluster, id, &error);
        } else if long {
            self.batch
                .push_offer(self.long_replies.insert(id, LongReply::from_copied_reply(reply)));
        } else {
            self.batch.push_reply_from(ReplySource::Command, id, reply);
        }
    }
}
