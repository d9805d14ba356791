//! Reads a stream from a running server: with DUMP if it is small, and otherwise page by page, so
//! that the server's other clients hardly wait.

use piccolo_rdb::payload::{self, Limits, Value};
use piccolo_rdb::stream::{Group, Part, Pending};
use piccolo_resp::client::ServerError;
use piccolo_resp::value;

use super::stream_replies::{self, Overview, PendingRow, format_id};
use crate::import::keys::BATCH_BYTES_TARGET;
use crate::import::keys::summary::SkipReason;
use crate::transfer::digest::hash;
use crate::transfer::error::ImportError;
use crate::transfer::remote::bulk::is_gone;
use crate::transfer::remote::connection::RetryingConnection;
use crate::transfer::remote::socket::status_or_error_text;

/// The memory usage up to which a stream is read with DUMP.
pub(crate) const DUMP_BYTES_MAX: usize = 4 << 20;
/// The same for a stream that only DUMP shows completely. Its reply must fit a connection's limit.
const NEEDED_DUMP_BYTES_MAX: usize = 100 << 20;
const PAGE_ITEMS_MAX: usize = 1000;

/// Receives the parts of a stream in order.
pub(crate) type Visit<'a> = &'a mut dyn FnMut(Part) -> Result<(), ImportError>;

/// Passes the stream at `key` to `visit`. `dumped` is the reply to its DUMP; with anything but a
/// payload, the stream is read from `source`. Returns a reason if the stream must be skipped.
pub(crate) fn read(
    source: &mut RetryingConnection,
    key: &[u8],
    dumped: &[u8],
    visit: Visit<'_>,
) -> Result<Option<SkipReason>, ImportError> {
    match (StreamSource { source, key, visit }).read(dumped) {
        Ok(()) => Ok(None),
        Err(Stop::Skip(reason)) => Ok(Some(reason)),
        Err(Stop::Fail(error)) => Err(error),
    }
}

/// Completes the pending lists of a group from `XINFO STREAM FULL`, unless the stream is gone.
pub(crate) fn read_pending(
    source: &mut RetryingConnection,
    key: &[u8],
    group: &mut Group,
) -> Result<(), ImportError> {
    match (StreamSource { source, key, visit: &mut |_| Ok(()) }).read_pending(group, false) {
        Err(Stop::Fail(error)) => Err(error),
        Ok(()) | Err(Stop::Skip(_)) => Ok(()),
    }
}

/// A checksum whose sum over all parts does not depend on how the stream was read. It omits what
/// changes without a write: the times of consumers, and idempotent ids.
pub(crate) fn checksum(part: &Part) -> u64 {
    fn sum(hashes: impl Iterator<Item = u64>) -> u64 {
        hashes.fold(0, u64::wrapping_add)
    }
    let of_pending = |all: &[Pending]| sum(all.iter().map(hash));
    let of_group = |it: &Group| {
        let consumers =
            sum(it.consumers.iter().map(|it| hash((&it.name, of_pending(&it.pending)))));
        hash((&it.name, it.last_delivered, it.entries_read, consumers, of_pending(&it.released)))
    };
    match part {
        Part::Entries(entries) => sum(entries.iter().map(hash)),
        Part::TooLong => 0,
        Part::State(it) => {
            let groups = sum(it.groups.iter().map(of_group));
            hash((it.last_id, it.max_deleted_id, it.entries_added, it.idempotence, groups))
        }
    }
}

/// Why a stream is not read to its end.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
enum Stop {
    Skip(SkipReason),
    Fail(#[from] ImportError),
}

struct StreamSource<'a, 'v> {
    source: &'a mut RetryingConnection,
    key: &'a [u8],
    visit: Visit<'v>,
}

impl StreamSource<'_, '_> {
    fn read(&mut self, dumped: &[u8]) -> Result<(), Stop> {
        if self.read_payload(dumped)? {
            return Ok(());
        }
        let reply = self.source.call(&[b"XINFO", b"STREAM", self.key, b"FULL", b"COUNT", b"1"])?;
        match stream_replies::overview(&reply) {
            Some(overview) if overview.has_idempotent_ids => {
                self.read_needed_dump("only DUMP shows idempotent ids")
            }
            Some(overview) => self.read_pages(overview),
            None if is_gone(&reply) => Err(Stop::Skip(SkipReason::Expired)),
            None => self.read_needed_dump("the source does not answer XINFO STREAM FULL"),
        }
    }

    /// Returns false if `reply` is no payload of a stream in a known format.
    fn read_payload(&mut self, reply: &[u8]) -> Result<bool, Stop> {
        let limits = Limits { string_bytes_max: usize::MAX, total_bytes_max: usize::MAX };
        let decoded = value::bulk(reply).map(|it| payload::decode(it, limits));
        let Some(Ok(Value::Stream(mut reader))) = decoded else { return Ok(false) };
        let unreadable = |error| skip(format!("the source's DUMP cannot be read: {error}"));
        while let Some(part) = reader.part().map_err(unreadable)? {
            (self.visit)(part)?;
        }
        Ok(true)
    }

    fn read_needed_dump(&mut self, why: &str) -> Result<(), Stop> {
        let size = self.source.call(&[b"MEMORY", b"USAGE", self.key, b"SAMPLES", b"0"])?;
        if value::integer(&size).is_none_or(|it| it as usize <= NEEDED_DUMP_BYTES_MAX) {
            let reply = self.source.call(&[b"DUMP", self.key])?;
            if self.read_payload(&reply)? {
                return Ok(());
            }
        }
        Err(skip(format!("{why}, and the key cannot be dumped: import an RDB file")))
    }

    fn read_pages(
        &mut self,
        Overview { mut state, has_released, .. }: Overview,
    ) -> Result<(), Stop> {
        for group in &mut state.groups {
            self.read_pending(group, has_released)?;
        }
        self.read_entries(state.last_id)?;
        // A key that is deleted meanwhile looks like one with no more entries.
        if self.source.call(&[b"TYPE", self.key])? != b"+stream\r\n" {
            return Err(Stop::Skip(SkipReason::Expired));
        }
        Ok((self.visit)(Part::State(state))?)
    }

    /// The page size starts at one entry, and adapts to the size of the entries.
    fn read_entries(&mut self, last_id: u128) -> Result<(), Stop> {
        let (mut next, mut count) = (Some(0), 1_usize);
        while let Some(first_id) = next {
            let ([start, end], limit) = ([first_id, last_id].map(format_id), count.to_string());
            let reply =
                self.call(&[b"XRANGE", self.key, &start, &end, b"COUNT", limit.as_bytes()])?;
            let entries = stream_replies::entries(&reply)
                .ok_or_else(|| self.source.unexpected_reply_error(&reply))?;
            next = entries.last().filter(|it| it.id < last_id).map(|it| it.id + 1);
            count =
                (count * BATCH_BYTES_TARGET / reply.len()).clamp(1, PAGE_ITEMS_MAX.min(4 * count));
            (self.visit)(Part::Entries(entries))?;
        }
        Ok(())
    }

    /// Completes the pending lists, of which XINFO has shown each consumer's first entry.
    fn read_pending(&mut self, group: &mut Group, has_released: bool) -> Result<(), Stop> {
        for consumer in &mut group.consumers {
            while let Some(known) = consumer.pending.pop() {
                let rows = self.pending_page(&group.name, known.id, Some(&consumer.name))?;
                consumer.pending.extend(stream_replies::with_delivery_times(&rows, known));
                if rows.len() < PAGE_ITEMS_MAX {
                    break;
                }
            }
        }
        let mut next = has_released.then_some(0);
        while let Some(first_id) = next {
            let rows = self.pending_page(&group.name, first_id, None)?;
            group.released.extend(rows.iter().filter_map(PendingRow::as_released));
            next = rows.last().and_then(|it| it.id.checked_add(1));
        }
        // An entry that is claimed meanwhile can be listed twice, which no server would restore.
        let mut seen = std::collections::BTreeSet::new();
        let owned = group.consumers.iter_mut().map(|it| &mut it.pending);
        owned.chain([&mut group.released]).for_each(|all| all.retain(|it| seen.insert(it.id)));
        Ok(())
    }

    fn pending_page(
        &mut self,
        group: &[u8],
        first_id: u128,
        consumer: Option<&[u8]>,
    ) -> Result<Vec<PendingRow>, Stop> {
        let (start, count) = (format_id(first_id), PAGE_ITEMS_MAX.to_string());
        let words = [b"XPENDING", self.key, group, &start, b"+", count.as_bytes()];
        let reply = self.call(&[&words, consumer.as_slice()].concat())?;
        let rows = stream_replies::pending_rows(&reply);
        Ok(rows.ok_or_else(|| self.source.unexpected_reply_error(&reply))?)
    }

    /// An error reply skips the stream, except that a destroyed group has no pending entries.
    fn call(&mut self, words: &[&[u8]]) -> Result<Vec<u8>, Stop> {
        let reply = self.source.call(words)?;
        match ServerError::of_reply(&reply) {
            None => Ok(reply),
            Some(ServerError::NoGroup) => Ok(b"*0\r\n".into()),
            Some(_) if is_gone(&reply) => Err(Stop::Skip(SkipReason::Expired)),
            Some(_) => Err(skip(format!("the source refused: {}", status_or_error_text(&reply)))),
        }
    }
}

fn skip(why: String) -> Stop {
    Stop::Skip(SkipReason::Stream(why))
}
