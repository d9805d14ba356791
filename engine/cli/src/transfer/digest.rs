//! An order-independent checksum of the keys that one pass over a server has read.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

/// Keys that expire this long after the start of the import share one sum, which bounds memory.
const EXPIRY_BUCKET_RANGE_SECONDS: i64 = 7 * 86_400;

/// Checksums by the second in which keys expire, so expiry between two passes is not a change.
pub(crate) struct KeyspaceChecksum {
    hash_sums_by_expiry_second: BTreeMap<i64, u64>,
    /// Keys that expire in this Unix second or later share one sum.
    last_expiry_bucket_second: i64,
}

impl KeyspaceChecksum {
    /// An empty checksum for an import that began at `start`, in Unix milliseconds. Checksums that
    /// are compared must have the same `start`.
    pub(crate) fn new(start: i64) -> Self {
        Self {
            hash_sums_by_expiry_second: BTreeMap::new(),
            last_expiry_bucket_second: start / 1000 + EXPIRY_BUCKET_RANGE_SECONDS,
        }
    }

    /// Adds the key's hash to the sum for the second in which it expires; `expiry` is in Unix
    /// milliseconds.
    pub(crate) fn add(&mut self, key_and_value: impl Hash, expiry: Option<i64>) {
        let second = expiry.map_or(i64::MAX, |at| self.last_expiry_bucket_second.min(at / 1000));
        let sum = self.hash_sums_by_expiry_second.entry(second).or_default();
        *sum = sum.wrapping_add(hash(key_and_value));
    }

    /// Whether both cover the same keys and values, ignoring keys that have expired by `now`.
    pub(crate) fn matches(&self, other: &Self, now: i64) -> bool {
        // The clock of the source may be a little ahead.
        let live = |digest: &Self| {
            let sums_by_expiry = digest.hash_sums_by_expiry_second.range(now / 1000 + 2..);
            sums_by_expiry.fold(0_u64, |total, (_, sum)| total.wrapping_add(*sum))
        };
        live(self) == live(other)
    }
}

/// A hash that is stable within one process.
pub(crate) fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(keys: &[(&str, Option<i64>)]) -> KeyspaceChecksum {
        let mut digest = KeyspaceChecksum::new(0);
        for (key, expiry) in keys {
            digest.add(key, *expiry);
        }
        digest
    }

    #[test]
    fn order_and_expired_keys_make_no_difference() {
        let first = digest(&[("a", None), ("b", Some(5000)), ("c", Some(i64::MAX))]);
        let second = digest(&[("c", Some(i64::MAX)), ("a", None)]);
        assert!(first.matches(&second, 5000));
        assert!(!first.matches(&second, 1000), "b was deleted before its time");
        assert!(!first.matches(&digest(&[("a", None)]), 5000));
    }
}
