//! Access counts of a shard's most used keys, in a table of fixed size.
//!
//! The table is set-associative. As in the Misra-Gries summary, a key that finds its set full
//! lowers the smallest count there, and replaces that key only once the count is used up. So a
//! scan of many keys does not displace the frequent ones, and inherits none of their counts.

use piccolo_schema::database::Database;
use piccolo_schema::key::Key;

use crate::seen_times::SeenTimes;

/// The most bytes that are kept of a key's name.
pub const NAME_BYTES_MAX: usize = 128;

const SETS: usize = 64;
const KEYS_PER_SET: usize = 4;

/// Fewer samples of a key may be chance.
const SAMPLES_MIN: u8 = 3;

/// A key that is accessed often.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HotKey {
    /// The number of its database.
    pub database: u8,
    /// At most [`NAME_BYTES_MAX`] bytes of its name.
    pub name_prefix: Vec<u8>,
    /// The length of its whole name.
    pub name_bytes: u64,
    /// Its estimated recent accesses.
    pub accesses: u64,
}

/// The keys that were sampled most often.
#[derive(Debug, Default)]
pub struct HotKeys {
    /// Empty until the first sample.
    sets: Vec<[Candidate; KEYS_PER_SET]>,
    accesses_of_all_keys: f64,
    /// The shard's other record of accesses. A reference of its own would cost every command.
    pub seen_times: SeenTimes,
}

#[derive(Debug, Default)]
struct Candidate {
    hash: u64,
    database: u8,
    samples: u8,
    accesses: f64,
    name_prefix: Vec<u8>,
    name_bytes: u64,
}

impl HotKeys {
    /// Records a sample that stands for this many accesses.
    pub fn record(&mut self, database: Database, key: Key<'_>, accesses: u32) {
        let accesses = f64::from(accesses);
        self.accesses_of_all_keys += accesses;
        if self.sets.is_empty() {
            self.sets.resize_with(SETS, Default::default);
        }
        let set = &mut self.sets[key.hash as usize % SETS];
        if let Some(known) = set.iter_mut().find(|it| it.is(database, key)) {
            known.accesses += accesses;
            known.samples = known.samples.saturating_add(1);
        } else if let Some(least) = set.iter_mut().min_by(|a, b| a.accesses.total_cmp(&b.accesses))
        {
            least.accesses -= accesses;
            if least.accesses <= 0.0 {
                least.replace(database, key, accesses);
            }
        }
    }

    /// Multiplies all counts by `factor`, and forgets the keys with less than one access left.
    pub fn decay(&mut self, factor: f64) {
        self.accesses_of_all_keys *= factor;
        for candidate in self.sets.iter_mut().flatten() {
            candidate.accesses *= factor;
            if candidate.accesses < 1.0 {
                *candidate = Candidate::default();
            }
        }
    }

    /// The estimated recent accesses of a key; 0 unless it is hot.
    pub fn accesses(&self, database: Database, key: Key<'_>) -> u64 {
        let mut set = self.sets.get(key.hash as usize % SETS).into_iter().flatten();
        set.find(|it| it.is(database, key) && it.is_hot()).map_or(0, |it| it.accesses as u64)
    }

    /// The estimated recent accesses of all keys, hot or not.
    pub fn accesses_of_all_keys(&self) -> u64 {
        self.accesses_of_all_keys as u64
    }

    /// Up to `count` hot keys, the most accessed first.
    pub fn hottest(&self, count: usize) -> Vec<HotKey> {
        let mut hot: Vec<_> = self.sets.iter().flatten().filter(|it| it.is_hot()).collect();
        hot.sort_by(|a, b| b.accesses.total_cmp(&a.accesses));
        hot.into_iter().take(count).map(Candidate::to_hot_key).collect()
    }
}

impl Candidate {
    fn is(&self, database: Database, key: Key<'_>) -> bool {
        self.hash == key.hash && self.database == database.number()
    }

    fn is_hot(&self) -> bool {
        self.samples >= SAMPLES_MIN
    }

    fn replace(&mut self, database: Database, key: Key<'_>, accesses: f64) {
        (self.hash, self.database) = (key.hash, database.number());
        (self.samples, self.accesses) = (1, accesses);
        self.name_bytes = key.bytes.len() as u64;
        key.bytes[..key.bytes.len().min(NAME_BYTES_MAX)].clone_into(&mut self.name_prefix);
    }

    fn to_hot_key(&self) -> HotKey {
        HotKey {
            database: self.database,
            name_prefix: self.name_prefix.clone(),
            name_bytes: self.name_bytes,
            accesses: self.accesses as u64,
        }
    }
}
