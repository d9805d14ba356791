//! Aliases for the methods of releases 0.1.0 and 0.2.0 that have been renamed.

use piccolo_schema::long_value::LongValue;

use crate::keyspace::{Key, Keyspace};
use crate::{ClockHand, Defragmenter, Entry, KeyHasher, Policy, SlotTable, Victims};

impl Keyspace<'_> {
    #[deprecated = "renamed to `expired_key_count`"]
    #[doc(hidden)]
    pub fn expired(&self) -> u32 {
        self.expired_key_count()
    }

    #[deprecated = "renamed to `use_count`"]
    #[doc(hidden)]
    pub fn uses(&mut self, key: Key<'_>) -> Option<u8> {
        self.use_count(key)
    }

    #[deprecated = "renamed to `get_no_touch`"]
    #[doc(hidden)]
    pub fn look(&mut self, key: Key<'_>) -> Option<Entry<'_>> {
        self.get_no_touch(key)
    }

    #[deprecated = "renamed to `long_value`"]
    #[doc(hidden)]
    pub fn held(&self, key: Key<'_>) -> Option<&LongValue> {
        self.long_value(key)
    }

    #[deprecated = "renamed to `force_remove`"]
    #[doc(hidden)]
    pub fn forget(&mut self, key: Key<'_>) {
        self.force_remove(key);
    }
}

impl Defragmenter {
    #[deprecated = "renamed to `advance`"]
    #[doc(hidden)]
    pub fn pass(&mut self, table: &mut SlotTable, work: &mut usize) -> bool {
        self.advance(table, work)
    }
}

impl ClockHand {
    #[deprecated = "renamed to `advance`"]
    #[doc(hidden)]
    pub fn pass(
        &mut self,
        policy: Policy,
        hasher: &KeyHasher,
        (number, table): (usize, &mut SlotTable),
        (visits_left, bytes_wanted): (&mut usize, usize),
        victims: &mut Victims,
    ) -> bool {
        self.advance(policy, hasher, (number, table), (visits_left, bytes_wanted), victims)
    }

    #[deprecated = "renamed to `finish_sample`"]
    #[doc(hidden)]
    pub fn settle(&mut self, victims: &mut Victims) {
        self.finish_sample(victims);
    }
}

impl Policy {
    #[deprecated = "renamed to `is_lfu`"]
    #[doc(hidden)]
    pub const fn tells_uses(self) -> bool {
        self.is_lfu()
    }
}

impl SlotTable {
    #[deprecated = "renamed to `long_value`"]
    #[doc(hidden)]
    pub fn held(&self, hash: u64, key: &[u8]) -> Option<&LongValue> {
        self.long_value(hash, key)
    }

    #[deprecated = "renamed to `use_count`"]
    #[doc(hidden)]
    pub fn uses(&self, hash: u64, key: &[u8]) -> Option<u8> {
        self.use_count(hash, key)
    }
}
