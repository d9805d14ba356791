//! Drops the keys that `SCAN` returns twice, which the target would take for existing keys.

use std::collections::BTreeSet;

/// A server repeats only the keys just before its cursor, as when its table shrinks.
const GENERATION_BYTES_MAX: usize = 4 << 20;
/// The memory that a remembered key takes besides its name.
const KEY_OVERHEAD_BYTES: usize = 48;

#[derive(Default)]
pub(super) struct RecentKeys {
    current: BTreeSet<Vec<u8>>,
    previous: BTreeSet<Vec<u8>>,
    current_bytes: usize,
}

impl RecentKeys {
    /// Returns whether `key` is new.
    pub(super) fn insert(&mut self, key: &[u8]) -> bool {
        if self.previous.contains(key) || !self.current.insert(key.into()) {
            return false;
        }
        self.current_bytes += key.len() + KEY_OVERHEAD_BYTES;
        if self.current_bytes > GENERATION_BYTES_MAX {
            (self.previous, self.current_bytes) = (std::mem::take(&mut self.current), 0);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_remembered_for_at_least_one_generation() {
        let mut recent = RecentKeys::default();
        let large = |byte| vec![byte; GENERATION_BYTES_MAX];
        assert!(recent.insert(b"k") && !recent.insert(b"k"));
        assert!(recent.insert(&large(0)) && !recent.insert(b"k"));
        assert!(recent.insert(&large(1)) && recent.insert(b"k"));
    }
}
