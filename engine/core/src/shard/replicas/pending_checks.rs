//! Dirty sets and events that the slots leave for maintenance.

use piccolo_schema::ids::{NodeId, Slot};
use piccolo_store::slot_set::SlotSet;

/// The slots that maintenance has to check, and the events of their replicas.
#[derive(Debug, Default)]
pub(crate) struct PendingChecks {
    /// Slots whose replicas may have messages to retransmit.
    pub(crate) slots_to_check_for_retransmit: SlotSet,
    /// Slots that may have to migrate.
    pub(crate) slots_to_check_for_migration: SlotSet,
    /// Slots in which a write waits for a second voter, or for that voter's snapshot. Marked again
    /// while it waits.
    pub(crate) awaiting_second_voter: SlotSet,
    /// Slots whose replica or leader has changed, and which must be counted again.
    pub(crate) needs_recount: SlotSet,
    /// Events in order of occurrence, until the shard dispatches them.
    pub(crate) events: Vec<(Slot, ReplicaEvent)>,
}

/// An event of a slot's replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReplicaEvent {
    /// It knows no leader.
    Leaderless,
    /// It has granted a vote or a pre-vote to a candidate.
    Voted,
    /// It received records that it cannot decode.
    UndecodableRecords,
    /// Other nodes started a new era while it was the leader, and its `keys` were dropped.
    TakenOver { keys: usize },
    /// It passed a reserved vote to a successor, though an unreachable replica may hold later
    /// writes.
    UnverifiedSuccessor(NodeId),
    /// It continues an election among voters that have crashed, though an unreachable voter may
    /// hold later writes.
    ElectionWithoutVoter,
    /// A snapshot that lacks committed changes replaced it and its `keys`.
    OverwrittenBySnapshot { keys: usize },
}
