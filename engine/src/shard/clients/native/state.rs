//! What is known of a native client beside what is of any other.

use std::collections::VecDeque;

use piccolo_schema::kv::{Extent, ReplyBatch};

use super::answer::AnswerKind;
use crate::command;
use crate::measures::calls::{Number, OTHER};

/// What a session of a native client has beside that of any other.
#[derive(Debug, Default)]
pub(crate) struct Native {
    pub(super) counted: bool,
    pub(super) preface: bool,
    pub(super) greeted: bool,
    /// It sends polls in place of requests.
    pub(super) is_watcher: bool,
    /// Of the frame at the start of the inbox, if it is whole.
    pub(super) extent: Option<Extent>,
    /// Requests of that frame that have been taken.
    pub(super) taken: u32,
    /// Number and form of every pending reply.
    pub(super) asked: VecDeque<(u64, Owed)>,
    pub(super) batch: ReplyBatch,
    /// What is said last, once everything before it is answered.
    pub(super) last_words: Vec<u8>,
    /// In the shard's list of connections with answers to write.
    pub(super) listed: bool,
}

impl Native {
    /// Whether everything that is known has been written.
    pub(crate) fn is_idle(&self) -> bool {
        self.batch.is_empty() && self.last_words.is_empty()
    }
}

/// What a pending reply is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Owed {
    /// The reply of an internal command.
    Answer(AnswerKind),
    /// A frame.
    Frame,
}

/// The number that calls of an internal command are counted by.
pub(super) fn number_of(name: &str) -> Number {
    command::find_internal(name.as_bytes()).map_or(OTHER, |found| found.number)
}
