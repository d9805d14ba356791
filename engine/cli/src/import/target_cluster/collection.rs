//! Writes a hash, list, set or sorted set to the target in chunks.

use std::collections::BTreeSet;

use piccolo_rdb::{Format, encode, payload};
use piccolo_resp::value;
use piccolo_schema::collection::{CHUNK_BYTES_TARGET, CHUNK_ELEMENTS_TARGET, Chunk, Kind};

use super::key_write::KeyWrite;
use super::stream::StreamSupport;
use super::{ExistingKeys, KeyCounts, Target};
use crate::import::keys::CollectionSink;
use crate::import::keys::summary::SkipReason;
use crate::transfer::error::ImportError;
use crate::transfer::progress::unix_millis;
use crate::transfer::remote::socket::Request;

/// Maximum size of an element (a field with its value) for a Piccolo target: a transaction's
/// 64 MiB, less overhead.
pub(super) const ELEMENT_BYTES_MAX: usize = 63 << 20;

/// How far the target's clock may be ahead when it lets imported fields expire.
const CLOCK_SKEW_MILLIS_MAX: u64 = 1000;

/// Buffers the elements of one collection, and writes them to the target in chunks.
/// A collection that fits one chunk is batched with other keys. For a larger one each chunk waits
/// for the reply to the previous chunk, since retries could reorder them.
pub(crate) struct CollectionWriter<'t, 'a> {
    target: &'t mut Target,
    /// The key, type, expiry and element offset of the next chunk; not its elements.
    chunk: Chunk<'a>,
    buffered_element_strings: Vec<Vec<u8>>,
    /// The expiry time of each buffered element, which only a hash field can have.
    buffered_expiries: Vec<Option<u64>>,
    /// When all written elements have expired; `u64::MAX` if one never does.
    written_last_expiry: u64,
    has_field_ttl: bool,
    /// The total length of the buffered strings.
    bytes: usize,
    skip_reason: Option<SkipReason>,
    /// The target has the key. The source still reads it to its end, for its checksum.
    is_existing: bool,
    uses_restore: bool,
}

impl<'t, 'a> CollectionWriter<'t, 'a> {
    pub(crate) fn new(
        target: &'t mut Target,
        key: &'a [u8],
        kind: Kind,
        expiry: Option<i64>,
    ) -> Self {
        let chunk = Chunk { key, kind, offset: 0, expires_at_ms: expiry.map(|at| at as u64) };
        Self {
            target,
            chunk,
            buffered_element_strings: Vec::new(),
            buffered_expiries: Vec::new(),
            written_last_expiry: 0,
            has_field_ttl: false,
            bytes: 0,
            skip_reason: None,
            is_existing: false,
            uses_restore: false,
        }
    }

    /// Writes the first chunk with RESTORE if the target can, even if it replaces keys. A
    /// transaction waits for the connection's earlier replies, which costs a round trip between
    /// nodes for each key.
    pub(crate) fn with_restore(self) -> Self {
        Self { uses_restore: true, ..self }
    }

    /// Writes the buffered elements, waits for the reply, and clears the buffer. Marks the
    /// collection as skipped if it has expired, or if the target has lost the earlier chunks.
    fn write_chunk(&mut self) -> Result<(), ImportError> {
        let mut results = Vec::new();
        if self.chunk.offset > 0 {
            results = self.target.write_now(self.request(|_| true))?;
        } else {
            let write = self.first_write()?;
            if !self.target.write_first_part(self.chunk.key, write)? {
                self.is_existing = true;
                return Ok(());
            }
        }
        let found = value::array_items(&results).and_then(|mut all| value::integer(all.next()?));
        if self.chunk.has_expired(unix_millis() as u64) {
            self.skip(SkipReason::Expired);
        } else if !self.target.is_dry_run
            && self.written_last_expiry > unix_millis() as u64 + CLOCK_SKEW_MILLIS_MAX
            && !self.chunk.has_earlier_chunks(found.unwrap_or(0) as u64)
        {
            self.skip(SkipReason::LostByTarget);
        }
        self.chunk.offset += self.buffered_element_count() as u64;
        self.target.summary.bytes += std::mem::take(&mut self.bytes) as u64;
        self.buffered_element_strings.clear();
        let expiries = self.buffered_expiries.drain(..).map(|at| at.unwrap_or(u64::MAX));
        self.written_last_expiry = expiries.fold(self.written_last_expiry, u64::max);
        Ok(())
    }

    /// Those commands of the transaction for the buffered elements whose names are selected.
    fn request(&self, is_selected: impl Fn(&[u8]) -> bool) -> Request {
        let mut request = Request::default();
        let (strings, expiries) = (&self.buffered_element_strings, &self.buffered_expiries);
        self.chunk.write_with_field_expiry(strings, expiries, |words| {
            if is_selected(words[0]) {
                request.push(words);
            }
        });
        request
    }

    /// Creates the key with the buffered elements. RESTORE needs no WATCH to keep an existing key.
    fn first_write(&mut self) -> Result<KeyWrite, ImportError> {
        let (existing, key) = (self.target.existing, self.chunk.key);
        if (self.uses_restore || existing == ExistingKeys::Keep)
            && StreamSupport::of(self.target, key)? == StreamSupport::InParts
            && !self.has_repeated_element()
            && let Some(payload) = self.payload()
            && payload.len() <= self.target.string_bytes_max
        {
            let expiry = self.chunk.expires_at_ms.map(|at| at as i64);
            return Ok(KeyWrite::restore(existing, key, &payload, expiry));
        }
        let commands = self.request(|name| name != b"MULTI" && name != b"EXEC");
        Ok(KeyWrite::of_commands(existing, key, commands))
    }

    /// A scan may return an element twice, which RESTORE refuses.
    fn has_repeated_element(&self) -> bool {
        let (kind, mut seen) = (self.chunk.kind, BTreeSet::new());
        let mut names = self.buffered_element_strings.iter().step_by(kind.width());
        kind != Kind::List && !names.all(|name| seen.insert(name))
    }

    fn payload(&self) -> Option<Vec<u8>> {
        let (all, count) = (&self.buffered_element_strings, self.buffered_element_count());
        let strings = all.iter().map(Vec::as_slice);
        let pairs = all.as_chunks::<2>().0.iter().map(|pair| pair.each_ref().map(Vec::as_slice));
        Some(match self.chunk.kind {
            Kind::List => payload::build(|to| encode::list(count, strings, to)),
            Kind::Set => payload::build(|to| encode::set(count, strings, to)),
            Kind::Hash if self.has_field_ttl => {
                let hash = encode::ExpiringHash::new(Format::Valkey9, 0..=u64::MAX)?;
                payload::build(|to| {
                    let value_type = hash.start(count, to);
                    for (field, expiry) in pairs.zip(&self.buffered_expiries) {
                        hash.field(field, *expiry, to);
                    }
                    value_type
                })
            }
            Kind::Hash => payload::build(|to| encode::hash(count, pairs, to)),
            Kind::SortedSet => {
                let parse = |[member, score]: [_; 2]| {
                    Some((member, str::from_utf8(score).ok()?.parse().ok()?))
                };
                let members: Vec<_> = pairs.map(parse).collect::<Option<_>>()?;
                payload::build(|to| encode::sorted_set(count, members.into_iter(), to))
            }
            Kind::Stream => return None,
        })
    }

    fn buffered_element_count(&self) -> usize {
        self.buffered_element_strings.len() / self.chunk.kind.width()
    }
}

impl CollectionSink for CollectionWriter<'_, '_> {
    fn add(
        &mut self,
        element: &[impl AsRef<[u8]>],
        expiry: Option<i64>,
    ) -> Result<(), ImportError> {
        if self.is_existing {
            return Ok(());
        }
        let lengths = || element.iter().map(|string| string.as_ref().len());
        let bytes: usize = lengths().sum();
        if lengths().any(|one| one > self.target.string_bytes_max)
            || bytes > ELEMENT_BYTES_MAX && self.target.info_at_start.is_piccolo()
        {
            self.skip_as_too_long();
        }
        let is_full = self.buffered_element_count() >= CHUNK_ELEMENTS_TARGET
            || self.bytes + bytes > CHUNK_BYTES_TARGET;
        if is_full && self.is_not_skipped() && !self.buffered_element_strings.is_empty() {
            self.write_chunk()?;
        }
        if self.is_not_skipped() {
            self.buffered_element_strings
                .extend(element.iter().map(|string| string.as_ref().to_vec()));
            self.bytes += bytes;
            self.buffered_expiries.push(expiry.map(|at| at as u64));
            self.has_field_ttl |= expiry.is_some();
        }
        Ok(())
    }

    fn is_not_skipped(&self) -> bool {
        self.skip_reason.is_none()
    }

    fn skip(&mut self, reason: SkipReason) {
        self.skip_reason.get_or_insert(reason);
    }

    fn skip_as_too_long(&mut self) {
        let limit =
            if self.target.info_at_start.is_piccolo() { ELEMENT_BYTES_MAX } else { usize::MAX };
        self.skip(SkipReason::TooLong(self.target.string_bytes_max.min(limit)));
    }

    /// Writes the last chunk, or queues it if it is the only one. If the collection is skipped,
    /// deletes what was already written.
    fn finish(mut self) -> Result<(), ImportError> {
        if self.is_existing {
            return self.target.finish_key(Some(SkipReason::Exists), KeyCounts::default());
        }
        if self.buffered_element_strings.is_empty() {
            self.skip(SkipReason::Expired);
        }
        let (expires, has_field_ttl) = (self.chunk.expires_at_ms.is_some(), self.has_field_ttl);
        let counts = KeyCounts { expires, has_field_ttl, ..KeyCounts::default() };
        if self.is_not_skipped() && self.chunk.offset == 0 {
            let (write, bytes) = (self.first_write()?, self.chunk.key.len() + self.bytes);
            return self.target.queue_key_write(write, KeyCounts { bytes, ..counts });
        }
        if self.is_not_skipped() {
            self.write_chunk()?;
        }
        self.target.finish_key(self.skip_reason, counts)
    }
}
