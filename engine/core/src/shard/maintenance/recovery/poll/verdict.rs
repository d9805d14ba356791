//! Decides which node recovers a slot, once every member has answered the poll. All nodes use the
//! same ordering, so that only one of them acts.

use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::slot_message::Config;

use crate::shard::protocol::replica::{ReplicaStatus, Role};

/// What a node does after a poll.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    /// Leave the slot to another node, or to an election.
    Wait,
    /// Lead the slot in a new era.
    Recover,
    /// Drop the active replica. An inactive replica is more recent, and may recover the slot only
    /// when no active replica is left, since an active one may vote or lead at any time.
    StepDown,
}

/// Breaks ties between equal replicas by a hash, so that each node recovers its share of the slots.
pub(super) fn tie_breaker(slot: Slot, node: NodeId) -> (u64, NodeId) {
    (rapidhash::v3::rapidhash_v3(&(node.0 ^ u128::from(slot.number())).to_le_bytes()), node)
}

/// The verdict for `me`, given the answers of `all`. `config` is that of its active replica, if
/// any.
pub(super) fn decide_recovery_verdict(
    slot: Slot,
    me: NodeId,
    config: Option<&Config>,
    all: &[(NodeId, ReplicaStatus)],
) -> Verdict {
    let Some(&(best, best_status)) =
        all.iter().max_by_key(|(node, held)| (*held, tie_breaker(slot, *node)))
    else {
        return Verdict::Wait;
    };
    let replicas = all.iter().filter(|(_, held)| held.is_active());
    let is_left_to_active = match config {
        Some(config) => {
            replicas.filter(|(node, _)| config.has_voter(*node)).count() >= config.majority()
        }
        None => replicas.count() > 0,
    };
    match (is_left_to_active, best == me) {
        (false, true) => Verdict::Recover,
        (false, false) if config.is_some() && !best_status.is_active() => Verdict::StepDown,
        _ => Verdict::Wait,
    }
}

/// Whether the best of `all` replicas may lack acknowledged writes: `wiped` members have lost their
/// data, and too few replicas of the latest era are left to intersect every majority of `replicas`.
pub(super) fn may_lack_writes(
    config: Option<&Config>,
    all: &[(NodeId, ReplicaStatus)],
    replicas: usize,
    wiped: &[NodeId],
) -> bool {
    // A wiped member without a vote may have got its replica from a leader that was itself behind.
    let is_evidence = |(node, held): &&(NodeId, ReplicaStatus)| {
        let votes = config.is_some_and(|config| config.has_voter(*node));
        held.role != Role::Absent && (votes || !wiped.contains(node))
    };
    let latest = all.iter().map(|(_, held)| held.position.era).max();
    let survivors =
        all.iter().filter(is_evidence).filter(|(_, held)| Some(held.position.era) == latest);
    let survivors = survivors.count();
    !wiped.is_empty() && survivors <= replicas.min(survivors + wiped.len()) / 2
}

/// Whether a majority of the voters has reported no replica. Among durable voters, those have lost
/// their directories, and a restored copy that answers under one of their names proves nothing.
pub(super) fn lacks_a_majority(config: &Config, all: &[(NodeId, ReplicaStatus)]) -> bool {
    let holders =
        all.iter().filter(|(node, held)| config.has_voter(*node) && held.role != Role::Absent);
    config.voters.len() - holders.count() >= config.majority()
}

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::{Era, Term, Version};
    use piccolo_wal::position::SlotPosition;

    use super::Role::{Follower, Inactive, Leader};
    use super::Verdict::{Recover, StepDown, Wait};
    use super::*;

    /// The verdicts of three voters, each given by its role and its number of changes.
    fn verdicts(held: [(Role, u64); 3]) -> [Verdict; 3] {
        let nodes = [1, 2, 3].map(NodeId);
        let position = |seq| SlotPosition { era: Era::FIRST, last: Version { term: Term(1), seq } };
        let all = [0, 1, 2].map(|at| {
            (nodes[at], ReplicaStatus { position: position(held[at].1), role: held[at].0 })
        });
        let config = Config { version: 1, voters: nodes.into(), learners: Vec::new() };
        all.map(|(me, own)| {
            decide_recovery_verdict(Slot::default(), me, own.is_active().then_some(&config), &all)
        })
    }

    #[test]
    fn the_best_replica_recovers_and_only_one_of_equals() {
        assert_eq!(verdicts([(Inactive, 4), (Inactive, 6), (Inactive, 5)]), [Wait, Recover, Wait]);
        assert_eq!(verdicts([(Inactive, 6), (Inactive, 6), (Follower, 6)]), [Wait, Wait, Recover]);
        assert_eq!(verdicts([(Inactive, 6); 3]).iter().filter(|is| **is == Recover).count(), 1);
    }

    #[test]
    fn writes_may_be_missing_only_if_a_majority_of_the_replicas_may_be_wiped() {
        let position = SlotPosition { era: Era::FIRST, last: Version { term: Term(1), seq: 1 } };
        let nodes = [1, 2, 3, 4, 5].map(NodeId);
        let mut all = nodes.map(|node| (node, ReplicaStatus { position, role: Inactive }));
        let lacks = |survivors: usize, replicas, wiped: usize| {
            may_lack_writes(None, &all[..survivors], replicas, &nodes[5 - wiped..])
        };
        assert!(lacks(1, 3, 1) && lacks(1, 3, 2) && lacks(1, 2, 1) && lacks(2, 5, 3));
        assert!(!lacks(1, 3, 0), "a slot that had one replica still has it");
        assert!(!lacks(2, 3, 1) && !lacks(2, 3, 2) && !lacks(1, 1, 1) && !lacks(2, 5, 1));
        let config = Config { version: 1, voters: nodes[..3].into(), learners: Vec::new() };
        assert!(may_lack_writes(None, &all[..2], 3, &nodes[1..]), "the second replica is new");
        assert!(!may_lack_writes(Some(&config), &all[..2], 3, &nodes[1..]), "but it has a vote");
        all[1].1.position.era = Era::FIRST.next(nodes[1]);
        assert!(may_lack_writes(None, &all[..2], 3, &nodes[4..]), "one is of an earlier era");
    }

    #[test]
    fn no_inactive_replica_recovers_while_an_active_one_exists() {
        assert_eq!(verdicts([(Inactive, 9), (Follower, 6), (Follower, 5)]), [Wait; 3]);
        assert_eq!(verdicts([(Inactive, 9), (Inactive, 6), (Leader, 5)]), [Wait, Wait, StepDown]);
    }
}
