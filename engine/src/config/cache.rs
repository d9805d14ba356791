//! `--cache`: the defaults that it changes, and the flags that it excludes.

use piccolo_core::shard::PlacementMode;
use piccolo_store::Policy;

use super::{ConfigError, GivenSettings};

impl GivenSettings {
    pub(crate) fn is_cache(&self) -> bool {
        self.cache == Some(true)
    }

    /// The defaults that replace those of the table; none without `--cache`.
    pub(super) fn cache_defaults(&self) -> Self {
        if !self.is_cache() {
            return Self::default();
        }
        let placement = Some(PlacementMode::Ring);
        Self { replicas: Some(1), evict: Some(Policy::AllLru), placement, ..Self::default() }
    }

    /// An error for each flag that contradicts `--cache`.
    pub(super) fn cache_conflicts(&self) -> impl Iterator<Item = ConfigError> {
        let flags = [
            (
                self.data_dir.is_some(),
                "data-dir",
                "a cache keeps no keys on disk: use --members-dir for its members, users and \
                 settings",
            ),
            (self.sync.is_some(), "sync", "a cache keeps no keys on disk: remove --sync"),
            (
                self.replicas.is_some_and(|count| count != 1),
                "replicas",
                "a cache has one replica of each key: remove --replicas, or replace --cache with \
                 --evict allkeys-lru",
            ),
            (
                self.placement == Some(PlacementMode::Teams),
                "placement",
                "a cache has one replica of each key, and so no teams: remove --placement",
            ),
        ];
        let given = flags.into_iter().filter(|&(is_given, ..)| is_given && self.is_cache());
        given.map(|(_, flag, advice)| ConfigError::NotForCache { flag, advice })
    }
}
