//! Answers to work, collected in a list for the requesting shard.

use std::ops::Range;

use piccolo_schema::long_value::LongValue;
use piccolo_schema::slot_message::Route;

use super::work::ReturnAddress;
use crate::shard::protocol::answer::Answer;

/// Answers in the order given. Replies are stored back to back in one buffer.
#[derive(Debug, Default)]
pub(crate) struct AnswerBuffer {
    /// Each answer, with the address that it is delivered to.
    items: Vec<(ReturnAddress, StoredAnswer)>,
    /// The bytes of all replies and failures, back to back.
    replies: Vec<u8>,
}

/// An answer that the list owns until the requesting shard reads it.
#[derive(Debug)]
enum StoredAnswer {
    /// A reply, at this range of the shared buffer.
    Reply(Range<usize>),
    /// A failure, at this range of the shared buffer.
    Failure(Range<usize>),
    /// A reply that keeps its own buffer, because it is too long to be copied.
    LongReply(Vec<u8>),
    /// A long value that is the whole reply, shared instead of copied.
    Value(LongValue),
    /// The request was not executed here; this is the route to the slot's leader.
    Redirected(Route),
    /// The request may or may not have been executed.
    Unknown,
}

impl AnswerBuffer {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    #[inline]
    pub(crate) fn push(&mut self, address: ReturnAddress, answer: Answer<'_>) {
        let mut copy = |bytes: &[u8]| {
            self.replies.extend_from_slice(bytes);
            self.replies.len() - bytes.len()..self.replies.len()
        };
        let stored = match answer {
            Answer::Reply(reply) => StoredAnswer::Reply(copy(reply)),
            Answer::Failure(error) => StoredAnswer::Failure(copy(error)),
            Answer::Value(value) => StoredAnswer::Value(value.clone()),
            Answer::Redirect(route) => StoredAnswer::Redirected(route),
            Answer::Unknown => StoredAnswer::Unknown,
        };
        self.items.push((address, stored));
    }

    /// Adds a reply that is too long to be copied.
    #[cold]
    pub(crate) fn push_long_reply(&mut self, address: ReturnAddress, reply: Vec<u8>) {
        self.items.push((address, StoredAnswer::LongReply(reply)));
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (ReturnAddress, Answer<'_>)> {
        self.items.iter().map(|(address, stored)| {
            let answer = match stored {
                StoredAnswer::Reply(range) => Answer::Reply(&self.replies[range.clone()]),
                StoredAnswer::Failure(range) => Answer::Failure(&self.replies[range.clone()]),
                StoredAnswer::LongReply(reply) => Answer::Reply(reply),
                StoredAnswer::Value(value) => Answer::Value(value),
                StoredAnswer::Redirected(route) => Answer::Redirect(*route),
                StoredAnswer::Unknown => Answer::Unknown,
            };
            (*address, answer)
        })
    }

    /// Removes all answers. Returns the remaining capacity, in answers and in reply bytes.
    #[inline]
    pub(super) fn clear(&mut self) -> (usize, usize) {
        self.items.clear();
        self.replies.clear();
        (self.items.capacity(), self.replies.capacity())
    }
}
