//! Memory that slots keep between uses.

use piccolo_ring::group::Effect;
use piccolo_schema::arena::Arena;

use crate::keyspace::Changes;
use crate::resp::{Piece, Span};

/// Bytes of memory for replies that stay allocated between commands: most replies fit.
pub(super) const SCRATCH_BYTES_KEPT: usize = 64 << 10;

/// Spans that stay allocated between commands.
const SPANS_KEPT: usize = 1024;

/// Lists that are empty between uses, and kept for their memory.
#[derive(Debug, Default)]
pub(super) struct Scratch {
    /// The reply to what is being executed.
    pub(super) reply: Vec<u8>,
    /// The value in that reply, if it is long.
    pub(super) pieces: Vec<Piece>,
    /// Of the arguments of one command.
    pub(super) spans: Vec<Span>,
    /// What it changes.
    pub(super) changes: Changes,
    /// Records for those who follow.
    pub(super) told: Arena,
    /// What a group wants done.
    pub(super) effects: Vec<Effect>,
    /// Where work that is about to come will look, and for which hash.
    pub(super) expected: Vec<(usize, u64)>,
}

impl Scratch {
    /// Takes the memory for a reply back, emptied.
    pub(super) fn keep_reply(&mut self, mut reply: Vec<u8>) {
        reply.clear();
        reply.shrink_to(SCRATCH_BYTES_KEPT);
        self.reply = reply;
    }

    /// Takes the memory for arguments back, emptied.
    pub(super) fn keep_spans(&mut self, mut spans: Vec<Span>) {
        spans.clear();
        spans.shrink_to(SPANS_KEPT);
        self.spans = spans;
    }
}
