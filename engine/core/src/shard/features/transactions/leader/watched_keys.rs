//! The bound on a shard's records of watched keys. A leader does not learn of UNWATCH or of a
//! closed connection, so it drops the records that were not used recently.

use super::Participants;
use crate::shard::features::leader::Replicas;

/// A shard counts its records after this many keys were watched, and ages them if it has more than
/// this many. It holds at most three times as many: about 5 MB.
pub(crate) const WATCHES_PER_GENERATION: usize = 1 << 15;

impl Participants {
    /// Accounts for the keys that were just watched in the slot at `slot_index`. Every
    /// `WATCHES_PER_GENERATION` keys, drops the stale records of all slots if the shard holds more
    /// than that many.
    #[inline(never)]
    pub(crate) fn age_watches_if_over_limit(&mut self, replicas: &mut Replicas, slot_index: usize) {
        let Some(watches) = replicas.local_slots[slot_index].table.watches_mut() else { return };
        self.keys_watched_since_last_count += watches.take_renewed_count();
        if self.keys_watched_since_last_count < WATCHES_PER_GENERATION {
            return;
        }
        self.keys_watched_since_last_count = 0;
        if watch_record_count(replicas) > WATCHES_PER_GENERATION {
            for local_slot in &mut replicas.local_slots {
                if let Some(watches) = local_slot.table.watches_mut() {
                    watches.drop_stale_records();
                }
                local_slot.table.watches_mut().take_if(|watches| watches.len() == 0);
            }
        }
    }
}

/// Number of records in all slots.
pub(crate) fn watch_record_count(replicas: &Replicas) -> usize {
    replicas
        .local_slots
        .iter()
        .filter_map(|local_slot| local_slot.table.watches.as_ref())
        .map(|watches| watches.len())
        .sum()
}
