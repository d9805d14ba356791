//! The calls that one slot has executed for an attempt, beside those of the current pass. No I/O.

use std::sync::Arc;

use piccolo_schema::shard_message::batch_step::{self, CallOptions, Obstacle, Replaced};

/// A number or a short string, with the times that the slot appends to it.
const SHORT_REPLY_BYTES: usize = 64;

pub(super) type SharedReply = Arc<[u8]>;

/// One command of a script, or the consecutive commands of a MULTI in one slot.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Call {
    pub(super) body: Vec<u8>,
    pub(super) options: CallOptions,
}

impl Call {
    /// The start of its body, with the number of its words and the name of its command.
    pub(super) fn form(&self) -> &[u8] {
        let lines = self.body.split_inclusive(|byte| *byte == b'\n');
        &self.body[..lines.take(3).map(<[u8]>::len).sum()]
    }
}

#[derive(Debug)]
pub(super) struct ExecutedCall {
    pub(super) call: Arc<Call>,
    pub(super) reply: SharedReply,
    pub(super) has_written: bool,
}

#[derive(Debug)]
pub(super) struct UnsentCall {
    pub(super) call: Arc<Call>,
    pub(super) member: usize,
    pub(super) is_certain: bool,
    pub(super) expected_reply_bytes: usize,
}

/// The calls of the pass are the first `repeated_count` executed ones, and then the unsent ones.
#[derive(Debug, Default)]
pub(super) struct SlotCalls {
    pub(super) executed: Vec<ExecutedCall>,
    /// So many executed calls belong to confirmed members.
    confirmed_count: usize,
    repeated_count: usize,
    /// Later replies are only good as guesses.
    valid_count: usize,
    /// So many executed calls have written.
    write_count: usize,
    pub(super) unsent: Vec<UnsentCall>,
    /// The member of the last call of the pass.
    pub(super) last_member: Option<usize>,
    /// The last member whose budget has got the bytes for a commit in this slot.
    pub(super) last_writer: Option<usize>,
    /// What has ended its last step.
    pub(super) obstacle: Option<Obstacle>,
    /// The slot takes no further call of this pass without a round.
    pub(super) needs_round: bool,
}

impl SlotCalls {
    /// Starts a pass after the confirmed members.
    pub(super) fn rewind(&mut self) {
        (self.repeated_count, self.last_member) = (self.confirmed_count, None);
        self.needs_round = false;
        self.unsent.clear();
    }

    /// Whether the slot has executed this call right after those of the pass.
    pub(super) fn has_executed_next(&self, call: &Arc<Call>) -> bool {
        let position = self.repeated_count;
        self.unsent.is_empty()
            && position < self.valid_count
            && self.executed[position].call == *call
    }

    /// Adds a call to the pass, and returns its position.
    pub(super) fn add(&mut self, new: UnsentCall) -> usize {
        let position = self.repeated_count + self.unsent.len();
        self.last_member = Some(new.member);
        if self.has_executed_next(&new.call) {
            self.repeated_count += 1;
        } else {
            self.unsent.push(new);
        }
        position
    }

    /// The reply to a call of the pass, if the slot has executed exactly the calls up to that one.
    pub(super) fn reply(&self, position: usize) -> Option<&SharedReply> {
        self.executed[..self.repeated_count].get(position).map(|executed| &executed.reply)
    }

    pub(super) fn confirm(&mut self) {
        debug_assert!(self.unsent.is_empty(), "a confirmed member has no unsent call");
        self.confirmed_count = self.repeated_count;
    }

    /// How many executed calls the pass has not repeated.
    pub(super) fn stale_count(&self) -> usize {
        self.executed.len() - self.repeated_count
    }

    pub(super) fn is_unused(&self) -> bool {
        self.repeated_count == 0 && self.unsent.is_empty()
    }

    pub(super) fn has_writes(&self) -> bool {
        self.write_count > 0
    }

    /// The bytes that the replies to the unsent calls may have if they are about as expected.
    pub(super) fn expected_reply_bytes_max(&self) -> usize {
        self.unsent.iter().map(|call| call.expected_reply_bytes * 3 / 2 + SHORT_REPLY_BYTES).sum()
    }

    pub(super) fn calls_to_send(&self) -> Vec<batch_step::Call<'_>> {
        let calls = self.unsent.iter();
        calls
            .map(|unsent| batch_step::Call {
                body: &unsent.call.body,
                options: unsent.call.options,
                is_certain: unsent.is_certain,
            })
            .collect()
    }

    /// Takes the answer to a step that has replaced the stale calls with the unsent ones.
    pub(super) fn on_replaced(&mut self, Replaced { replies, valid_count, .. }: Replaced) {
        let valid_count = (valid_count as usize).min(replies.len()).min(self.unsent.len());
        let undone = self.executed.drain(self.repeated_count..);
        self.write_count -= undone.filter(|executed| executed.has_written).count();
        for (UnsentCall { call, .. }, (reply, has_written)) in self.unsent.iter().zip(replies) {
            self.write_count += usize::from(has_written);
            self.executed.push(ExecutedCall {
                call: call.clone(),
                reply: reply.into(),
                has_written,
            });
        }
        self.unsent.drain(..valid_count);
        self.repeated_count += valid_count;
        self.valid_count = self.repeated_count;
    }
}
