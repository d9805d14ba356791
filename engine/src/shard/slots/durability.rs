//! What a log on disk means for slots: they begin with what it has, replies may wait for it, and
//! writes are refused while it is in trouble.

use std::collections::VecDeque;

use piccolo_schema::ids::{Slot, Term, Version};
use piccolo_schema::link::RequestKind;
use piccolo_schema::time::{Now, UnixMillis};

use crate::command::Command;
use crate::command::run::any_command;
use crate::disk::SyncPolicy;
use crate::disk::journal::Journal;
use crate::disk::message::DiskTrouble;
use crate::disk::shelf::Shelf;
use crate::measures::counters::Shared;
use crate::measures::disk::JournalGauges;
use crate::slot_set::SlotSet;

/// What the slots of a shard have to do with the disk.
#[derive(Debug)]
pub(crate) struct Durability {
    pub(crate) journal: Journal,
    /// What is read of the log, until slots begin with it.
    pub(crate) shelf: Option<Shelf>,
    /// Whether commands need more care than that their changes are noted.
    is_strict: bool,
    /// Under `always`: changes that are not on disk, each with its block's ticket; and their slots.
    awaited: VecDeque<(u64, Slot, Version)>,
    pub(super) unsynced: SlotSet,
}

impl Durability {
    pub(crate) fn new(journal: Journal, shelf: Shelf) -> Self {
        Self {
            journal,
            shelf: Some(shelf),
            is_strict: true,
            awaited: VecDeque::new(),
            unsynced: SlotSet::default(),
        }
    }

    /// A change is in the block of this ticket.
    #[inline]
    pub(super) fn noted(&mut self, ticket: u64, slot: Slot, version: Version) {
        if self.journal.policy == SyncPolicy::Always {
            self.awaited.push_back((ticket, slot, version));
            self.unsynced.insert(slot);
        }
    }

    /// The next change that replies may have waited for, of the blocks up to this ticket.
    pub(super) fn pop_synced(&mut self, ticket: u64) -> Option<(Slot, Version)> {
        self.awaited
            .pop_front_if(|(of, ..)| *of <= ticket)
            .map(|(_, slot, version)| (slot, version))
    }

    /// Whether a command may be answered without a look at the disk.
    #[inline]
    pub(super) fn is_plain(&self, slot: Slot, writes: bool) -> bool {
        !self.is_strict || !writes && !self.unsynced.contains(slot)
    }

    /// Why work is not executed, if it is not. On a full disk keys can still be deleted. Nothing is
    /// read that would have to wait for a disk that does not write.
    #[inline]
    pub(super) fn refusal(
        &self,
        slot: Slot,
        kind: RequestKind,
        body: &[u8],
    ) -> Option<DiskTrouble> {
        self.journal.trouble().filter(|trouble| match trouble {
            DiskTrouble::Full => any_command(kind, body, Command::needs_memory),
            DiskTrouble::Late | DiskTrouble::Exhausted | DiskTrouble::Failed => {
                self.unsynced.contains(slot) || any_command(kind, body, Command::is_write)
            }
        })
    }

    /// Looks at how far the disk is behind. Returns whether writes have to wait for it, here or in
    /// another shard: clients of each write to all.
    #[inline]
    pub(crate) fn begin_turn(&mut self, now: Now, shared: &[Shared], index: u16) -> bool {
        let gauges = &shared[usize::from(index)].journal;
        let waits = self.journal.begin_turn(now);
        if waits && gauges.holds_writes.get() == 0 {
            gauges.delays.set(gauges.delays.get() + 1);
        }
        self.is_strict =
            self.journal.policy == SyncPolicy::Always || self.journal.trouble().is_some();
        gauges.holds_writes.set(waits.into());
        shared.iter().any(|shared| shared.journal.holds_writes.get() != 0)
    }

    pub(crate) fn publish(&self, gauges: &JournalGauges) {
        let late = self.journal.is_behind().then_some(DiskTrouble::Late);
        gauges.state.set(self.journal.trouble().or(late).map_or(0, DiskTrouble::state));
        gauges.lag_micros.set(self.journal.lag().as_micros() as u64);
        gauges.saved_until.set(self.journal.saved_until().0);
    }
}

/// Where a slot numbers its changes from that has had versions up to `last`: above those, too, that
/// clients have seen and the disk has not, whatever the clock says.
pub(super) fn origin_behind(last: Version, wall: UnixMillis) -> Version {
    let origin = Version::origin(wall);
    Version { term: origin.term.max(Term(last.term.0 + 1)), ..origin }
}
