//! The stream of keys. Every source writes to a [`KeySink`], and knows nothing else of a target.

pub(crate) mod expiry;
pub(crate) mod summary;

use piccolo_rdb::module::DocumentOrFilter;
use piccolo_rdb::stream::Part;
use piccolo_schema::collection::Kind;

use self::summary::{SkipReason, Summary};
use crate::transfer::error::ImportError;

/// A batch ends with the key that brings it to this size.
pub(crate) const BATCH_BYTES_TARGET: usize = 1 << 20;

/// Receives keys. An `expiry` is absolute, in Unix milliseconds, so delays never extend a TTL.
pub(crate) trait KeySink {
    /// The longest string that is accepted.
    fn string_bytes_max(&self) -> usize;

    /// The target database for a source database; `None` if it is not imported.
    fn target_database(&self, database: u64) -> Option<u64>;

    /// Sets the source database of the following keys. Returns false if it is not imported.
    fn select_source_database(&mut self, database: u64) -> Result<bool, ImportError>;

    fn string(&mut self, key: &[u8], value: &[u8], expiry: Option<i64>) -> Result<(), ImportError>;

    /// A string with a content type, which is counted as dropped if the target cannot store it.
    fn string_with_metadata(
        &mut self,
        key: &[u8],
        value: &[u8],
        metadata: &[u8],
        expiry: Option<i64>,
    ) -> Result<(), ImportError>;

    fn collection(&mut self, key: &[u8], kind: Kind, expiry: Option<i64>) -> impl CollectionSink;

    fn stream(&mut self, key: &[u8], expiry: Option<i64>) -> Result<impl StreamSink, ImportError>;

    fn module(
        &mut self,
        key: &[u8],
        value: &DocumentOrFilter,
        expiry: Option<i64>,
    ) -> Result<(), ImportError>;

    /// A function library. `None` stands for one that was too long to read.
    fn library(&mut self, code: Option<&[u8]>) -> Result<(), ImportError>;

    /// Returns once all keys so far are written. Fails if one was refused.
    fn flush(&mut self) -> Result<(), ImportError>;

    /// Flushes, then runs `read` with the same limits as the copy, but writes and counts nothing.
    fn dry_run<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, ImportError>,
    ) -> Result<T, ImportError>;

    fn summary(&mut self) -> &mut Summary;

    /// Counts a key that is not imported.
    fn skip(&mut self, reason: SkipReason) {
        self.summary().count_skipped_keys(reason, 1);
    }

    fn skip_as_too_long(&mut self) {
        self.skip(SkipReason::TooLong(self.string_bytes_max()));
    }
}

/// Receives the elements of one hash, list, set or sorted set.
pub(crate) trait CollectionSink {
    /// Adds an element, given as its strings. One that is too long skips the whole collection.
    /// `expiry` is that of a hash field.
    fn add(&mut self, element: &[impl AsRef<[u8]>], expiry: Option<i64>)
    -> Result<(), ImportError>;

    fn is_not_skipped(&self) -> bool;

    /// Marks the whole collection as skipped. The first reason is kept.
    fn skip(&mut self, reason: SkipReason);

    fn skip_as_too_long(&mut self);

    /// Counts the key as imported or skipped. An empty collection is skipped as expired.
    fn finish(self) -> Result<(), ImportError>;
}

/// Receives the parts of one stream.
pub(crate) trait StreamSink {
    fn add(&mut self, part: Part) -> Result<(), ImportError>;

    /// Marks the whole stream as skipped. The first reason is kept.
    fn skip(&mut self, reason: SkipReason);

    /// Counts the key as imported or skipped.
    fn finish(self) -> Result<(), ImportError>;
}
