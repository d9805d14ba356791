//! Counts the live and the expired keys in records that only create keys, as those of a scan do.

use std::collections::BTreeMap;
use std::ops::AddAssign;

use piccolo_schema::database::Database;
use piccolo_schema::time::UnixMillis;
use piccolo_store::collection::{Operation, PackedElements};
use piccolo_store::records::{Alter, Record};

#[derive(Clone, Copy, Default)]
pub(in crate::backup) struct KeyCounts {
    pub(in crate::backup) live: usize,
    pub(in crate::backup) expired: usize,
}

impl AddAssign for KeyCounts {
    fn add_assign(&mut self, other: Self) {
        self.live += other.live;
        self.expired += other.expired;
    }
}

pub(super) struct KeyCounter {
    pub(super) counts: KeyCounts,
    now: UnixMillis,
    /// The collection that a database's next record may continue, and whether it is live.
    last_collections: BTreeMap<Database, (Vec<u8>, bool)>,
}

impl KeyCounter {
    pub(super) fn new(now: UnixMillis) -> Self {
        Self { counts: KeyCounts::default(), now, last_collections: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, database: Database, record: &Record<'_>) {
        match record {
            Record::Put(entry) => *self.count_of(self.is_live(entry.expires)) += 1,
            Record::Alter(alter) => {
                let mut is_live = self.is_live(alter.expires) && self.has_live_element(alter);
                if let Some((key, was_live)) = self.last_collections.remove(&database)
                    && key == alter.key
                {
                    *self.count_of(was_live) -= 1;
                    is_live |= was_live;
                }
                *self.count_of(is_live) += 1;
                self.last_collections.insert(database, (alter.key.to_vec(), is_live));
            }
            _ => {}
        }
    }

    fn count_of(&mut self, is_live: bool) -> &mut usize {
        if is_live { &mut self.counts.live } else { &mut self.counts.expired }
    }

    fn is_live(&self, expires: Option<UnixMillis>) -> bool {
        expires.is_none_or(|at| at > self.now)
    }

    fn has_live_element(&self, alter: &Alter<'_>) -> bool {
        let mut rest = PackedElements(alter.operations);
        std::iter::from_fn(|| Operation::read(alter.kind.layout(), &mut rest)).any(|it| match it {
            Operation::SetExpiring(_, at) => at > self.now,
            Operation::SetWatermark(_) => false,
            _ => true,
        })
    }
}
