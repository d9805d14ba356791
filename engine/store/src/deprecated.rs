//! Aliases for the methods of releases 0.1.0 and 0.2.0 that have been renamed.

use piccolo_schema::long_value::LongValue;

use crate::keyspace::{Key, Keyspace};
use crate::{ClockHand, Defragmenter, Entry, KeyHasher, Policy, SlotTable, Victims};

impl Keyspace<'_> {
    piccolo_schema::aliases! {
        fn expired(&self) -> u32 = Self::expired_key_count;
        fn uses(&mut self, key: Key<'_>) -> Option<u8> = Self::use_count;
        fn look(&mut self, key: Key<'_>) -> Option<Entry<'_>> = Self::get_no_touch;
        fn held(&self, key: Key<'_>) -> Option<&LongValue> = Self::long_value;
        fn forget(&mut self, key: Key<'_>) = Self::force_remove;
    }
}

impl Defragmenter {
    piccolo_schema::aliases! {
        fn pass(&mut self, table: &mut SlotTable, work: &mut usize) -> bool = Self::advance;
    }
}

impl ClockHand {
    piccolo_schema::aliases! {
        fn pass(
            &mut self,
            policy: Policy,
            hasher: &KeyHasher,
            table: (usize, &mut SlotTable),
            budget: (&mut usize, usize),
            victims: &mut Victims,
        ) -> bool = Self::advance;
        fn settle(&mut self, victims: &mut Victims) = Self::finish_sample;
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
    piccolo_schema::aliases! {
        fn held(&self, hash: u64, key: &[u8]) -> Option<&LongValue> = Self::long_value;
        fn uses(&self, hash: u64, key: &[u8]) -> Option<u8> = Self::use_count;
    }
}
