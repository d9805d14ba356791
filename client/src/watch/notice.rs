//! What a watcher is told.

use piccolo_schema::watch::Stored;

/// What a watcher is told.
#[derive(Clone, PartialEq, Eq, Debug)]
#[must_use = "a reset says that changes were missed"]
pub enum Notice {
    /// Comes first, and once. Read the keys now: every change that the reading misses follows.
    Ready,
    /// A key has changed.
    Change(Change),
    /// Changes were left out. Forget what you know and read the keys anew, as after `Ready`.
    Reset(Cause),
}

/// A committed change of one key.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Change {
    /// Which.
    pub key: Vec<u8>,
    /// Rises with each change of the key, and is the one that reads tell.
    pub version: u64,
    /// What it holds; `None` if it was deleted, has expired or was evicted.
    pub stored: Option<Stored>,
}

/// Why changes were left out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Cause {
    /// The database was emptied.
    Flushed,
    /// No node has them: the watcher was too slow, a change too large, or copies were lost.
    Gap,
}
