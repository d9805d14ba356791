//! Finds the keys that have only one record, which therefore needs no sorting. This is a counting
//! Bloom filter with one hash function: a collision only sorts a key needlessly.

use piccolo_schema::database::Database;

/// Takes 32 MiB.
const WORDS_MAX: u64 = 2 << 20;
/// Gives a key of 128 bytes 16 counters.
const RECORD_BYTES_PER_WORD: u64 = 512;

/// By default, every key counts as repeated.
#[derive(Default)]
pub(crate) struct Repeats {
    /// For 64 counters each: whether it has reached one, and whether two.
    words: Vec<[u64; 2]>,
}

impl Repeats {
    pub(crate) fn for_records(bytes: u64) -> Self {
        Self { words: vec![[0; 2]; (bytes / RECORD_BYTES_PER_WORD).min(WORDS_MAX) as usize] }
    }

    pub(crate) fn add(&mut self, database: Database, key: &[u8]) {
        if let Some((index, bit)) = self.locate(database, key) {
            let [once, twice] = &mut self.words[index];
            *twice |= *once & bit;
            *once |= bit;
        }
    }

    pub(crate) fn is_single(&self, database: Database, key: &[u8]) -> bool {
        self.locate(database, key).is_some_and(|(index, bit)| self.words[index][1] & bit == 0)
    }

    fn locate(&self, database: Database, key: &[u8]) -> Option<(usize, u64)> {
        let hash = rapidhash::v3::rapidhash_v3(key).wrapping_add(database.number().into());
        Some(((hash / 64).checked_rem(self.words.len() as u64)? as usize, 1 << (hash % 64)))
    }
}
