//! Finds the slots that a [flush](super::sweep) can skip, by asking each shard, not each slot.
//!
//! A request goes to the leader of one slot. That shard answers with all slots that it leads, and
//! with those of them in which a read would find no key now. For these slots that is the moment at
//! which the sweep takes effect. Any other slot is queried as usual, so no answer is needed for
//! correctness.

use piccolo_resp::value;
use piccolo_schema::database::Database;
use piccolo_store::slot_set::SlotSet;

use crate::shard::protocol::fields::SweepAccess;
use crate::shard::protocol::internal::Internal;
use crate::shard::runtime::call;

/// Maximum requests at once. Several may reach the same shard, which then repeats its work.
const REQUESTS_AT_ONCE_MAX: usize = 16;

/// Removes the empty ones from `slots`.
pub(super) async fn remove_empty_slots(slots: &mut SlotSet, access: SweepAccess, of: Database) {
    // The slots whose leaders have not answered.
    let mut unknown = slots.clone();
    // The most slots that an answer has covered, as an estimate for the other shards.
    let mut slots_per_shard = None::<usize>;
    while !unknown.is_empty() {
        // About one request for each shard that has not answered.
        let shards = slots_per_shard.map_or(1, |count| unknown.len() / count);
        let asked =
            std::iter::from_fn(|| unknown.pop()).take(shards.clamp(1, REQUESTS_AT_ONCE_MAX));
        let requests = asked.map(|slot| Internal::FindEmptySlots { access }.to(slot, of)).collect();
        for answer in call::slots(requests).await.into_iter().map(Result::unwrap_or_default) {
            let bitmaps = value::array_items(&answer).into_iter().flatten().filter_map(value::bulk);
            let mut sets = bitmaps.map(SlotSet::from_bitmap);
            match sets.next().filter(|led| !led.is_empty()) {
                Some(led) => {
                    unknown.remove_all(&led);
                    slots_per_shard = slots_per_shard.max(Some(led.len()));
                }
                // An error ends the search: each further slot of its leader would add a timeout.
                None => unknown.clear(),
            }
            slots.remove_all(&sets.next().unwrap_or_default());
        }
    }
}
