//! When a write is acknowledged: its reply waits at a gate until what it depends on is committed,
//! and with `--sync always` on disk. So does that of a read which has seen such a write.
//!
//! Almost every write waits for a moment, each in another slot. So all slots of a shard share one
//! piece of memory, which stays in the processor's caches, and each holds only where its own
//! replies begin and end.

use piccolo_ring::group::Group;
use piccolo_schema::ids::{Slot, Term, Version};
use slab::Slab;
use smallvec::SmallVec;

use super::durability::Durability;
use crate::shard::around::Around;
use crate::shard::context::settings::Acks;
use crate::shard::mesh::work::Asker;

/// The version that must be committed before anybody is told what was just executed in a slot, if
/// it is not yet.
#[inline]
pub(super) fn awaited(group: &Group, acks: Acks, disk: Option<&Durability>) -> Option<Version> {
    let lacks_copies =
        !group.is_alone() && acks == Acks::Majority && group.committed() < group.last();
    let lacks_disk = disk.is_some_and(|disk| disk.journal.synced_until(group.slot()).is_some());
    (lacks_copies || lacks_disk).then(|| group.last())
}

/// The version up to which replies may go. Who leads no more and has any left has handed its lead
/// over, and so all is committed.
#[inline]
pub(super) fn released(
    slot: Slot,
    group: Option<&Group>,
    acks: Acks,
    disk: Option<&Durability>,
) -> Version {
    let leader = group.filter(|group| group.is_leader() && acks == Acks::Majority);
    let synced = disk.and_then(|disk| disk.journal.synced_until(slot));
    leader.map_or(EVER, Group::committed).min(synced.unwrap_or(EVER))
}

/// Behind every change.
const EVER: Version = Version { term: Term::MAX, seq: u64::MAX };

/// The reply to a write is a word or a number.
type ShortReply = SmallVec<[u8; 24]>;

/// The replies that wait in a shard.
#[derive(Debug, Default)]
pub(crate) struct Gates(Slab<Gate>);

#[derive(Debug)]
struct Gate {
    version: Version,
    asker: Asker,
    reply: ShortReply,
    /// The next one of the slot.
    next: u32,
}

/// In place of a number: there is none.
const NONE: u32 = u32::MAX;

/// The replies of one slot that wait, in the order of their versions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Gated {
    first: u32,
    last: u32,
}

impl Default for Gated {
    fn default() -> Self {
        Self { first: NONE, last: NONE }
    }
}

impl Gated {
    #[inline]
    pub(crate) fn is_empty(self) -> bool {
        self.first == NONE
    }
}

impl Gates {
    /// Keeps a reply until everything up to `version` is committed.
    pub(crate) fn close(
        &mut self,
        queue: &mut Gated,
        version: Version,
        asker: Asker,
        reply: &[u8],
    ) {
        let gate = Gate { version, asker, reply: ShortReply::from_slice(reply), next: NONE };
        let number = self.0.insert(gate) as u32;
        match self.0.get_mut(queue.last as usize) {
            Some(last) if !queue.is_empty() => last.next = number,
            _ => queue.first = number,
        }
        queue.last = number;
    }

    /// Lets the replies go that wait for nothing beyond `committed`.
    pub(super) fn acknowledge(
        &mut self,
        around: &mut Around,
        queue: &mut Gated,
        committed: Version,
    ) {
        while let Some((asker, reply)) = self.open(queue, committed) {
            if reply.spilled() {
                around.reply_long(asker, reply.into_vec());
            } else {
                around.reply(asker, &reply);
            }
        }
    }

    /// The next reply that waits for nothing beyond `committed`.
    pub(crate) fn open(
        &mut self,
        queue: &mut Gated,
        committed: Version,
    ) -> Option<(Asker, ShortReply)> {
        let first = self.0.get(queue.first as usize).filter(|_| !queue.is_empty())?;
        if first.version > committed {
            return None;
        }
        let Gate { asker, reply, next, .. } = self.0.remove(queue.first as usize);
        queue.first = next;
        Some((asker, reply))
    }

    /// The next reply whatever it waits for, since that will never be known.
    pub(crate) fn give_up(&mut self, queue: &mut Gated) -> Option<Asker> {
        self.open(queue, EVER).map(|(asker, _)| asker)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::testing::NOBODY;

    #[test]
    fn each_slot_has_its_own_order() {
        let (mut gates, mut queues) = (Gates::default(), [Gated::default(); 3]);
        let version = |seq| Version { term: Term(1), seq };
        for seq in 1..=30 {
            let queue = &mut queues[seq as usize % 3];
            gates.close(
                queue,
                version(seq),
                Asker { shard: 0, address: NOBODY },
                &vec![b'x'; seq as usize],
            );
        }
        for (slot, queue) in (0..).zip(&mut queues) {
            let mut seen = Vec::new();
            for committed in [15, 15, 30] {
                while let Some((_, reply)) = gates.open(queue, version(committed)) {
                    assert!(reply.len() <= committed as usize);
                    seen.push(reply.len());
                }
            }
            let expected: Vec<usize> = (1..=30).filter(|seq| seq % 3 == slot).collect();
            assert_eq!(seen, expected);
            assert!(queue.is_empty());
        }
        assert!(gates.0.is_empty());
    }
}
