//! When the consumers of streams have last found nothing to read, in the leader's memory only.
//!
//! A consumer of many streams would otherwise cause a replicated write in each of them per read.

use std::collections::BTreeMap;

use piccolo_schema::database::Database;
use piccolo_schema::time::UnixMillis;

use crate::KeyHasher;

/// Two generations of this size take about 5 MB.
const GENERATION_LENGTH_MAX: usize = 32 << 10;

/// The database, and the hashes of a stream's key, a group and a consumer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ConsumerId(Database, [u64; 3]);

impl ConsumerId {
    /// `names` are the key, the group and the consumer.
    pub fn new(hasher: &KeyHasher, database: Database, names: [&[u8]; 3]) -> Self {
        Self(database, names.map(|name| hasher.hash(name)))
    }
}

/// The times of the most recently seen consumers of a shard.
#[derive(Debug, Default)]
pub struct SeenTimes {
    recent: BTreeMap<ConsumerId, UnixMillis>,
    older: BTreeMap<ConsumerId, UnixMillis>,
}

impl SeenTimes {
    /// Replaces a consumer's time.
    pub fn record(&mut self, consumer: ConsumerId, now: UnixMillis) {
        if self.recent.len() == GENERATION_LENGTH_MAX {
            self.older = std::mem::take(&mut self.recent);
        }
        self.recent.insert(consumer, now);
    }

    pub(crate) fn get(&self, consumer: ConsumerId) -> Option<UnixMillis> {
        self.recent.get(&consumer).or_else(|| self.older.get(&consumer)).copied()
    }
}

/// Looks up the [`SeenTimes`] of one database, without borrowing its keyspace.
#[derive(Clone, Copy, Debug)]
pub struct SeenTimesReader<'a> {
    pub(crate) times: Option<&'a SeenTimes>,
    pub(crate) hasher: KeyHasher,
    pub(crate) database: Database,
}

impl SeenTimesReader<'_> {
    /// Whether any consumer of the stream at `key` has a time.
    pub fn has_stream(&self, key: &[u8]) -> bool {
        let hash = self.hasher.hash(key);
        let [first, last] = [0, u64::MAX].map(|it| ConsumerId(self.database, [hash, it, it]));
        let mut generations = self.times.into_iter().flat_map(|it| [&it.recent, &it.older]);
        generations.any(|it| it.range(first..=last).next().is_some())
    }

    /// `names` are the key, the group and the consumer.
    pub fn get(&self, names: [&[u8]; 3]) -> Option<UnixMillis> {
        self.times?.get(ConsumerId::new(&self.hasher, self.database, names))
    }
}
