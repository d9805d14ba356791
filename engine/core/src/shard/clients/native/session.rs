//! The session state that only native clients have.

use std::collections::VecDeque;

use piccolo_command as command;
use piccolo_command::number::{CommandNumber, OTHER};
use piccolo_schema::kv::{Extent, ReplyBatch};

use crate::shard::protocol::native::AnswerKind;

/// The native protocol's part of a session.
#[derive(Debug, Default)]
pub(crate) struct NativeSession {
    /// The connection has been reclassified from RESP to native in the shard's counters.
    pub(super) is_counted_in_metrics: bool,
    /// The fixed bytes that open a native connection have been read.
    pub(super) has_preface: bool,
    /// The client's hello was accepted, so it is authenticated and may send requests.
    pub(crate) has_hello: bool,
    /// The client sends polls instead of requests.
    pub(super) is_watcher: bool,
    /// The poll at the start of the inbox has had its wait for a change.
    pub(super) has_poll_waited: bool,
    /// The extent of the frame at the start of the inbox, if that frame is complete.
    pub(super) frame_extent: Option<Extent>,
    /// Number of that frame's requests that are already dispatched.
    pub(super) frame_items_dispatched: u32,
    /// Request id and format of every pending reply.
    pub(super) pending_reply_formats: VecDeque<(u64, PendingReplyFormat)>,
    /// The replies of this turn, which are written to the outbox as one frame.
    pub(super) batch: ReplyBatch,
    /// The final message, sent after all earlier replies.
    pub(super) message_before_close: Vec<u8>,
    /// It is in the shard's list of connections with replies to write.
    pub(super) is_dirty: bool,
}

impl NativeSession {
    /// Whether all batched replies and the final message are written.
    pub(crate) fn is_idle(&self) -> bool {
        self.batch.is_empty() && self.message_before_close.is_empty()
    }
}

/// The format in which a pending reply arrives.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum PendingReplyFormat {
    /// The RESP reply of an internal command, to be converted.
    Answer(AnswerKind),
    /// An encoded native frame.
    Frame,
}

/// The command number under which calls of an internal command are counted. `OTHER` for an unknown
/// name.
pub(super) fn command_number_of(name: &str) -> CommandNumber {
    command::find_internal(name.as_bytes()).map_or(OTHER, |found| found.number)
}
