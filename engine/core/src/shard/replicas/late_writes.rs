//! The leader's part in the promise of `UNKNOWN`: no write takes effect after its client can have
//! got that error and read the old value. `docs/internals/unknown-outcomes.md` has the rules.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use piccolo_ring::group::Group;
use piccolo_schema::ids::NodeId;
use piccolo_schema::shard_message::ShardMessage;
use piccolo_schema::time::Moment;

use super::Replicas;
use super::observer::Observer;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::mesh::error::ClusterError;
use crate::shard::mesh::work::{
    PeerWrite, REQUEST_LIFETIME_MAX, RequestKey, Requester, SlotWorkRequest,
};
use crate::shard::protocol::answer::MALFORMED_REQUEST;
use crate::simulation::Path;

/// The senders of further cancellations wait until their writes have timed out.
const CANCELED_WRITES_MAX: usize = 1 << 18;

/// How long the holder of a read permit can miss a change: two rounds of retransmissions until the
/// permit is revoked, 0.2 s until its lease is not renewed, that lease, and a margin.
const PERMIT_LIFETIME_MAX: Duration = Duration::from_secs(2);

/// The writes that must not start, until they would have timed out.
#[derive(Debug, Default)]
pub(crate) struct CanceledWrites {
    keys: BTreeSet<RequestKey>,
    by_expiry: VecDeque<(Moment, RequestKey)>,
    /// Each entry has some nodes, and cancels the writes of all others up to a deadline.
    of_other_nodes: Vec<(Vec<NodeId>, Moment)>,
}

impl CanceledWrites {
    pub(crate) fn remove_expired(&mut self, now: Moment) {
        while let Some((_, key)) = self.by_expiry.pop_front_if(|(expiry, _)| *expiry <= now) {
            self.keys.remove(&key);
        }
        self.by_expiry.shrink_to(4 * self.by_expiry.len());
        self.of_other_nodes.retain(|(_, deadline)| now < *deadline + REQUEST_LIFETIME_MAX);
    }

    /// Cancels the writes that nodes other than `nodes` have sent before `now`, wherever they are
    /// on their way. Their deadlines tell them from later writes: a peer gives each write nine
    /// tenths of its `timeout`.
    pub(crate) fn cancel_all_except(&mut self, nodes: Vec<NodeId>, now: Moment, timeout: Duration) {
        self.of_other_nodes.retain(|(earlier, _)| *earlier != nodes);
        self.of_other_nodes.push((nodes, now + timeout * 9 / 10));
    }

    #[inline]
    fn contains(&self, PeerWrite { source, id, base_deadline, .. }: &PeerWrite) -> bool {
        let is_of_absent_node = self
            .of_other_nodes
            .iter()
            .any(|(nodes, deadline)| base_deadline <= deadline && !nodes.contains(&source.node));
        Path::CanceledWriteOfAbsentNode.count_if(is_of_absent_node);
        is_of_absent_node
            || !self.keys.is_empty() && self.keys.contains(&(source.node, source.shard, *id))
    }
}

impl<O: Observer> Replicas<O> {
    /// Keeps a write from starting. If it has started, the reply waits until no follower can read
    /// the slot without it.
    #[cold]
    pub(crate) fn cancel_write(
        &mut self,
        env: &mut ShardEnv,
        work: &SlotWorkRequest<'_>,
        requester: Requester,
    ) {
        let Some(ShardMessage::CancelRequest(id)) = ShardMessage::decode(work.body) else {
            return env.reply(requester, MALFORMED_REQUEST);
        };
        let CanceledWrites { keys, by_expiry, .. } = &mut self.canceled_writes;
        if keys.len() >= CANCELED_WRITES_MAX {
            return env.refuse(requester, ClusterError::Busy);
        }
        Path::CanceledWrite.count();
        let key = (work.head.source.node, work.head.source.shard, id);
        if keys.insert(key) {
            by_expiry.push_back((env.context.now.moment + REQUEST_LIFETIME_MAX, key));
        }
        let (slot_index, reply) =
            (self.slot_index(work.head.slot), ClusterError::OutcomeUnknown.reply());
        match self.change_awaiting_holder(work.head.slot) {
            Some(version) => self.reply_when_committed(slot_index, version, requester, &reply),
            None => env.reply(requester, &reply),
        }
    }

    /// Whether a request that could run now must go back to its sender instead. A sender that still
    /// waits for it sends it again.
    #[inline]
    pub(crate) fn is_late(
        &self,
        slot_index: usize,
        work: &SlotWorkRequest<'_>,
        requester: Requester,
    ) -> bool {
        let write = work.head.peer_write(work.body.len(), requester);
        write.is_some_and(|it| self.may_be_canceled(slot_index, &it))
    }

    /// Whether no leader has canceled a submitted transaction so far.
    pub(crate) fn is_awaited(&mut self, context: &Context, write: &PeerWrite) -> bool {
        let slot_index = self.slot_index(write.slot);
        let is_awaited =
            self.may_serve(context, slot_index) && !self.may_be_canceled(slot_index, write);
        Path::CanceledSubmission.count_if(!is_awaited);
        is_awaited
    }

    /// After a later election, another leader may have got the cancellation.
    #[inline]
    fn may_be_canceled(&self, slot_index: usize, write: &PeerWrite) -> bool {
        self.local_slots[slot_index].group.as_ref().is_none_or(|it| it.term() > write.term)
            || self.canceled_writes.contains(write)
    }

    /// Whether a write must wait, because a follower could read the old value after its timeout.
    #[inline]
    pub(crate) fn permits_may_outlast(&self, now: Moment, work: &SlotWorkRequest<'_>) -> bool {
        self.read_permits.are_in_use()
            && work.head.deadline < now + PERMIT_LIFETIME_MAX
            && self.group(work.head.slot).is_some_and(Group::has_issued_permits)
            && work.uses_unlocked_keys()
            && work.writes()
    }

    /// As [`Self::permits_may_outlast`], and revokes those permits.
    #[inline]
    pub(crate) fn revoke_permits_outlasting(
        &mut self,
        context: &Context,
        work: &SlotWorkRequest<'_>,
    ) -> bool {
        let may_outlast = self.permits_may_outlast(context.now.moment, work);
        if may_outlast {
            self.revoke_permits(context.now.moment, self.slot_index(work.head.slot));
        }
        may_outlast
    }
}
