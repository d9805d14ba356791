//! A shard's script cache: the source of each script, by SHA-1.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// Maximum size of the cache, in bytes. The oldest scripts are evicted first.
const BYTES_MAX: usize = 16 << 20;
/// The bytes charged for each script in addition to its source.
const OVERHEAD_BYTES: usize = 256;

/// The SHA-1 of a script's source, in lowercase hexadecimal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ScriptSha(pub [u8; 40]);

impl ScriptSha {
    /// Parses a client's argument, ignoring case.
    pub fn parse(word: &[u8]) -> Option<Self> {
        let mut sha = Self(word.try_into().ok()?);
        sha.0.make_ascii_lowercase();
        Some(sha)
    }

    /// Computes the SHA-1 of a source.
    pub fn of(text: &[u8]) -> Self {
        let mut sha = Self([0; 40]);
        sha.0.copy_from_slice(piccolo_script::sha1_hex(text).as_bytes());
        sha
    }
}

/// The sources of the scripts that this shard has seen most recently.
#[derive(Debug, Default)]
pub struct ScriptCache {
    by_sha: BTreeMap<ScriptSha, Arc<[u8]>>,
    /// The same sources, for lookup by text, which is cheaper than computing a SHA-1.
    sources: BTreeSet<Arc<[u8]>>,
    oldest_first: VecDeque<ScriptSha>,
    /// The total size of the cached sources, plus `OVERHEAD_BYTES` for each.
    bytes: usize,
}

impl ScriptCache {
    /// The source of the script with this SHA-1.
    pub fn get(&self, sha: &ScriptSha) -> Option<&Arc<[u8]>> {
        self.by_sha.get(sha)
    }

    /// The cached copy of this source.
    pub fn get_by_source(&self, text: &[u8]) -> Option<&Arc<[u8]>> {
        self.sources.get(text)
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn len(&self) -> usize {
        self.sources.len()
    }

    /// Adds a script unless it is cached already, then evicts the oldest while over `BYTES_MAX`.
    pub(super) fn insert(&mut self, sha: ScriptSha, text: &Arc<[u8]>) {
        if self.by_sha.contains_key(&sha) {
            return;
        }
        self.by_sha.insert(sha, text.clone());
        self.sources.insert(text.clone());
        self.oldest_first.push_back(sha);
        self.bytes += text.len() + OVERHEAD_BYTES;
        while self.bytes > BYTES_MAX
            && let Some(oldest) =
                self.oldest_first.pop_front().and_then(|sha| self.by_sha.remove(&sha))
        {
            self.sources.remove(&oldest);
            self.bytes -= oldest.len() + OVERHEAD_BYTES;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_scripts_are_evicted() {
        let mut cache = ScriptCache::default();
        for number in 0..20 {
            cache.insert(ScriptSha([number; 40]), &vec![number; 1 << 20].into());
        }
        let known = (0..20).filter(|number| cache.get(&ScriptSha([*number; 40])).is_some());
        assert!(known.eq(5..20) && cache.len() == 15);
    }
}
