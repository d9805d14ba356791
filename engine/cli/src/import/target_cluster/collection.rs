//! Writes a hash, list, set or sorted set to the target in chunks.

use piccolo_rdb::{Format, encode, payload};
use piccolo_resp::value;
use piccolo_schema::collection::{CHUNK_BYTES_TARGET, CHUNK_ELEMENTS_TARGET, Chunk, Kind};

use super::Target;
use super::stream::StreamSupport;
use crate::import::keys::CollectionSink;
use crate::import::keys::summary::SkipReason;
use crate::transfer::error::ImportError;
use crate::transfer::progress::unix_millis;
use crate::transfer::remote::socket::{Request, encode_command};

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
            uses_restore: false,
        }
    }

    /// Writes a collection of one chunk with RESTORE if the target can. A transaction waits for the
    /// connection's earlier replies, which costs a round trip between nodes for each key. No
    /// element may be added twice.
    pub(crate) fn with_restore(self) -> Result<Self, ImportError> {
        let support = StreamSupport::of(self.target, self.chunk.key)?;
        Ok(Self { uses_restore: matches!(support, StreamSupport::InParts), ..self })
    }

    /// Writes the buffered elements, waits for the reply, and clears the buffer. Marks the
    /// collection as skipped if it has expired, or if the target has lost the earlier chunks.
    fn write_chunk(&mut self) -> Result<(), ImportError> {
        let results = self.target.write_now(self.request())?;
        self.target.incomplete_key = Some(self.chunk.key.into());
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

    /// The transaction that writes the buffered elements as one chunk.
    fn request(&self) -> Request {
        let mut request = Request::default();
        let (strings, expiries) = (&self.buffered_element_strings, &self.buffered_expiries);
        self.chunk.write_with_field_expiry(strings, expiries, |words| request.push(words));
        request
    }

    /// The RESTORE of the buffered elements, if it is enabled and fits.
    fn restore_request(&self) -> Option<Request> {
        if !self.uses_restore {
            return None;
        }
        let payload = self.payload().filter(|it| it.len() <= self.target.string_bytes_max)?;
        let time = self.chunk.expires_at_ms.unwrap_or(0).to_string().into_bytes();
        Some(encode_command(&[b"RESTORE", self.chunk.key, &time, &payload, b"REPLACE", b"ABSTTL"]))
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
        let (key, expires) = (self.chunk.key, self.chunk.expires_at_ms.is_some());
        if self.buffered_element_strings.is_empty() {
            self.skip(SkipReason::Expired);
        }
        if self.is_not_skipped() && self.chunk.offset > 0 {
            self.write_chunk()?;
        }
        if self.is_not_skipped() {
            self.target.summary.hashes_with_field_ttl += usize::from(self.has_field_ttl);
            if self.chunk.offset == 0 {
                let request = self.restore_request().unwrap_or_else(|| self.request());
                return self.target.queue_key_write(request, key.len() + self.bytes, expires);
            }
        }
        self.target.finish_key(self.skip_reason, expires)
    }
}
