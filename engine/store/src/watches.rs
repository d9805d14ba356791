//! WATCH records for keys whose entry cannot show whether they were modified: absent keys, which
//! have no version, and streams, whose version also advances with consumer group activity.
//!
//! Only the leader has these records, and passes them on in a leader transfer. Dropping one is
//! always safe: its transaction aborts.

use std::collections::BTreeMap;

use piccolo_schema::database::Database;
use piccolo_schema::ids::Term;

/// The keys that are unmodified since they were watched, by database and hash.
#[derive(Debug, Default)]
pub struct Watches {
    /// The slot's leader term in which the records were made.
    /// Records of another term are invalid: another leader may have modified their keys.
    term: Term,
    records: BTreeMap<(Database, u64), WatchRecord>,
    /// The number of records added or watched again since [`Self::take_renewed_count`].
    renewed_count: usize,
    /// While set, writes drop no watch records, because they are going to be rolled back.
    pub(crate) ignores_writes: bool,
}

/// Exists for a watched key as long as the key is known to be unmodified.
#[derive(Debug)]
struct WatchRecord {
    /// Identifies this record: a watcher that holds another token has missed a modification.
    token: u64,
    /// Whether the key was watched since [`Watches::drop_stale_records`].
    is_recently_watched: bool,
}

impl Watches {
    /// Watches a key, or renews its record, and returns the record's token: `token` if it is new. A
    /// change of `term` first drops all records.
    pub(crate) fn register(&mut self, term: Term, key: (Database, u64), token: u64) -> u64 {
        if std::mem::replace(&mut self.term, term) != term {
            self.records.clear();
        }
        let record =
            self.records.entry(key).or_insert(WatchRecord { token, is_recently_watched: false });
        self.renewed_count +=
            usize::from(!std::mem::replace(&mut record.is_recently_watched, true));
        record.token
    }

    /// The keys and tokens of the records that are valid in `term`.
    pub fn export(&self, term: Term) -> Vec<((Database, u64), u64)> {
        let valid = self.records.iter().filter(|_| self.term == term);
        valid.map(|(key, record)| (*key, record.token)).collect()
    }

    /// Makes another replica's records valid in `term`. No entry may have changed since their
    /// [export](Self::export).
    pub fn import(&mut self, term: Term, records: &[((Database, u64), u64)]) {
        for &(key, token) in records {
            self.register(term, key, token);
        }
    }

    /// The token of the key's record, if it has a valid one.
    pub(crate) fn token(&self, term: Term, key: (Database, u64)) -> Option<u64> {
        self.records.get(&key).filter(|_| self.term == term).map(|record| record.token)
    }

    /// Drops the record of a modified key.
    #[inline(never)]
    pub(crate) fn invalidate(&mut self, key: (Database, u64)) {
        self.records.remove(&key);
    }

    /// Drops the records of `database` whose hash satisfies `is_modified`.
    pub(crate) fn invalidate_if(&mut self, database: Database, is_modified: impl Fn(u64) -> bool) {
        self.records.retain(|(of, hash), _| *of != database || !is_modified(*hash));
    }

    /// Number of records.
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// Number of records that were added or watched again since the last call.
    pub fn take_renewed_count(&mut self) -> usize {
        std::mem::take(&mut self.renewed_count)
    }

    /// Drops the records of keys that were not watched since the last call.
    pub fn drop_stale_records(&mut self) {
        self.records.retain(|_, record| std::mem::take(&mut record.is_recently_watched));
    }
}
