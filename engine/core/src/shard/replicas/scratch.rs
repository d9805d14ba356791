//! Reusable buffers for executing commands.

use piccolo_resp::{Span, ValueChunk};
use piccolo_ring::group::Effect;
use piccolo_schema::arena::Arena;
use piccolo_store::keyspace::Changes;

/// Capacity of the reply buffer that is kept between commands. Most replies fit.
pub(crate) const RETAINED_REPLY_BYTES_MAX: usize = 64 << 10;

/// Capacity for argument spans that is kept between commands.
const RETAINED_SPANS_MAX: usize = 1024;

/// Buffers that are empty between uses, and kept to avoid allocations.
#[derive(Debug, Default)]
pub(crate) struct Scratch {
    /// The reply to the current request.
    pub(crate) reply: Vec<u8>,
    /// The value in that reply, if it is long.
    pub(crate) long_reply_value_chunks: Vec<ValueChunk>,
    /// The argument spans of one command.
    pub(crate) argument_spans: Vec<Span>,
    /// The changes that the request makes.
    pub(crate) changes: Changes,
    /// The arena for records that are sent to followers.
    pub(super) replicated_records: Arena,
    /// The effects that a replica emits.
    pub(super) effects: Vec<Effect>,
    /// The slot index and key hash of each upcoming request, for prefetching.
    pub(super) to_prefetch: Vec<(usize, u64)>,
    /// Those of `to_prefetch` that name a collection.
    pub(super) collections_to_prefetch: Vec<(usize, u64)>,
    /// The slot index of each upcoming write or replication message, for prefetching.
    pub(super) replicas_to_prefetch: Vec<usize>,
}

impl Scratch {
    /// Takes the reply buffer back, and clears it.
    pub(crate) fn recycle_reply(&mut self, mut reply: Vec<u8>) {
        reply.clear();
        reply.shrink_to(RETAINED_REPLY_BYTES_MAX);
        self.reply = reply;
    }

    /// Takes the span buffer back, and clears it.
    pub(crate) fn recycle_spans(&mut self, mut spans: Vec<Span>) {
        spans.clear();
        spans.shrink_to(RETAINED_SPANS_MAX);
        self.argument_spans = spans;
    }
}
