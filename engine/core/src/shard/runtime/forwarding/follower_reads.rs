//! Sends plain reads to a follower that is nearer than the leader: this shard, a sibling, or a node
//! in this zone.
//!
//! A connection's unanswered commands on a slot are all at the leader, or all at one follower. To
//! keep that true, reads are *recalled*: they go to the leader under new ids, in their order, and
//! the follower's answers are ignored. That happens when the follower returns one or is late, and
//! before any other command of the connection on that slot. So no command waits for a follower.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use piccolo_ring::group::{Lane, VOTERS_WITH_PERMITS_MAX};
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::time::Moment;

use super::Forwarder;
use super::direct::send_unanswered;
use super::requests::PendingRequest;
use crate::shard::clients::reply_order::{ReplyState, ReplyTo};
use crate::shard::clients::session::Pause;
use crate::shard::context::Context;
use crate::shard::context::settings::Acks;
use crate::shard::mesh::shard_request::TaskId;
use crate::shard::mesh::work::{Requester, ReturnAddress, SlotRequestHeader, SlotWorkRequest};
use crate::shard::protocol::{Kind, SlotRequest};
use crate::shard::replicas::routes::Destination;
use crate::shard::runtime::io::ShardIo;
use crate::shard::transport::ConnectionId;

/// A read that a follower has not answered in this time is recalled at the next tick.
const FOLLOWER_TIMEOUT: Duration = Duration::from_millis(50);

/// How long a node gets no reads after a timeout. By then a paused node counts as silent.
const LATE_NODE_BACKOFF: Duration = Duration::from_secs(1);

/// Overlapping reads of one slot would follow each other to the leader forever. After this time,
/// their connection waits once for its replies.
const FOLLOWING_TIME_MAX: Duration = Duration::from_millis(250);

/// A read's connection, slot, and sequence number among this shard's requests.
type Position = (ConnectionId, Slot, u64);

/// The reads that this shard has sent to followers. Answered ones are removed lazily.
#[derive(Debug, Default)]
pub(super) struct FollowerReads {
    /// It `is_enabled`, or reads may still be at followers.
    pub(super) is_active: bool,
    is_enabled: bool,
    ids: BTreeMap<Position, u64>,
    /// Each read's timeout and id, oldest first.
    timeouts: VecDeque<(Moment, Position, u64)>,
    /// The other nodes of this zone, and from when each may get reads.
    zone_peers: BTreeMap<NodeId, Moment>,
}

impl FollowerReads {
    fn ids_in(&self, position: Position) -> impl DoubleEndedIterator<Item = (Position, u64)> {
        let (connection, slot, _) = position;
        let all = self.ids.range((connection, slot, 0)..=(connection, slot, u64::MAX));
        all.map(|(position, id)| (*position, *id))
    }

    fn configure(&mut self, context: &Context) {
        let Context { settings, members, me, .. } = context;
        // Other clusters issue no permits.
        self.is_enabled = settings.has_local_reads()
            && settings.acks == Acks::Majority
            && (2..=VOTERS_WITH_PERMITS_MAX).contains(&context.target.placement.replicas());
        self.is_active = self.is_enabled || !self.timeouts.is_empty();
        let known = std::mem::take(&mut self.zone_peers);
        if self.is_enabled
            && let Some(own) = members.node(*me).filter(|node| !node.zone.is_empty())
        {
            let peers = members.nodes.iter().filter(|peer| peer.zone == own.zone && peer.id != *me);
            self.zone_peers = peers
                .map(|peer| (peer.id, known.get(&peer.id).copied().unwrap_or_default()))
                .collect();
        }
        self.timeouts.shrink_to(2 * self.timeouts.len());
    }
}

impl PendingRequest {
    fn position(&self) -> Position {
        (self.reply_to.connection_id, self.head.slot, self.seq)
    }
}

impl Forwarder {
    pub(super) fn is_at_follower(&self, id: u64) -> bool {
        self.requests
            .get(id)
            .is_some_and(|request| self.follower_reads.ids.get(&request.position()) == Some(&id))
    }

    /// The follower that has a connection's unanswered reads on a slot, if any.
    fn follower_in_use(&mut self, position: Position) -> Option<Destination> {
        loop {
            let (last, id) = self.follower_reads.ids_in(position).next_back()?;
            if let Some(request) = self.requests.get(id) {
                return request.destination;
            }
            self.follower_reads.ids.remove(&last);
        }
    }

    fn forget_answered_reads(&mut self) {
        let FollowerReads { ids, timeouts, .. } = &mut self.follower_reads;
        while let Some(&(_, position, id)) = timeouts.front()
            && self.requests.get(id).is_none()
        {
            ids.remove(&position);
            timeouts.pop_front();
        }
    }
}

impl ShardIo<'_> {
    /// Recalls overdue reads, reports used keys, and adopts changes of the setting and the zone.
    pub(crate) fn tick_follower_reads(&mut self) {
        let now = self.now();
        loop {
            self.forwarder.forget_answered_reads();
            let Forwarder { follower_reads: reads, requests, .. } = self.forwarder;
            let Some(&(_, position, id)) =
                reads.timeouts.front().filter(|(due_at, ..)| *due_at <= now)
            else {
                break;
            };
            reads.timeouts.pop_front();
            let Some(request) = requests.get(id) else { continue };
            if request.incoming_reply.is_some() {
                // An offered reply waits for its client.
                reads.timeouts.push_back((now + FOLLOWER_TIMEOUT, position, id));
                continue;
            }
            if let Some((node, _)) = request.sent_on_link() {
                reads.zone_peers.insert(node, now + LATE_NODE_BACKOFF);
            }
            self.recall(position);
        }
        self.forwarder.follower_reads.configure(&self.env.context);
        self.env.context.counters.key_sampler.are_reads_local =
            self.forwarder.follower_reads.is_enabled;
        for (leader, report) in self.slots.take_use_reports(&self.env.context) {
            send_unanswered(self.slots, self.env, leader, &report.encode());
        }
    }

    /// Recalls the reads at a node whose link has closed, or that has become silent.
    pub(crate) fn recall_reads_at(&mut self, node: NodeId) {
        let Forwarder { follower_reads, requests, .. } = self.forwarder;
        let is_there = |id: &u64| {
            requests
                .get(*id)
                .and_then(PendingRequest::sent_on_link)
                .is_some_and(|(to, _)| to == node)
        };
        let ids: Vec<u64> = follower_reads.ids.values().copied().filter(is_there).collect();
        for id in ids {
            self.recall_with_later_reads(id);
        }
    }

    /// Sends a new request.
    #[inline(never)]
    pub(super) fn send_to_follower_or_leader(&mut self, id: u64) {
        self.forwarder.forget_answered_reads();
        let Some(position) = self.forwarder.requests.get(id).map(PendingRequest::position) else {
            return;
        };
        let Some(to) = self.choose_follower(id, position) else {
            self.recall(position);
            return self.send_to_leader(id);
        };
        self.record_destination(id, to);
        let Self { forwarder: Forwarder { follower_reads, requests, .. }, slots, env, .. } = self;
        let Some(request) = requests.get_mut(id) else { return };
        follower_reads.ids.insert(position, id);
        follower_reads.timeouts.push_back((
            env.context.now.moment + FOLLOWER_TIMEOUT,
            position,
            id,
        ));
        request.destination = Some(to);
        let head = SlotRequestHeader { kind: Kind::FollowerRead, ..request.head };
        let (work, address) =
            (SlotWorkRequest { head, body: &request.body }, ReturnAddress::Own(id));
        match to {
            Destination::Sibling(shard) => {
                env.mesh.batch_for(shard).push_slot_request(address, &work);
            }
            Destination::Peer(node, lane) => {
                if let Some(batch) = env.peers.request_batch(node, lane) {
                    batch.push_follower_read(&work.request(id, env.context.now.moment));
                }
                env.context.counters.forwarded_commands +=
                    u64::from(request.head.kind.is_from_client());
            }
            _ => slots.serve(env, &work, Requester { shard: env.context.index, address }),
        }
        self.deliver_same_shard_answers();
    }

    /// Lets a task's plain read count as forwarded if one of these parts goes to another node.
    /// While followers are used, that is decided as each part is sent.
    pub(crate) fn note_forwarded_parts(&mut self, task: TaskId, parts: &[SlotRequest<'_>]) {
        if parts.first().is_some_and(|part| !part.is_write)
            && !self.forwarder.follower_reads.is_active
            && let Some(session) = self.connections.session(task.0)
            && let Some(pending) =
                session.replies.pending(task.1).filter(|pending| pending.is_plain_read())
        {
            let mut leaders = parts.iter().map(|part| self.slots.routes.get(part.slot).leader);
            pending.has_forwarded_part |= leaders.any(|leader| leader != self.env.context.me);
        }
    }

    #[inline(never)]
    pub(super) fn recall_with_later_reads(&mut self, id: u64) {
        if let Some(request) = self.forwarder.requests.get(id) {
            self.recall(request.position());
        }
    }

    /// The follower for a new request; `None` if it is for the leader.
    fn choose_follower(&mut self, id: u64, position: Position) -> Option<Destination> {
        let PendingRequest { head, body, reply_to, .. } = self.forwarder.requests.get(id)?;
        let (slot, bytes, reply_seq, now) = (head.slot, body.len(), reply_to.reply_seq, self.now());
        let session = self.connections.session(position.0)?;
        if !(matches!(head.kind, Kind::Command | Kind::Internal)
            && self.forwarder.follower_reads.is_enabled
            && session.allows_follower_reads()
            && session.replies.pending(reply_seq)?.is_plain_read())
        {
            return None;
        }
        let nearest = self.nearest_follower(slot, bytes)?;
        if let Some(in_use) = self.forwarder.follower_in_use(position) {
            return (in_use == nearest).then_some(nearest);
        }
        let session = self.connections.session(position.0)?;
        let Some(earlier) = session.replies.last_unanswered_in(slot, reply_seq) else {
            return Some(nearest);
        };
        if earlier.is_plain_read()
            && session.replies.follow_read(now) > FOLLOWING_TIME_MAX
            && session.pause == Pause::No
        {
            session.pause = Pause::UntilAnswered;
        }
        None
    }

    fn nearest_follower(&mut self, slot: Slot, bytes: usize) -> Option<Destination> {
        let Self { forwarder, slots, env, .. } = self;
        let context = &env.context;
        let Destination::Peer(leader, Lane::Ordinary) = slots.destination(context, slot, bytes)
        else {
            return None;
        };
        let owners = context.target.placement.owners(slot);
        if owners.contains(&context.me) {
            let sibling = slots.partition.sibling_shard_of(slot);
            return Some(sibling.map_or(Destination::Here, Destination::Sibling));
        }
        let zone = Some(&forwarder.follower_reads.zone_peers)
            .filter(|peers| !peers.contains_key(&leader))?;
        let is_usable = |node: &NodeId| {
            zone.get(node).is_some_and(|from| *from <= context.now.moment)
                && !env.peers.is_relayed(*node)
                && env.peers.can_forward_to(*node, Lane::Ordinary)
        };
        Some(Destination::Peer(owners.iter().copied().find(is_usable)?, Lane::Ordinary))
    }

    /// Recalls all reads of the connection and slot in `position`.
    fn recall(&mut self, position: Position) {
        let (connection, slot, _) = position;
        let reads: Vec<_> = self.forwarder.follower_reads.ids_in(position).collect();
        let mut recalled = Vec::new();
        for (position, id) in reads {
            let Self { connections, forwarder, env, .. } = self;
            forwarder.follower_reads.ids.remove(&position);
            let deadline = forwarder.requests.request_timeout.deadline(env.context.now.moment, 0);
            let Some(request) = forwarder.requests.get_mut(id) else { continue };
            let reply_seq = request.reply_to.reply_seq;
            if request.incoming_reply.is_some()
                && let Some(replies) =
                    connections.session(connection).map(|session| &mut session.replies)
                && replies
                    .pending(reply_seq)
                    .is_some_and(|pending| pending.long_reply_offer().is_some())
            {
                // A second execution could return something newer than that later reply.
                if replies.has_later_reply_in(slot, reply_seq) {
                    continue;
                }
                if let Some(pending) = replies.pending(reply_seq) {
                    pending.state = ReplyState::Waiting;
                }
            }
            request.head.deadline = request.head.deadline.min(deadline);
            forwarder.decline_offer(env, id);
            recalled.extend(forwarder.requests.assign_new_request_id(id));
        }
        // Sending delivers this shard's own answers, so all old ids must be void by now.
        for id in recalled {
            self.send_to_leader(id);
        }
    }

    fn send_to_leader(&mut self, id: u64) {
        let Some(PendingRequest { head, body, .. }) = self.forwarder.requests.get(id) else {
            return;
        };
        self.record_destination(
            id,
            self.slots.destination(&self.env.context, head.slot, body.len()),
        );
        self.send_or_park(id, None);
    }

    /// Corrects the reply order, by which later commands keep their order and the call is counted.
    fn record_destination(&mut self, id: u64, to: Destination) {
        let requests = &self.forwarder.requests;
        if let Some(ReplyTo { connection_id, reply_seq, .. }) =
            requests.get(id).map(|request| request.reply_to)
            && let Some(session) = self.connections.session(connection_id)
            && let Some(pending) =
                session.replies.pending(reply_seq).filter(|pending| pending.is_plain_read())
        {
            if let Some(sent) = &mut pending.sent {
                sent.to = to;
                sent.redirect_round = requests.redirect_rounds.current_round_of(sent.slot);
            } else {
                pending.has_forwarded_part |= matches!(to, Destination::Peer(..));
            }
        }
    }
}
