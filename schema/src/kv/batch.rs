//! Batching of native requests and replies: the messages of one turn share a frame.

use std::ops::Range;

use super::flat::{self, EntryRow, FlatFrameBuffer, GetRow};
use super::write::{
    MESSAGE_OVERHEAD_BYTES, new_message_builder, put_reply, put_request, reply_bytes,
    request_bytes, write_reply, write_request_in,
};
use super::{Answer, Condition, Entry, Expiry, GetKind, Op, Reply, Request, Set, Value};
use crate::database::Database;
use crate::framing;
use crate::kv_capnp as wire;
use crate::limits::{FRAME_BYTES_TARGET, FRAME_ITEMS_MAX, INLINE_BYTES_MAX};

/// The requests of one turn, buffered until they are written as a frame.
#[derive(Debug, Default)]
pub struct RequestBatch {
    payloads: Payloads,
    non_flat_requests: Vec<BufferedRequest>,
    /// The consecutive gets after `non_flat_requests`, which get a compact (flat) frame.
    flat_run: FlatFrameBuffer<GetRow>,
    /// The selected database, which each request gets when it is added.
    database: Database,
}

/// The replies of one turn, buffered until they are written as a frame.
#[derive(Debug, Default)]
pub struct ReplyBatch {
    payloads: Payloads,
    non_flat_replies: Vec<BufferedReply>,
    /// The consecutive replies to gets after `non_flat_replies`, which get a compact (flat) frame.
    flat_run: FlatFrameBuffer<EntryRow>,
}

impl RequestBatch {
    /// Enables flat frames for runs of gets. The reader must have advertised
    /// [`FLAT_READS`](crate::features::FLAT_READS).
    pub fn allow_flat(&mut self) {
        self.flat_run.peer_accepts_flat_frames = true;
    }

    /// Selects the database of the requests that are added from now on.
    pub fn select(&mut self, database: Database) {
        self.database = database;
    }

    /// Whether there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.non_flat_requests.is_empty() && self.flat_run.is_empty()
    }

    /// The number of buffered requests.
    pub fn len(&self) -> usize {
        self.non_flat_requests.len() + self.flat_run.len()
    }

    /// Adds a request and copies its bytes. A long request is written to `buffer` at once, after
    /// everything buffered. A full frame is written at once too.
    #[expect(clippy::inline_always, reason = "most of it is optimized out for a get")]
    #[inline(always)]
    pub fn push(&mut self, request: &Request<'_>, buffer: &mut Vec<u8>) {
        let is_flat = self.flat_run.should_use_flat_frame(matches!(request.op, Op::Get(_)));
        let (true, Op::Get(kind)) = (is_flat, &request.op) else {
            return self.push_non_flat(request, buffer);
        };
        if self.flat_run.is_full() {
            self.write(buffer);
        }
        self.flat_run.push(request.id, self.database, request.key, *kind);
    }

    /// Buffers the request for an ordinary frame, after writing the batch if it has a flat run or
    /// no room. A scan or a long value is not buffered: it is written at once, after the batch.
    #[inline(never)]
    fn push_non_flat(&mut self, request: &Request<'_>, buffer: &mut Vec<u8>) {
        let bytes = request_bytes(request);
        if !self.flat_run.is_empty()
            || self.payloads.would_overflow_frame(bytes, self.non_flat_requests.len())
        {
            self.write(buffer);
        }
        let op = match request.op {
            Op::Set(Set { value: Value::Here(value), condition, expiry, meta })
                if value.len() <= INLINE_BYTES_MAX =>
            {
                let (value, meta) = (self.payloads.push(value), self.payloads.push(meta));
                BufferedOp::Set { value, condition, expiry, meta }
            }
            Op::Append(value) if value.len() <= INLINE_BYTES_MAX => {
                BufferedOp::Append(self.payloads.push(value))
            }
            Op::Get(kind) => BufferedOp::Get(kind),
            Op::Delete(condition) => BufferedOp::Delete(condition),
            Op::Increment(by) => BufferedOp::Increment(by),
            Op::Expire { expiry, condition } => BufferedOp::Expire { expiry, condition },
            Op::Topology => BufferedOp::Topology,
            Op::Set(_) | Op::Append(_) | Op::Scan(_) => {
                self.write(buffer);
                return write_request_in(self.database, request, buffer);
            }
        };
        let key = self.payloads.push(request.key);
        self.non_flat_requests.push(BufferedRequest {
            id: request.id,
            database: self.database,
            key,
            op,
        });
    }

    /// Appends the batch to `buffer` and clears it: one frame, plus one for a flat run. An empty
    /// batch writes nothing.
    pub fn write(&mut self, buffer: &mut Vec<u8>) {
        self.write_non_flat_frame(buffer);
        self.flat_run.write(buffer);
    }

    /// Appends the non-flat requests as one frame and clears them. Does nothing if there are none.
    fn write_non_flat_frame(&mut self, buffer: &mut Vec<u8>) {
        if self.non_flat_requests.is_empty() {
            return;
        }
        let mut message = new_message_builder(
            self.payloads.bytes.len() + MESSAGE_OVERHEAD_BYTES * self.non_flat_requests.len(),
        );
        let frame = message.init_root::<wire::frame::Builder<'_>>();
        let mut list = frame.init_requests(self.non_flat_requests.len() as u32);
        for (i, head) in self.non_flat_requests.iter().enumerate() {
            put_request(
                list.reborrow().get(i as u32),
                head.database,
                &head.to_request(&self.payloads),
                0,
            );
        }
        framing::append(&message, buffer);
        self.non_flat_requests.clear();
        self.payloads.clear();
    }
}

impl ReplyBatch {
    /// Enables flat frames for runs of entries. The reader must have advertised
    /// [`FLAT_READS`](crate::features::FLAT_READS).
    pub fn allow_flat(&mut self) {
        self.flat_run.peer_accepts_flat_frames = true;
    }

    /// Whether there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.non_flat_replies.is_empty() && self.flat_run.is_empty()
    }

    /// The number of buffered replies.
    pub fn len(&self) -> usize {
        self.non_flat_replies.len() + self.flat_run.len()
    }

    /// Adds a reply and copies its bytes. A long reply is written to `buffer` at once, after
    /// everything buffered. A full frame is written at once too.
    #[expect(clippy::inline_always, reason = "most of it is optimized out for an entry")]
    #[inline(always)]
    pub fn push(&mut self, reply: &Reply<'_>, buffer: &mut Vec<u8>) {
        if !self.flat_run.should_use_flat_frame(flat::fits_flat_row(&reply.answer)) {
            return self.push_non_flat(reply, buffer);
        }
        if self.flat_run.is_full() {
            self.write(buffer);
        }
        self.flat_run.push(reply);
    }

    /// Buffers the reply for an ordinary frame, after writing the batch if it has a flat run or no
    /// room. A long entry, page, topology or error is written at once, after the batch.
    #[inline(never)]
    fn push_non_flat(&mut self, reply: &Reply<'_>, buffer: &mut Vec<u8>) {
        let bytes = reply_bytes(reply);
        if !self.flat_run.is_empty()
            || self.payloads.would_overflow_frame(bytes, self.non_flat_replies.len())
        {
            self.write(buffer);
        }
        let answer = match &reply.answer {
            Answer::Entry(entry) if entry.value.is_none_or(is_inline) => {
                let value = entry.value.map(|value| match value {
                    Value::Here(value) => self.payloads.push(value),
                    Value::Behind(_) => 0..0,
                });
                let meta = self.payloads.push(entry.meta);
                let entry = Entry { meta: &[], value: None, ..*entry };
                BufferedAnswer::Entry { entry, meta, value }
            }
            Answer::Absent => BufferedAnswer::Absent,
            Answer::Written { version, created } => BufferedAnswer::Written(*version, *created),
            Answer::Number { value, version } => BufferedAnswer::Number(*value, *version),
            Answer::Unmet(version) => BufferedAnswer::Unmet(*version),
            Answer::Entry(_)
            | Answer::Page { .. }
            | Answer::Topology(_)
            | Answer::Refused(_)
            | Answer::Unknown(_) => {
                self.write(buffer);
                return write_reply(reply, buffer);
            }
        };
        self.non_flat_replies.push(BufferedReply { id: reply.id, answer });
    }

    /// Appends the batch to `buffer` and clears it: one frame, plus one for a flat run. An empty
    /// batch writes nothing.
    pub fn write(&mut self, buffer: &mut Vec<u8>) {
        self.write_non_flat_frame(buffer);
        self.flat_run.write(buffer);
    }

    /// Appends the non-flat replies as one frame and clears them. Does nothing if there are none.
    fn write_non_flat_frame(&mut self, buffer: &mut Vec<u8>) {
        if self.non_flat_replies.is_empty() {
            return;
        }
        let mut message = new_message_builder(
            self.payloads.bytes.len() + MESSAGE_OVERHEAD_BYTES * self.non_flat_replies.len(),
        );
        let frame = message.init_root::<wire::frame::Builder<'_>>();
        let mut list = frame.init_replies(self.non_flat_replies.len() as u32);
        for (i, head) in self.non_flat_replies.iter().enumerate() {
            put_reply(list.reborrow().get(i as u32), &head.to_reply(&self.payloads), 0);
        }
        framing::append(&message, buffer);
        self.non_flat_replies.clear();
        self.payloads.clear();
    }
}

/// The keys, values and metadata of a batch, concatenated.
#[derive(Debug, Default)]
struct Payloads {
    bytes: Vec<u8>,
}

impl Payloads {
    /// Appends the bytes, and returns their range in the concatenation.
    fn push(&mut self, payload: &[u8]) -> Range<usize> {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(payload);
        start..self.bytes.len()
    }

    fn get(&self, at: &Range<usize>) -> &[u8] {
        &self.bytes[at.clone()]
    }

    /// Whether a frame with `items` messages has no room for another message of `bytes` bytes.
    fn would_overflow_frame(&self, bytes: usize, items: usize) -> bool {
        self.bytes.len() + MESSAGE_OVERHEAD_BYTES * items + bytes > FRAME_BYTES_TARGET
            || items >= FRAME_ITEMS_MAX
    }

    fn clear(&mut self) {
        self.bytes.clear();
    }
}

/// A request that waits for the next frame. Its bytes are ranges of the batch's payloads.
#[derive(Debug)]
struct BufferedRequest {
    id: u64,
    database: Database,
    key: Range<usize>,
    op: BufferedOp,
}

/// An `Op` whose byte strings are replaced by ranges of the batch's payloads.
#[derive(Debug)]
enum BufferedOp {
    Get(GetKind),
    Set { value: Range<usize>, condition: Condition, expiry: Expiry, meta: Range<usize> },
    Delete(Condition),
    Increment(i64),
    Append(Range<usize>),
    Expire { expiry: Expiry, condition: Condition },
    Topology,
}

impl BufferedRequest {
    fn to_request<'a>(&self, payloads: &'a Payloads) -> Request<'a> {
        let op = match &self.op {
            BufferedOp::Get(kind) => Op::Get(*kind),
            BufferedOp::Set { value, condition, expiry, meta } => Op::Set(Set {
                value: Value::Here(payloads.get(value)),
                condition: *condition,
                expiry: *expiry,
                meta: payloads.get(meta),
            }),
            BufferedOp::Delete(condition) => Op::Delete(*condition),
            BufferedOp::Increment(by) => Op::Increment(*by),
            BufferedOp::Append(value) => Op::Append(payloads.get(value)),
            BufferedOp::Expire { expiry, condition } => {
                Op::Expire { expiry: *expiry, condition: *condition }
            }
            BufferedOp::Topology => Op::Topology,
        };
        Request { id: self.id, key: payloads.get(&self.key), op }
    }
}

/// A reply that waits for the next frame, with the id of its request.
#[derive(Debug)]
struct BufferedReply {
    id: u64,
    answer: BufferedAnswer,
}

/// An `Answer` whose byte strings are replaced by ranges of the batch's payloads.
#[derive(Debug)]
enum BufferedAnswer {
    /// The entry without its metadata and value, which are given as ranges.
    Entry {
        entry: Entry<'static>,
        meta: Range<usize>,
        value: Option<Range<usize>>,
    },
    Absent,
    /// The write succeeded. Holds the version, and whether it created the key.
    Written(u64, bool),
    /// The number after an increment or the length after an append, and the new version.
    Number(i64, u64),
    /// The precondition failed. Holds the current version.
    Unmet(u64),
}

impl BufferedReply {
    fn to_reply<'a>(&self, payloads: &'a Payloads) -> Reply<'a> {
        let answer = match &self.answer {
            BufferedAnswer::Entry { entry, meta, value } => Answer::Entry(Entry {
                meta: payloads.get(meta),
                value: value.as_ref().map(|value| Value::Here(payloads.get(value))),
                ..*entry
            }),
            BufferedAnswer::Absent => Answer::Absent,
            BufferedAnswer::Written(version, created) => {
                Answer::Written { version: *version, created: *created }
            }
            BufferedAnswer::Number(value, version) => {
                Answer::Number { value: *value, version: *version }
            }
            BufferedAnswer::Unmet(version) => Answer::Unmet(*version),
        };
        Reply { id: self.id, answer }
    }
}

/// Whether the value is in memory, and short enough to go inside a frame.
fn is_inline(value: Value<'_>) -> bool {
    matches!(value, Value::Here(bytes) if bytes.len() <= INLINE_BYTES_MAX)
}
