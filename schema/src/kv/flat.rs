//! Flat frames for runs of gets and of their replies: one fixed-size row per message, and the bytes
//! of all messages in one blob. Pointers are what is expensive in Cap'n Proto, and a row has none.

use super::write::new_message_builder;
use super::{Answer, Entry, GetKind, Reply, Value};
use crate::database::Database;
use crate::framing;
use crate::kv_capnp as wire;
use crate::limits::INLINE_BYTES_MAX;

/// After this many consecutive reads, further reads use flat frames, with a compact row for each.
/// Each switch between the two encodings takes another frame, which costs as much as several flat
/// reads save.
pub(super) const READS_BEFORE_FLAT_ENCODING: usize = 16;

/// The size at which a flat frame is full. It stays in the CPU cache from one copy to the next.
const FLAT_FRAME_BYTES_TARGET: usize = 32 << 10;

/// The buffered rows of the next flat frame.
#[derive(Debug)]
pub(super) struct FlatFrameBuffer<R> {
    /// The other side reads flat frames.
    pub(super) peer_accepts_flat_frames: bool,
    /// The number of consecutive reads, saturating at [`READS_BEFORE_FLAT_ENCODING`].
    consecutive_reads: usize,
    rows: Vec<R>,
    /// The bytes of all rows, concatenated: the keys of gets, or the metadata and values of
    /// replies.
    payloads: Vec<u8>,
}

/// The fixed-size part of one get in a flat frame.
#[derive(Debug)]
pub(super) struct GetRow {
    id: u64,
    /// The offset in the payloads at which this row's key ends.
    key_end: u32,
    database: Database,
    kind: GetKind,
}

/// The fixed-size part of the reply to one get in a flat frame.
#[derive(Debug, Default)]
pub(super) struct EntryRow {
    id: u64,
    version: u64,
    expires_at_ms: u64,
    /// The offset in the payloads at which this row's metadata and value end.
    payloads_end: u32,
    /// The length of the metadata; the rest of the row's payload is the value.
    meta_bytes: u8,
    /// The key does not exist: the row stands for `Answer::Absent`.
    is_absent: bool,
}

impl<R> Default for FlatFrameBuffer<R> {
    fn default() -> Self {
        Self {
            peer_accepts_flat_frames: false,
            consecutive_reads: 0,
            rows: Vec::new(),
            payloads: Vec::new(),
        }
    }
}

impl<R> FlatFrameBuffer<R> {
    /// Counts the next message, and returns whether to encode it flat: only a read that follows a
    /// long enough run of reads, and only if the peer accepts flat frames.
    pub(super) fn should_use_flat_frame(&mut self, is_read: bool) -> bool {
        let is_long = self.consecutive_reads == READS_BEFORE_FLAT_ENCODING;
        self.consecutive_reads =
            if is_read { READS_BEFORE_FLAT_ENCODING.min(self.consecutive_reads + 1) } else { 0 };
        is_read && is_long && self.peer_accepts_flat_frames
    }

    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes() >= FLAT_FRAME_BYTES_TARGET
    }

    /// The size of the buffered rows and their payloads together.
    fn bytes(&self) -> usize {
        self.payloads.len() + size_of_val(&*self.rows)
    }

    /// Appends the frame that `put` builds from the buffered rows, and clears the rows. Does
    /// nothing if there are none.
    fn flush_rows_as_frame(
        &mut self,
        buffer: &mut Vec<u8>,
        put: impl Fn(&Self, wire::frame::Builder<'_>),
    ) {
        if self.is_empty() {
            return;
        }
        let mut message = new_message_builder(self.bytes());
        put(self, message.init_root());
        framing::append(&message, buffer);
        self.rows.clear();
        self.payloads.clear();
    }
}

impl FlatFrameBuffer<GetRow> {
    #[inline]
    pub(super) fn push(&mut self, id: u64, database: Database, key: &[u8], kind: GetKind) {
        self.payloads.extend_from_slice(key);
        self.rows.push(GetRow { id, key_end: self.payloads.len() as u32, database, kind });
    }

    /// Appends the buffered gets as one flat frame and clears them. Does nothing if there are none.
    pub(super) fn write(&mut self, buffer: &mut Vec<u8>) {
        self.flush_rows_as_frame(buffer, |run, frame| {
            let mut gets = frame.init_gets();
            gets.set_keys(&run.payloads);
            let mut list = gets.init_rows(run.len() as u32);
            for (at, row) in (0..).zip(&run.rows) {
                let mut to = list.reborrow().get(at);
                to.set_id(row.id);
                to.set_key_end(row.key_end);
                to.set_database(row.database.number());
                match row.kind {
                    GetKind::Whole => to.set_whole(()),
                    GetKind::Head => to.set_head(()),
                    GetKind::UpTo(bytes) => to.set_up_to(bytes),
                }
            }
        });
    }
}

impl FlatFrameBuffer<EntryRow> {
    /// Adds a reply whose answer [`fits_flat_row`].
    #[inline]
    pub(super) fn push(&mut self, reply: &Reply<'_>) {
        let mut row = EntryRow { id: reply.id, ..EntryRow::default() };
        if let Answer::Entry(entry @ Entry { value: Some(Value::Here(value)), .. }) = &reply.answer
        {
            (row.version, row.expires_at_ms) = (entry.version, entry.expires_at_ms);
            row.meta_bytes = entry.meta.len() as u8;
            self.payloads.extend_from_slice(entry.meta);
            self.payloads.extend_from_slice(value);
        } else {
            row.is_absent = true;
        }
        row.payloads_end = self.payloads.len() as u32;
        self.rows.push(row);
    }

    /// Appends the buffered replies as one flat frame and clears them. Does nothing without any.
    pub(super) fn write(&mut self, buffer: &mut Vec<u8>) {
        self.flush_rows_as_frame(buffer, |run, frame| {
            let mut entries = frame.init_entries();
            entries.set_texts(&run.payloads);
            let mut list = entries.init_rows(run.len() as u32);
            for (at, row) in (0..).zip(&run.rows) {
                let mut to = list.reborrow().get(at);
                to.set_id(row.id);
                to.set_version(row.version);
                to.set_expires_at_ms(row.expires_at_ms);
                to.set_texts_end(row.payloads_end);
                to.set_meta_bytes(row.meta_bytes);
                to.set_absent(row.is_absent);
            }
        });
    }
}

/// Whether a flat row can encode this answer: `Absent`, or an entry with an inline value.
#[inline]
pub(super) fn fits_flat_row(answer: &Answer<'_>) -> bool {
    match answer {
        Answer::Entry(Entry { value: Some(Value::Here(value)), meta, .. }) => {
            value.len() <= INLINE_BYTES_MAX && u8::try_from(meta.len()).is_ok()
        }
        other => matches!(other, Answer::Absent),
    }
}
