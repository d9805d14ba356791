//! Reads Bloom filters from a running server. Unlike DUMP, `BF.SCANDUMP` works for any size.

use piccolo_rdb::bloom::{Header, HeaderError};
use piccolo_rdb::module::{DocumentOrFilter, Skipped};

use crate::import::keys::summary::SkipReason;
use crate::transfer::error::ImportError;
use crate::transfer::remote::bulk::is_gone;
use crate::transfer::remote::connection::RetryingConnection;
use crate::transfer::remote::pages::{filter_chunk_request, parse_filter_chunk};

/// A filter of which at least the header has been read.
pub(super) struct Filter<'k> {
    pub(super) key: &'k [u8],
    pub(super) expiry: Option<i64>,
    pub(super) header: Header,
    bitmap: Vec<u8>,
    /// Zero once there is nothing more to read.
    cursor: i64,
}

impl<'k> Filter<'k> {
    /// Starts with the first chunk, and the cursor that follows it.
    pub(super) fn new(
        key: &'k [u8],
        expiry: Option<i64>,
        (cursor, chunk): (i64, &[u8]),
    ) -> Result<Self, Skipped> {
        let header = Header::decode(chunk).ok_or(HeaderError::Corrupt)?;
        header.validate()?;
        Ok(Self { key, expiry, header, bitmap: Vec::new(), cursor })
    }

    /// Fails if the key was deleted or replaced while it was read.
    pub(super) fn finish(self) -> Result<DocumentOrFilter, SkipReason> {
        let is_whole = self.bitmap.len() as u64 == self.header.bitmap_bytes();
        is_whole
            .then_some(DocumentOrFilter::Filter(self.header, self.bitmap))
            .ok_or(SkipReason::Expired)
    }

    fn needs_chunk(&self) -> bool {
        self.cursor != 0 && (self.bitmap.len() as u64) < self.header.bitmap_bytes()
    }
}

/// Reads the bitmaps, with one chunk of each in a pipeline.
pub(super) fn read_bitmaps(
    source: &mut RetryingConnection,
    filters: &mut [Filter<'_>],
) -> Result<(), ImportError> {
    let mut pending: Vec<_> = filters.iter_mut().collect();
    while !pending.is_empty() {
        let requests: Vec<_> =
            pending.iter().map(|it| filter_chunk_request(it.key, it.cursor)).collect();
        for (filter, reply) in pending.iter_mut().zip(source.call_all(&requests)?) {
            match parse_filter_chunk(&reply) {
                Some((cursor, chunk)) => {
                    filter.cursor = cursor;
                    filter.bitmap.extend_from_slice(chunk);
                }
                None if is_gone(&reply) => filter.cursor = 0,
                None => return Err(source.unexpected_reply_error(&reply)),
            }
        }
        pending.retain(|it| it.needs_chunk());
    }
    Ok(())
}
