//! The state of a leader that has created its slot, until it first replicates anything. A single
//! node leads every slot, and a whole [`LeaderState`] for each would be a third of its memory.

use piccolo_schema::ids::{NodeId, Version};

use super::leader::LeaderState;
use super::{Group, Role};

/// Stands for a [`LeaderState`] without followers, backlog, transfer or awaited fsync.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Creator {
    /// The no-op with which its term began.
    pub(super) first_change: Version,
    pub(super) slot_bytes: usize,
}

impl Group {
    /// Call before anything that changes a [`LeaderState`] even if it has no follower.
    #[inline]
    pub(super) fn allocate_leader_state(&mut self) {
        if let Role::Creator(creator) = self.role {
            self.replace_creator(creator);
        }
    }

    #[cold]
    fn replace_creator(&mut self, Creator { first_change, slot_bytes }: Creator) {
        let elected_at = Version { seq: first_change.seq - 1, ..first_change };
        let state = LeaderState::new(&[], NodeId::NONE, elected_at);
        self.role = Role::Leader(Box::new(LeaderState { durable_commit: first_change, ..state }));
        self.set_slot_bytes(slot_bytes);
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::{Era, Slot, Term};
    use piccolo_schema::time::Moment;

    use super::*;

    #[test]
    fn a_creator_is_the_leader_that_an_election_would_give() {
        let (me, slot, origin) = (NodeId(1), Slot::default(), Version { term: Term(7), seq: 90 });
        let mut created = Group::create(me, slot, origin, None);
        let mut elected = Group::new_empty(me, slot, Era::FIRST, origin.term);
        (elected.last, elected.config) = (origin, created.config.clone());
        elected.become_leader(NodeId::NONE, &mut Vec::new());
        let [of_created, of_elected] = [&mut created, &mut elected].map(|it| {
            it.advance_alone(it.next_version());
            it.set_slot_bytes(123);
            (
                [it.is_leader(), it.serves(), it.should_hold_commands(), it.is_quiet()],
                [origin, it.last()].map(|from| it.backlog_reaches(Era::FIRST, from)),
                (it.has_nothing_to_commit(), it.reachable_replicas(&|_| false)),
                (it.route(), it.durable_commit(), it.leased_until(|_, _| Moment(0))),
            )
        });
        assert_eq!(of_created, of_elected);
        assert!(created.leader_memory().is_none());
        created.allocate_leader_state();
        assert_eq!(created, elected);
    }

    #[test]
    fn a_creator_does_not_enlarge_a_replica() {
        assert_eq!(size_of::<Role>(), 32);
    }
}
