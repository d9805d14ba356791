//! Copies the keys of one server: all in one `SCAN` pass, or some by name.

use piccolo_rdb::module::DocumentOrFilter;
use piccolo_resp::value;
use piccolo_schema::collection::{CollectionType, Kind, PageCursor};
use piccolo_schema::limits::KEY_BYTES_MAX;

use super::filters::{self, Filter};
use super::recent_keys::RecentKeys;
use super::stream::{self, DUMP_BYTES_MAX};
use super::{documents, field_expiry};
use crate::import::keys::expiry::is_deferred;
use crate::import::keys::summary::SkipReason;
use crate::import::keys::{BATCH_BYTES_TARGET, CollectionSink as _, KeySink, StreamSink as _};
use crate::transfer::digest::{KeyspaceChecksum, hash};
use crate::transfer::error::ImportError;
use crate::transfer::progress::{Progress, unix_millis};
use crate::transfer::remote::bulk;
use crate::transfer::remote::connection::RetryingConnection;
use crate::transfer::remote::info::Info;
use crate::transfer::remote::metadata;
use crate::transfer::remote::pages::{
    filter_chunk_request, parse_collection_page, parse_filter_chunk, parse_scan_reply,
};
use crate::transfer::remote::socket::{
    Request, encode_command, is_unavailable, is_wrong_type, status_or_error_text,
};

/// The reply of `PTTL` and `PEXPIRETIME` for a key without a TTL; likewise for a field.
const TTL_NONE: i64 = -1;
/// The reply of `PTTL` and `PEXPIRETIME` for a missing key; likewise for a field.
const TTL_KEY_MISSING: i64 = -2;
/// The assumed size of a collection if the server does not support `MEMORY USAGE`.
const COLLECTION_BYTES_GUESS: usize = 64 << 10;
const DEFERRED_TTL_NOTE: &str = "some TTLs end in the years 5455 to 8941: if an unfinished \
    `import --follow` wrote them to the source, run `piccolo import --restore-ttls` there, and \
    import again";

const UNREAD_CONTENT_TYPES_NOTE: &str = "any HTTP content types are not copied: that needs \
    +piccolo.getmeta at the source";
/// The size from which a key is listed as a [`LargeKey`].
const LARGE_KEY_BYTES_MIN: usize = 128 << 10;

/// The reply to a read of a key, and the key's expiry time; `None` if the key is gone.
type ReplyWithExpiry = Option<(Vec<u8>, Option<i64>)>;

/// Which of the commands that some servers lack are used to read a source.
#[derive(Clone, Copy)]
pub(crate) struct OptionalReads {
    /// `PEXPIRETIME` came with Redis 7.0.
    has_pexpiretime: bool,
    reads_field_expiry: bool,
    reads_metadata: bool,
}

impl OptionalReads {
    pub(crate) fn of(source: &mut RetryingConnection, info: &Info) -> Result<Self, ImportError> {
        Ok(Self {
            has_pexpiretime: !is_unavailable(&source.call(&[b"PEXPIRETIME", b"any"])?),
            reads_field_expiry: field_expiry::is_needed(source, info)?,
            reads_metadata: metadata::is_available(source, info)?,
        })
    }
}

/// A key that takes long to copy.
pub(crate) struct LargeKey {
    pub(crate) name: Vec<u8>,
    pub(crate) bytes: usize,
    /// Its type, if it is a collection that was copied to its end, and nothing in it expires.
    pub(crate) persistent_kind: Option<Kind>,
}

/// Scans the source's selected database to its end, copying each page of keys to the target.
pub(super) fn copy_database(
    source: &mut RetryingConnection,
    info: &Info,
    target: &mut impl KeySink,
    digest: &mut KeyspaceChecksum,
    progress: &mut Progress,
) -> Result<(), ImportError> {
    let reads = OptionalReads::of(source, info)?;
    if info.is_piccolo() && !reads.reads_metadata {
        target.summary().notes.insert(UNREAD_CONTENT_TYPES_NOTE.into());
    }
    let mut recent = RecentKeys::default();
    bulk::scan(source, None, |source, keys| {
        let keys: Vec<_> = keys.iter().copied().filter(|key| recent.insert(key)).collect();
        let mut scan = SourceScan::new(source, reads, target, digest);
        scan.copy_page(&keys)?;
        if info.is_piccolo() && scan.has_deferred_ttls {
            target.summary().notes.insert(DEFERRED_TTL_NOTE.into());
        }
        progress.advance(keys.len(), keys.len() as u64);
        Ok(())
    })
}

/// Copies one pipeline's worth of keys of the selected database. Missing keys count as expired.
pub(crate) fn copy_keys(
    source: &mut RetryingConnection,
    reads: OptionalReads,
    target: &mut impl KeySink,
    keys: &[&[u8]],
) -> Result<Vec<LargeKey>, ImportError> {
    let mut unused_digest = KeyspaceChecksum::new(0);
    let mut scan = SourceScan::new(source, reads, target, &mut unused_digest);
    scan.copy_page(keys).map(|()| scan.large_keys)
}

/// The keys other than strings that are read together.
#[derive(Default)]
struct Batch<'k> {
    collections: Vec<(&'k [u8], Kind, PageCursor)>,
    /// Each with whether it is small enough for DUMP.
    streams: Vec<(&'k [u8], bool)>,
    documents: Vec<&'k [u8]>,
    filters: Vec<&'k [u8]>,
    bytes: usize,
}

impl<'k> Batch<'k> {
    fn add(&mut self, key: &'k [u8], kind: CollectionType, known_size: Option<usize>) {
        let size = known_size.unwrap_or(COLLECTION_BYTES_GUESS);
        match kind {
            CollectionType::Json => self.documents.push(key),
            CollectionType::Bloom => self.filters.push(key),
            CollectionType::Stream => {
                self.streams.push((key, known_size.is_some_and(|it| it <= DUMP_BYTES_MAX)));
            }
            _ => self.collections.push((key, kind.layout(), PageCursor::new(kind.layout(), size))),
        }
        self.bytes += size.min(BATCH_BYTES_TARGET);
    }
}

/// Reads keys that `SCAN` has listed at a source server, and hands them to the target.
struct SourceScan<'a, S> {
    source: &'a mut RetryingConnection,
    target: &'a mut S,
    /// The checksum of the keys that this pass has read, for comparison with a second pass.
    digest: &'a mut KeyspaceChecksum,
    reads: OptionalReads,
    has_deferred_ttls: bool,
    large_keys: Vec<LargeKey>,
}

impl<'a, S: KeySink> SourceScan<'a, S> {
    fn new(
        source: &'a mut RetryingConnection,
        reads: OptionalReads,
        target: &'a mut S,
        digest: &'a mut KeyspaceChecksum,
    ) -> Self {
        Self { source, target, digest, reads, has_deferred_ttls: false, large_keys: Vec::new() }
    }

    /// Copies the keys of one `SCAN` page, and counts those that are too long as skipped. Reads
    /// lengths first: a whole page of long values could exhaust the source's memory and ours.
    fn copy_page(&mut self, keys: &[&[u8]]) -> Result<(), ImportError> {
        let (mut strings, mut others, mut bytes) = (Vec::new(), Vec::new(), 0);
        for (&key, reply) in keys.iter().zip(bulk::call_each(self.source, &[b"STRLEN"], keys)?) {
            match value::integer(&reply).map(|length| length as usize) {
                Some(length) if self.fits_target_size_limits(key, length) => {
                    strings.push(key);
                    bytes += length;
                    self.note_size(key, length);
                }
                Some(_) => self.target.skip_as_too_long(),
                None if is_wrong_type(&reply) => others.push(key),
                None => return Err(self.source.unexpected_reply_error(&reply)),
            }
            if bytes >= BATCH_BYTES_TARGET {
                self.copy_strings(&std::mem::take(&mut strings))?;
                bytes = 0;
            }
        }
        self.copy_strings(&strings)?;
        self.copy_non_strings(&others)
    }

    /// Reads the strings, adds them to the checksum and queues them for the target. Skips a key
    /// that is gone or too long by now, and copies one that has changed its type as that type.
    fn copy_strings(&mut self, keys: &[&[u8]]) -> Result<(), ImportError> {
        let reads = keys.iter().map(|&key| (key, encode_command(&[b"GET", key])));
        let strings = self.read_with_expiry(reads)?;
        let keys_with_metadata = if self.reads.reads_metadata { keys } else { &[] };
        let mut all_metadata = metadata::read(self.source, keys_with_metadata)?.into_iter();
        for (key, timed) in keys.iter().zip(strings) {
            let metadata = all_metadata.next().unwrap_or_default();
            // The key may have changed in any way since its length was read.
            let Some((got, expiry)) = timed.filter(|(got, _)| got != b"$-1\r\n") else {
                self.target.skip(SkipReason::Expired);
                continue;
            };
            match value::bulk(&got) {
                Some(value) if self.fits_target_size_limits(key, value.len()) => {
                    let identity = self.identity(key, expiry);
                    self.digest.add((identity, value, &metadata), expiry);
                    if metadata.is_empty() {
                        self.target.string(key, value, expiry)?;
                    } else {
                        self.target.string_with_metadata(key, value, &metadata, expiry)?;
                    }
                }
                Some(_) => self.target.skip_as_too_long(),
                None if is_wrong_type(&got) => self.copy_non_strings(&[key])?,
                None => return Err(self.source.unexpected_reply_error(&got)),
            }
        }
        Ok(())
    }

    /// Queries each key's type and size, and copies the collections in batches. Counts the other
    /// keys as skipped: those that are gone, too long or of an unsupported type.
    fn copy_non_strings(&mut self, keys: &[&[u8]]) -> Result<(), ImportError> {
        let types = bulk::call_each(self.source, &[b"TYPE"], keys)?;
        let sizes = bulk::call_each(self.source, &[b"MEMORY", b"USAGE"], keys)?;
        let mut batch = Batch::default();
        for ((&key, reply), size) in keys.iter().zip(types).zip(sizes) {
            match (parse_collection_type(&reply), reply.as_slice()) {
                (Some(kind), _) if self.fits_target_size_limits(key, 0) => {
                    let size = value::integer(&size).map(|size| size as usize);
                    batch.add(key, kind, size);
                    self.note_size(key, size.unwrap_or(0));
                }
                (Some(_), _) => self.target.skip_as_too_long(),
                // If it is a string now, it was recreated, and SCAN need not return new keys.
                (_, b"+none\r\n" | b"+string\r\n") => self.target.skip(SkipReason::Expired),
                (_, [b'+', ..]) => self.target.skip(SkipReason::Type(status_or_error_text(&reply))),
                _ => return Err(self.source.unexpected_reply_error(&reply)),
            }
            if batch.bytes >= BATCH_BYTES_TARGET {
                self.copy_batch(&std::mem::take(&mut batch))?;
            }
        }
        self.copy_batch(&batch)
    }

    fn copy_batch(&mut self, batch: &Batch<'_>) -> Result<(), ImportError> {
        self.copy_collections(&batch.collections)?;
        self.copy_streams(&batch.streams)?;
        self.copy_documents(&batch.documents)?;
        self.copy_filters(&batch.filters)
    }

    fn copy_documents(&mut self, keys: &[&[u8]]) -> Result<(), ImportError> {
        let texts = documents::read(self.source, keys, self.target.string_bytes_max())?;
        let reads = keys.iter().map(|&key| (key, encode_command(&[b"EXISTS", key])));
        for ((key, text), timed) in keys.iter().zip(texts).zip(self.read_with_expiry(reads)?) {
            match (text, timed) {
                (Ok(text), Some((_, expiry))) => {
                    self.digest.add((self.identity(key, expiry), hash(text.as_bytes())), expiry);
                    self.target.module(key, &DocumentOrFilter::Document(text), expiry)?;
                }
                (_, None) => self.target.skip(SkipReason::Expired),
                (Err(reason), _) => self.target.skip(reason),
            }
        }
        Ok(())
    }

    /// Batches the bitmaps by the sizes in their headers, since zeros take no memory in Piccolo.
    fn copy_filters(&mut self, keys: &[&[u8]]) -> Result<(), ImportError> {
        let reads = keys.iter().map(|&key| (key, filter_chunk_request(key, 0)));
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for (key, timed) in keys.iter().zip(self.read_with_expiry(reads)?) {
            let Some((reply, expiry)) = timed.filter(|(it, _)| !bulk::is_gone(it)) else {
                self.target.skip(SkipReason::Expired);
                continue;
            };
            let first = parse_filter_chunk(&reply)
                .ok_or_else(|| self.source.unexpected_reply_error(&reply))?;
            match Filter::new(key, expiry, first) {
                Ok(filter) => {
                    bytes += filter.header.bitmap_bytes() as usize;
                    batch.push(filter);
                }
                Err(why) => self.target.skip(SkipReason::Module(why.to_string())),
            }
            if bytes >= BATCH_BYTES_TARGET {
                self.copy_bitmaps(std::mem::take(&mut batch))?;
                bytes = 0;
            }
        }
        self.copy_bitmaps(batch)
    }

    fn copy_bitmaps(&mut self, mut batch: Vec<Filter<'_>>) -> Result<(), ImportError> {
        filters::read_bitmaps(self.source, &mut batch)?;
        for filter in batch {
            let (key, expiry, header) = (filter.key, filter.expiry, filter.header.encode());
            match filter.finish() {
                Ok(filter) => {
                    self.digest.add((self.identity(key, expiry), header, filter.bytes()), expiry);
                    self.target.module(key, &filter, expiry)?;
                }
                Err(reason) => self.target.skip(reason),
            }
        }
        Ok(())
    }

    /// Copies the streams, pipelining the DUMP of those that are marked as small.
    fn copy_streams(&mut self, all: &[(&[u8], bool)]) -> Result<(), ImportError> {
        let reads = all.iter().map(|&(key, is_small)| {
            (key, encode_command(&[if is_small { b"DUMP" } else { b"TYPE" }, key]))
        });
        for (&(key, _), timed) in all.iter().zip(self.read_with_expiry(reads)?) {
            let Some((dumped, expiry)) = timed else {
                self.target.skip(SkipReason::Expired);
                continue;
            };
            let (identity, mut content) = (self.identity(key, expiry), 0_u64);
            let mut stream = self.target.stream(key, expiry)?;
            let skip_reason = stream::read(self.source, key, &dumped, &mut |part| {
                content = content.wrapping_add(stream::checksum(&part));
                stream.add(part)
            })?;
            match skip_reason {
                Some(reason) => stream.skip(reason),
                None => self.digest.add((identity, content), expiry),
            }
            stream.finish()?;
        }
        Ok(())
    }

    /// Copies the collections, pipelining the reads of their first pages: most have only one page.
    fn copy_collections(&mut self, all: &[(&[u8], Kind, PageCursor)]) -> Result<(), ImportError> {
        let reads =
            all.iter().map(|&(key, _, walk)| (key, walk.next_page_command(key, encode_command)));
        let firsts = self.read_with_expiry(reads)?;
        let pages = all.iter().zip(&firsts).map(|(&(key, kind, _), timed)| {
            let page = timed.as_ref().filter(|_| self.reads.reads_field_expiry);
            (key, page.map_or(Vec::new(), |(reply, _)| hash_strings(kind, reply)))
        });
        let field_times = field_expiry::read(self.source, &pages.collect::<Vec<_>>())?;
        for ((&one, timed), times) in all.iter().zip(firsts).zip(field_times) {
            match timed {
                Some((first, expiry)) => self.copy_collection(one, (first, times), expiry)?,
                None => self.target.skip(SkipReason::Expired),
            }
        }
        Ok(())
    }

    /// Copies one collection page by page and adds it to the checksum; `reply` is its first page. A
    /// key that is deleted or changes its type meanwhile is skipped as expired.
    fn copy_collection(
        &mut self,
        (key, kind, mut walk): (&[u8], Kind, PageCursor),
        (mut reply, mut field_times): (Vec<u8>, Option<Vec<i64>>),
        expiry: Option<i64>,
    ) -> Result<(), ImportError> {
        let identity = (self.identity(key, expiry), kind as u8);
        let (mut content, mut position, mut expires) = (0_u64, 0_usize, expiry.is_some());
        let mut collection = self.target.collection(key, kind, expiry);
        while collection.is_not_skipped()
            && !is_wrong_type(&reply)
            && let Some(times) = &field_times
        {
            let (cursor, strings) = parse_collection_page(kind, &reply)
                .ok_or_else(|| self.source.unexpected_reply_error(&reply))?;
            // A key that is deleted during the scan looks like one with no more elements.
            if strings.is_empty()
                && parse_collection_type(&self.source.call(&[b"TYPE", key])?) != Some(kind.into())
            {
                break;
            }
            for (index, element) in strings.chunks(kind.width()).enumerate() {
                match times.get(index).copied() {
                    None | Some(TTL_NONE) => {
                        collection.add(element, None)?;
                        // Only a list has the same order in every pass.
                        position += usize::from(kind == Kind::List);
                        content = content.wrapping_add(hash((position, element)));
                    }
                    Some(TTL_KEY_MISSING) => {}
                    Some(at) => {
                        self.has_deferred_ttls |= is_deferred(at);
                        expires = true;
                        collection.add(element, Some(at))?;
                        // Summed like a key of its own, since it may expire between two passes.
                        self.digest
                            .add((identity, element, at), Some(at.min(expiry.unwrap_or(at))));
                    }
                }
            }
            let Some(next) = walk.advance(cursor, &strings) else {
                if collection.is_not_skipped() && content != 0 {
                    self.digest.add((identity, content), expiry);
                    if let Some(large) = self.large_keys.iter_mut().rfind(|it| it.name == key) {
                        large.persistent_kind = (!expires).then_some(kind);
                    }
                }
                return collection.finish();
            };
            (walk, reply) = (next, next.next_page_command(key, |words| self.source.call(words))?);
            if self.reads.reads_field_expiry {
                let page = [(key, hash_strings(kind, &reply))];
                field_times = field_expiry::read(self.source, &page)?.pop().flatten();
            }
        }
        collection.skip(SkipReason::Expired);
        collection.finish()
    }

    /// Pipelines each read with a query of its key's expiry, which it returns in Unix milliseconds.
    fn read_with_expiry<'k>(
        &mut self,
        reads: impl Iterator<Item = (&'k [u8], Request)>,
    ) -> Result<Vec<ReplyWithExpiry>, ImportError> {
        let (time, since): (&[u8], _) =
            if self.reads.has_pexpiretime { (b"PEXPIRETIME", 0) } else { (b"PTTL", unix_millis()) };
        let requests: Vec<_> =
            reads.flat_map(|(key, read)| [read, encode_command(&[time, key])]).collect();
        let mut replies = self.source.call_all(&requests)?;
        let timed = replies.as_chunks_mut().0.iter_mut().map(|[got, time]| {
            let millis =
                value::integer(time).ok_or_else(|| self.source.unexpected_reply_error(time))?;
            let expiry = (millis != TTL_NONE).then(|| millis.saturating_add(since));
            self.has_deferred_ttls |= expiry.is_some_and(is_deferred);
            Ok((millis != TTL_KEY_MISSING).then(|| (std::mem::take(got), expiry)))
        });
        timed.collect()
    }

    /// Hashes a key's database, name and expiry. An expiry from `PTTL` differs in each pass, so
    /// then only its presence counts.
    fn identity(&self, key: &[u8], expiry: Option<i64>) -> u64 {
        hash((
            self.source.database(),
            key,
            expiry.map(|at| self.reads.has_pexpiretime.then_some(at)),
        ))
    }

    fn note_size(&mut self, key: &[u8], bytes: usize) {
        if bytes >= LARGE_KEY_BYTES_MIN {
            self.large_keys.push(LargeKey { name: key.into(), bytes, persistent_kind: None });
        }
    }

    fn fits_target_size_limits(&self, key: &[u8], value_bytes: usize) -> bool {
        key.len() <= KEY_BYTES_MAX && key.len().max(value_bytes) <= self.target.string_bytes_max()
    }
}

/// The collection type in a reply to `TYPE`.
fn parse_collection_type(reply: &[u8]) -> Option<CollectionType> {
    CollectionType::named(reply.strip_prefix(b"+")?.trim_ascii_end())
}

/// The fields and values in a page of a hash; nothing for another type, or for an error.
fn hash_strings(kind: Kind, reply: &[u8]) -> Vec<&[u8]> {
    (kind == Kind::Hash).then(|| parse_scan_reply(reply)).flatten().unwrap_or_default().1
}
