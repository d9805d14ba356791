//! Finds the slots that a [sweep](super::sweep) can skip, by asking each shard, not each slot.
//!
//! A request goes to the leader of one slot. That shard answers with all slots that it leads, and
//! with those of them in which a read would find no key now. For these slots that is the moment at
//! which the sweep takes effect. Any other slot is queried as usual, so no answer is needed for
//! correctness.

use piccolo_resp::value;
use piccolo_schema::database::Database;
use piccolo_store::slot_set::SlotSet;

use crate::shard::protocol::SlotRequest;
use crate::shard::protocol::fields::SweepAccess;
use crate::shard::protocol::internal::Internal;

/// Maximum requests at once. Several may reach the same shard, which then repeats its work.
const REQUESTS_AT_ONCE_MAX: usize = 16;

/// A running search for empty slots.
#[derive(Debug)]
pub(crate) struct EmptySlotSearch {
    access: SweepAccess,
    database: Database,
    /// The slots whose leaders have not answered.
    unknown_slots: SlotSet,
    /// The most slots that an answer has covered, as an estimate for the other shards.
    slots_per_shard: Option<usize>,
}

impl EmptySlotSearch {
    pub(super) fn new(access: SweepAccess, database: Database, slots: SlotSet) -> Self {
        Self { access, database, unknown_slots: slots, slots_per_shard: None }
    }

    /// About one request for each shard that has not answered; none once the search is over.
    pub(super) fn next_requests(&mut self) -> Vec<SlotRequest<'static>> {
        let shards = self.slots_per_shard.map_or(1, |slots| self.unknown_slots.len() / slots);
        let slots = std::iter::from_fn(|| self.unknown_slots.pop());
        let request =
            |slot| Internal::FindEmptySlots { access: self.access }.to(slot, self.database);
        slots.take(shards.clamp(1, REQUESTS_AT_ONCE_MAX)).map(request).collect()
    }

    /// Returns the empty slots in an answer. An error ends the search: each further slot of a
    /// failed leader would add a timeout.
    pub(super) fn on_answer(&mut self, answer: &[u8]) -> SlotSet {
        let bitmaps = value::array_items(answer).into_iter().flatten().filter_map(value::bulk);
        let mut sets = bitmaps.map(SlotSet::from_bitmap);
        match sets.next().filter(|led| !led.is_empty()) {
            Some(led) => {
                self.unknown_slots.remove_all(&led);
                self.slots_per_shard = self.slots_per_shard.max(Some(led.len()));
            }
            None => self.unknown_slots.clear(),
        }
        sets.next().unwrap_or_default()
    }
}
