//! Answers to work, collected in a list for the requesting shard.

use std::ops::Range;

use piccolo_schema::link::Outcome;
use piccolo_schema::long_value::LongValue;
use piccolo_schema::slot_message::Route;

use super::work::ReturnAddress;

/// Answers in the order given. Replies are stored back to back in one buffer.
#[derive(Debug, Default)]
pub(crate) struct AnswerBuffer {
    /// Each answer, with the address that it is delivered to.
    items: Vec<(ReturnAddress, StoredAnswer)>,
    /// The bytes of all `Done` replies, back to back.
    replies: Vec<u8>,
}

/// One answer to work.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Answer<'a> {
    /// A reply, a redirect, or an unknown outcome.
    Outcome(Outcome<'a>),
    /// A long value, which is the whole reply.
    Value(&'a LongValue),
}

/// An answer that the list owns until the requesting shard reads it.
#[derive(Debug)]
enum StoredAnswer {
    /// A reply, at this range of the shared buffer.
    Done(Range<usize>),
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
        let stored = match answer {
            Answer::Outcome(Outcome::Done(reply)) => {
                let start = self.replies.len();
                self.replies.extend_from_slice(reply);
                StoredAnswer::Done(start..self.replies.len())
            }
            Answer::Outcome(Outcome::Bounced(route)) => StoredAnswer::Redirected(route),
            Answer::Outcome(Outcome::Unknown) => StoredAnswer::Unknown,
            Answer::Value(value) => StoredAnswer::Value(value.clone()),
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
            let outcome = match stored {
                StoredAnswer::Done(range) => Outcome::Done(&self.replies[range.clone()]),
                StoredAnswer::LongReply(reply) => Outcome::Done(reply),
                StoredAnswer::Value(value) => return (*address, Answer::Value(value)),
                StoredAnswer::Redirected(route) => Outcome::Bounced(*route),
                StoredAnswer::Unknown => Outcome::Unknown,
            };
            (*address, Answer::Outcome(outcome))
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
