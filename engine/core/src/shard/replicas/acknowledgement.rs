//! Write acknowledgement: a reply is pending until the change it depends on is committed, and with
//! `--sync always` durable. The kernel of a slot's only voter must have the change in any case. The
//! same applies to a read that has seen such a write.
//!
//! Almost every write waits briefly, each in a different slot. So all slots of a shard share one
//! slab, which stays in the CPU cache, and each slot stores only the ends of its own linked list.

use piccolo_ring::group::Group;
use piccolo_schema::ids::{Slot, Term, Version};
use slab::Slab;
use smallvec::SmallVec;

use super::Replicas;
use super::observer::Observer;
use super::wal::WalState;
use crate::shard::context::settings::Acks;
use crate::shard::env::ShardEnv;
use crate::shard::mesh::work::Requester;
use crate::shard::protocol::answer::Answer;

/// The version that must be committed, and durable if required, before the reply to the command
/// just executed is sent. `None` if the reply need not wait.
#[inline]
pub(super) fn version_required_for_reply(
    group: &Group,
    acks: Acks,
    disk: Option<&WalState>,
) -> Option<Version> {
    let is_uncommitted =
        !group.is_alone() && acks == Acks::Majority && group.committed() < group.last();
    let is_unsynced = disk.is_some_and(|disk| disk.wal.last_stored_version(group.slot()).is_some());
    (is_uncommitted || is_unsynced).then(|| group.last())
}

/// The version up to which replies may be sent: committed and durable, as far as required. A former
/// leader has pending replies only after a leader transfer, when all its changes are committed.
#[inline]
pub(super) fn acknowledgeable_version(
    slot: Slot,
    group: Option<&Group>,
    acks: Acks,
    disk: Option<&WalState>,
) -> Version {
    let leader = group.filter(|group| group.is_leader() && acks == Acks::Majority);
    let synced = disk.and_then(|disk| disk.wal.last_stored_version(slot));
    leader.map_or(VERSION_MAX, Group::committed).min(synced.unwrap_or(VERSION_MAX))
}

/// Greater than the version of any change.
const VERSION_MAX: Version = Version { term: Term::MAX, seq: u64::MAX };

/// The reply to a write is usually a short status or a number, and is stored inline.
type ShortReply = SmallVec<[u8; 24]>;

/// The pending replies of all slots of a shard.
#[derive(Debug, Default)]
pub(crate) struct PendingReplies(Slab<PendingReply>);

/// A reply that is held back until the change that it depends on is committed.
#[derive(Debug)]
struct PendingReply {
    /// The version of the change that the reply waits for.
    version: Version,
    /// The shard that waits for the reply, and where it delivers it.
    requester: Requester,
    reply: ShortReply,
    /// The reply is the node's own error.
    is_failure: bool,
    /// The slab key of the slot's next pending reply.
    next_slab_key: u32,
}

/// The null slab key.
const NULL_SLAB_KEY: u32 = u32::MAX;

/// The pending replies of one slot, as a linked list in version order.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SlotPendingReplyList {
    first_slab_key: u32,
    last_slab_key: u32,
}

impl Default for SlotPendingReplyList {
    fn default() -> Self {
        Self { first_slab_key: NULL_SLAB_KEY, last_slab_key: NULL_SLAB_KEY }
    }
}

impl SlotPendingReplyList {
    #[inline]
    pub(crate) fn is_empty(self) -> bool {
        self.first_slab_key == NULL_SLAB_KEY
    }
}

impl PendingReplies {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Queues a reply until everything up to `version` is committed.
    pub(crate) fn push(
        &mut self,
        queue: &mut SlotPendingReplyList,
        version: Version,
        requester: Requester,
        reply: &[u8],
    ) {
        let pending = PendingReply {
            version,
            requester,
            reply: ShortReply::from_slice(reply),
            is_failure: false,
            next_slab_key: NULL_SLAB_KEY,
        };
        let number = self.0.insert(pending) as u32;
        match self.0.get_mut(queue.last_slab_key as usize) {
            Some(last) if !queue.is_empty() => last.next_slab_key = number,
            _ => queue.first_slab_key = number,
        }
        queue.last_slab_key = number;
    }

    /// Sends the replies that depend on no version above `committed`.
    pub(super) fn send_replies_up_to_version(
        &mut self,
        env: &mut ShardEnv,
        queue: &mut SlotPendingReplyList,
        committed: Version,
    ) {
        while let Some(PendingReply { requester, reply, is_failure, .. }) =
            self.pop_committed(queue, committed)
        {
            if is_failure {
                env.answer(requester, Answer::Failure(&reply));
            } else if reply.spilled() {
                env.reply_long(requester, reply.into_vec());
            } else {
                env.reply(requester, &reply);
            }
        }
    }

    /// Removes the oldest reply if it depends on no version above `committed`.
    fn pop_committed(
        &mut self,
        queue: &mut SlotPendingReplyList,
        committed: Version,
    ) -> Option<PendingReply> {
        let first = self.0.get(queue.first_slab_key as usize).filter(|_| !queue.is_empty())?;
        if first.version > committed {
            return None;
        }
        let pending = self.0.remove(queue.first_slab_key as usize);
        queue.first_slab_key = pending.next_slab_key;
        Some(pending)
    }

    /// Discards the oldest reply, whose outcome will never be known. Returns its requester.
    pub(crate) fn discard_oldest(&mut self, queue: &mut SlotPendingReplyList) -> Option<Requester> {
        self.pop_committed(queue, VERSION_MAX).map(|pending| pending.requester)
    }
}

impl<O: Observer> Replicas<O> {
    /// Replies once the slot at `slot_index` has committed `version`, and made it durable if
    /// required. If the leader is deposed first, the answer is "unknown".
    #[inline]
    pub(crate) fn reply_when_committed(
        &mut self,
        slot_index: usize,
        version: Version,
        requester: Requester,
        reply: &[u8],
    ) {
        let queue = &mut self.local_slots[slot_index].pending_replies;
        self.pending_replies.push(queue, version, requester, reply);
    }

    /// Sends the node's own error, after the version that is `awaited`: a script may have deleted
    /// keys before its write was refused.
    #[cold]
    pub(crate) fn fail_when_committed(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        awaited: Option<Version>,
        requester: Requester,
        error: &[u8],
    ) {
        let Some(version) = awaited else { return env.answer(requester, Answer::Failure(error)) };
        self.reply_when_committed(slot_index, version, requester, error);
        let last = self.local_slots[slot_index].pending_replies.last_slab_key;
        self.pending_replies.0[last as usize].is_failure = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::testing::NO_REQUEST;

    #[test]
    fn each_slot_has_its_own_order() {
        let (mut pending_replies, mut queues) =
            (PendingReplies::default(), [SlotPendingReplyList::default(); 3]);
        let version = |seq| Version { term: Term(1), seq };
        for seq in 1..=30 {
            let queue = &mut queues[seq as usize % 3];
            pending_replies.push(
                queue,
                version(seq),
                Requester { shard: 0, address: NO_REQUEST },
                &vec![b'x'; seq as usize],
            );
        }
        for (slot, queue) in (0..).zip(&mut queues) {
            let mut seen = Vec::new();
            for committed in [15, 15, 30] {
                while let Some(PendingReply { reply, .. }) =
                    pending_replies.pop_committed(queue, version(committed))
                {
                    assert!(reply.len() <= committed as usize);
                    seen.push(reply.len());
                }
            }
            let expected: Vec<usize> = (1..=30).filter(|seq| seq % 3 == slot).collect();
            assert_eq!(seen, expected);
            assert!(queue.is_empty());
        }
        assert!(pending_replies.0.is_empty());
    }
}
