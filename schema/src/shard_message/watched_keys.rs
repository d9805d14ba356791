//! The WATCH records that a leader passes on in a leader transfer.

use crate::database::Database;
use crate::ids::{Era, Version};
use crate::peer_capnp::watched_keys;

/// The records of one slot, as they were when its leader resigned.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WatchedKeys {
    /// The slot's era.
    pub era: Era,
    /// The last change in the term of that leader.
    pub last: Version,
    /// The database and hash of each key, with its token.
    pub records: Vec<((Database, u64), u64)>,
}

impl WatchedKeys {
    pub(super) fn write(&self, mut to: watched_keys::Builder<'_>) {
        to.set_era(self.era.0);
        to.set_last(self.last.packed());
        let mut list = to.init_records(self.records.len() as u32);
        for (at, &((database, hash), token)) in (0..).zip(&self.records) {
            let mut record = list.reborrow().get(at);
            record.set_database(database.number());
            record.set_hash(hash);
            record.set_token(token);
        }
    }

    pub(super) fn read(from: watched_keys::Reader<'_>) -> Option<Self> {
        let record = |it: watched_keys::record::Reader<'_>| {
            Some(((Database::new(it.get_database())?, it.get_hash()), it.get_token()))
        };
        Some(Self {
            era: Era(from.get_era()),
            last: Version::unpacked(from.get_last()),
            records: from.get_records().ok()?.iter().map(record).collect::<Option<_>>()?,
        })
    }
}
