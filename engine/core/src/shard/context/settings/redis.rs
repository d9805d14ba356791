//! The settings of the Redis that a node replaces, as far as its commands report them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

const NO_PERSISTENCE_ERROR: &str =
    "persistence cannot be turned on at run time: restart the server with this setting";

/// The directives of `piccolo redis-server`. Clones share their values.
#[derive(Clone, Debug)]
pub struct RedisSettings {
    directives: Arc<Mutex<BTreeMap<String, String>>>,
    /// False once `piccolo serve` has taken over the data directory.
    pub(crate) is_redis_server: bool,
    dump: PathBuf,
    modified_unix_seconds: fn(&Path) -> Option<u64>,
    dump_unix_seconds: Arc<Mutex<Option<u64>>>,
}

impl RedisSettings {
    /// `directives` has names in lower case, with their values for CONFIG GET; `piccolo serve` has
    /// none. `modified_unix_seconds` tells when the RDB file `dump` was written, if it exists.
    pub fn new(
        directives: Option<BTreeMap<String, String>>,
        dump: PathBuf,
        modified_unix_seconds: fn(&Path) -> Option<u64>,
    ) -> Self {
        Self {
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

    pub(crate) fn directives(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.directives.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Checks a CONFIG SET of `save` or `appendonly`; `None` for other names. A WAL keeps at least what
/// any value of them asks for.
pub(crate) fn parse_persistence(
    name: &[u8],
    value: &[u8],
    has_disk: bool,
) -> Option<Result<(String, String), &'static str>> {
    let [name, value] = [name, value].map(|it| String::from_utf8_lossy(it).to_lowercase());
    let words: Vec<&str> = value.split_whitespace().collect();
    let is_on = match (name.as_str(), value.as_str()) {
        ("appendonly", "yes" | "no") => value == "yes",
        ("appendonly", _) => return Some(Err("argument must be 'yes' or 'no'")),
        ("save", _) if RedisSettings::are_save_points(&words) => !words.is_empty(),
        ("save", _) => return Some(Err("Invalid save parameters")),
        _ => return None,
    };
    Some(if is_on && !has_disk { Err(NO_PERSISTENCE_ERROR) } else { Ok((name, value)) })
}
