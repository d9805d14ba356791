//! The settings of the Redis that a node replaces, as far as its commands report them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The directives of `piccolo redis-server`. Clones share their values.
#[derive(Clone, Debug)]
pub struct RedisSettings {
    directives: Arc<Mutex<BTreeMap<String, String>>>,
    /// The settings that CONFIG SET has changed.
    changed_names: Arc<Mutex<BTreeSet<String>>>,
    /// The file for CONFIG REWRITE.
    pub config_file: Option<PathBuf>,
    /// False once `piccolo serve` has taken over the data directory.
    pub(crate) is_redis_server: bool,
    dump: PathBuf,
    modified_unix_seconds: fn(&Path) -> Option<u64>,
    dump_unix_seconds: Arc<Mutex<Option<u64>>>,
}

impl RedisSettings {
    /// The directive that sets the fsync policy whatever `appendonly` and `appendfsync` say.
    pub const SYNC_OVERRIDE: &str = "piccolo-sync";

    /// `directives` has names in lower case, with their values for CONFIG GET; `piccolo serve` has
    /// none. `modified_unix_seconds` tells when the RDB file `dump` was written, if it exists.
    pub fn new(
        directives: Option<BTreeMap<String, String>>,
        dump: PathBuf,
        modified_unix_seconds: fn(&Path) -> Option<u64>,
    ) -> Self {
        Self {
            changed_names: Arc::default(),
            config_file: None,
            is_redis_server: directives.is_some(),
            directives: Arc::new(Mutex::new(directives.unwrap_or_default())),
            dump_unix_seconds: Arc::new(Mutex::new(modified_unix_seconds(&dump))),
            dump,
            modified_unix_seconds,
        }
    }

    /// Whether `words` are a valid value of `save`: pairs of seconds and changes.
    pub fn are_save_points(words: &[impl AsRef<str>]) -> bool {
        words.len().is_multiple_of(2) && words.iter().all(|it| it.as_ref().parse::<u64>().is_ok())
    }

    /// The current value of a directive; empty if it is not set.
    pub fn directive(&self, name: &str) -> String {
        self.directives().get(name).cloned().unwrap_or_default()
    }

    /// Whether Redis would keep its keys across a stop without options. It finds them only after a
    /// final save.
    pub fn saves_at_stop(&self) -> bool {
        !self.directive("save").trim().is_empty()
            || self.directive("appendonly").eq_ignore_ascii_case("yes")
    }

    /// Whether `appendonly` and `appendfsync` choose the fsync policy, and not `--sync`.
    pub(crate) fn follows_appendfsync(&self) -> bool {
        self.is_redis_server && !self.directives().contains_key(Self::SYNC_OVERRIDE)
    }

    /// Whether the RDB file exists now. This asks the file system, so only a save calls it.
    pub(crate) fn look_for_dump(&self) -> bool {
        let seconds = (self.modified_unix_seconds)(&self.dump);
        *self.dump_unix_seconds.lock().unwrap_or_else(PoisonError::into_inner) = seconds;
        seconds.is_some()
    }

    /// When the RDB file was written, if there was one at the latest save, or else at the start.
    pub(crate) fn dump_unix_seconds(&self) -> Option<u64> {
        *self.dump_unix_seconds.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn changed_names(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.changed_names.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn directives(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.directives.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
