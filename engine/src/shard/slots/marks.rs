//! What slots leave for the rounds of maintenance to look at.

use piccolo_schema::ids::Slot;

use crate::slot_set::SlotSet;

/// Slots to look at, and what has happened to them.
#[derive(Debug, Default)]
pub(crate) struct Marks {
    /// Their replicas have something to repeat now and then.
    pub(crate) unsettled: SlotSet,
    /// They may have to move.
    pub(crate) wishes: SlotSet,
    /// A write waits for their second copy; marked anew in each turn for as long as it does.
    pub(crate) awaited: SlotSet,
    /// The replica here has changed, or who leads: they are to be counted anew.
    pub(crate) changed: SlotSet,
    /// In order, until the shard passes them up.
    pub(crate) events: Vec<(Slot, Event)>,
}

/// What has happened to the replica of a slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Event {
    /// It knows of no leader.
    Leaderless,
    /// It has said yes to another one that stands.
    Voted,
    /// It was sent what it cannot read.
    Unreadable,
    /// Others began the slot anew while it led, and so many keys went with it.
    Overtaken { keys: usize },
    /// It passed a vote on, though an unreachable replica may hold later writes.
    UnverifiedSuccessor,
    /// A snapshot that lacks committed changes replaced it, with so many keys.
    Overwritten { keys: usize },
}
