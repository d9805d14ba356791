//! Aliases for renamed items of earlier releases, and views for those that know no module types.
#![allow(deprecated, reason = "the views refer to each other")]

#[deprecated = "moved to `records`"]
#[doc(hidden)]
pub mod record;

use piccolo_schema::long_value::LongValue;

use crate::collection::{Collection, Kind};
use crate::keyspace::{Key, Keyspace};
use crate::{ClockHand, Defragmenter, Entry, KeyHasher, Policy, SlotTable, Victims};

pub(crate) mod apply {
    use piccolo_schema::database::Database;
    use piccolo_schema::lender::Lender;

    use super::record::{NotARecord, Record};
    use crate::{KeyHasher, Tables};

    #[deprecated = "use `apply_one`"]
    #[doc(hidden)]
    pub fn apply_record(
        tables: &mut Tables,
        hasher: KeyHasher,
        database: Database,
        record: &Record<'_>,
        lender: &Lender,
    ) -> Result<Option<Tables>, NotARecord> {
        crate::apply::apply_one(tables, hasher, database, &(*record).into(), lender)
    }
}

impl Entry<'_> {
    #[deprecated = "use `collection_type`: this is `None` for a module type too"]
    #[doc(hidden)]
    pub fn kind(&self) -> Option<Kind> {
        self.collection_type()?.kind()
    }
}

impl Collection<'_> {
    #[deprecated = "use `collection_type`: this is only the layout of a module type"]
    #[doc(hidden)]
    pub fn kind(self) -> Kind {
        self.layout()
    }
}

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

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::Version;

    use super::record::{NotARecord, read, take_next};
    use crate::collection::CollectionType;
    use crate::records;

    #[test]
    fn a_module_type_is_refused_and_the_others_are_written_as_they_were_read() {
        for &kind in CollectionType::ALL {
            let (mut bytes, mut copy, version) = (Vec::new(), Vec::new(), Version::ZERO);
            let alter = records::Alter { key: b"k", kind, operations: b"", expires: None, version };
            records::Record::Alter(alter).write(&mut bytes);
            if kind.is_module_type() {
                assert_eq!(read(&bytes), Err(NotARecord));
            } else {
                take_next(&mut &bytes[..]).unwrap().unwrap().1.write(&mut copy);
                assert_eq!(copy, bytes);
            }
        }
    }
}
