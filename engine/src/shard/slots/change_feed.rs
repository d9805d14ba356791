//! Every change of a slot's entries passes here, in the order of the slot and with its version: at
//! a leader, whichever shard has executed it, and at a follower. This is where the log listens, and
//! whoever watches changes.

use std::fmt::Debug;

use piccolo_schema::ids::{Era, Slot, Version};

use super::durability::Durability;
use super::history::History;
use super::seat::Seat;
use crate::disk::stand::{SlotState, Stand};
use crate::shard::mesh::work::Work;
use crate::store::Tables;

/// A change of one slot, as soon as its entries have it. It may not be committed yet.
#[derive(Clone, Copy, Debug)]
pub struct SlotChange<'a> {
    /// Which slot.
    pub slot: Slot,
    /// Where the entries stand with it; zero if they are given up.
    pub version: Version,
    /// What is different.
    pub delta: Delta<'a>,
}

/// What a change has made different.
#[derive(Clone, Copy, Debug)]
pub enum Delta<'a> {
    /// These records were applied, one behind the other.
    Records(&'a [u8]),
    /// Anything, and this is what the slot holds in this era: a snapshot was taken over, the copy
    /// was given up, or there was more than records are kept of.
    Whole(Era, &'a Tables),
}

/// Who is told every change of a shard's slots, by whichever thread has the shard.
pub trait ChangeListener: Debug + Send {
    /// Takes in the next change. Commands wait meanwhile.
    fn changed(&mut self, change: &SlotChange<'_>);
}

/// Those who listen to the changes of a shard.
#[derive(Debug, Default)]
pub(crate) struct ChangeFeed {
    pub(crate) disk: Option<Box<Durability>>,
    pub(super) history: Option<Box<History>>,
    listeners: Vec<Box<dyn ChangeListener>>,
    is_heard: bool,
}

impl ChangeFeed {
    pub(crate) fn listen(&mut self, listener: Box<dyn ChangeListener>) {
        self.listeners.push(listener);
        self.is_heard = true;
    }

    /// Has every change go to the disk.
    pub(crate) fn log_to(&mut self, disk: Durability) {
        (self.disk, self.is_heard) = (Some(Box::new(disk)), true);
    }

    /// Has every change kept for watchers, or none.
    pub(super) fn keep_history(&mut self, history: Option<History>) {
        self.is_heard = history.is_some() || self.disk.is_some() || !self.listeners.is_empty();
        self.history = history.map(Box::new);
    }

    /// Whether a command may be answered without a look at the disk.
    #[inline]
    pub(super) fn is_plain(&self, slot: Slot, writes: bool) -> bool {
        self.disk.as_ref().is_none_or(|disk| disk.is_plain(slot, writes))
    }

    /// Whether work has to wait for the disk before it is executed.
    #[inline]
    pub(super) fn holds_back(&self, work: &Work<'_>) -> bool {
        self.disk.as_ref().is_some_and(|disk| disk.holds_back(work))
    }

    /// Whether anybody listens. If not, a slot without followers writes no records.
    #[inline]
    pub(super) fn is_heard(&self) -> bool {
        self.is_heard
    }

    /// Tells the change that `seat` has just had to everybody who listens.
    #[inline]
    pub(super) fn publish(&mut self, change: &SlotChange<'_>, seat: &Seat) {
        if let Some(disk) = &mut self.disk {
            let SlotChange { slot, version, delta } = *change;
            match delta {
                Delta::Records(records) => disk.journal.change(slot, version, records),
                // What a replica gives up stays in the log, as on the shelf.
                Delta::Whole(..) if version == Version::ZERO => {
                    disk.journal.restart_replacement(slot);
                }
                Delta::Whole(era, table) => {
                    disk.journal.change_whole(&SlotState {
                        slot,
                        stand: Stand { era, last: version },
                        table,
                    });
                }
            }
            disk.look_at_backlog();
        }
        self.tell(change, seat);
    }

    /// As [`Self::publish`], for records with a rename.
    #[cold]
    pub(super) fn publish_rename(&mut self, slot: Slot, stand: Stand, records: &[u8], seat: &Seat) {
        if let Some(disk) = &mut self.disk {
            disk.journal
                .change_with_rename(&SlotState { slot, stand, table: &seat.table }, records);
            disk.look_at_backlog();
        }
        self.tell(&SlotChange { slot, version: stand.last, delta: Delta::Records(records) }, seat);
    }

    #[expect(clippy::inline_always, reason = "a call would cost every logged write")]
    #[inline(always)]
    fn tell(&mut self, change: &SlotChange<'_>, seat: &Seat) {
        if let Some(history) = &mut self.history {
            let records = match change.delta {
                Delta::Records(records) => Some(records),
                Delta::Whole(..) => None,
            };
            history.note(change.slot, change.version, records, seat);
        }
        for listener in &mut self.listeners {
            listener.changed(change);
        }
    }
}

#[cfg(test)]
mod tests;
