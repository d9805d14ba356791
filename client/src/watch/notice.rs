//! The events that a watch delivers.

use piccolo_schema::collection::CollectionType;
use piccolo_schema::watch::Stored;

/// An event of a watch.
#[derive(Clone, PartialEq, Eq, Debug)]
#[must_use = "a reset means that changes were missed"]
pub enum Notice {
    /// Comes first, and once. Read the keys now: every change that this read misses will follow.
    Ready,
    /// A key has changed.
    Change(Change),
    /// Changes were missed. Discard your state and read the keys again, as after `Ready`.
    Reset(Cause),
}

/// A committed change of one key.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Change {
    /// The key.
    pub key: Vec<u8>,
    /// Rises with each change of the key. Reads return the same version.
    pub version: u64,
    /// The key's new content; `None` if it was deleted, has expired or was evicted.
    pub stored: Option<Stored>,
    /// The type of the new content, unless it is a string. Of a JSON document or a Bloom filter,
    /// `stored` has only the expiry.
    pub collection_type: Option<CollectionType>,
}

/// Why changes were missed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Cause {
    /// The database was flushed.
    Flushed,
    /// No node has them: the watcher was too slow, a change was too large, or replicas were lost.
    Gap,
}
