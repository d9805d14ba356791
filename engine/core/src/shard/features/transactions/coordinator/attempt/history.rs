//! Lets a member run again although some of its calls can no longer be rolled back.
//!
//! A call that needs `Run` steps, such as RENAME, makes itself and all earlier calls *final*. Each
//! later run must begin with the same calls. It gets their replies from here, and sends nothing.

use piccolo_command::script::ScriptCall;

use super::pass::{BYTES_MAX, CALL_OVERHEAD_BYTES};
use super::{Attempt, AttemptError};

/// What a member's run does next.
#[derive(Debug)]
pub(crate) enum Entry<Call> {
    Call(Call),
    /// A command that MULTI has queued, other than a script. Each run has the same ones.
    QueuedCommand,
    /// Keeps a later script from getting the reply to a final call that this one has left out.
    ScriptEnd,
}

/// The calls of a member so far, with their replies. It ends with the member's last script.
#[derive(Debug, Default)]
pub(crate) struct History {
    calls: Vec<(Entry<ScriptCall>, Vec<u8>)>,
    /// Also counts the calls that were not kept because of [`BYTES_MAX`].
    bytes: usize,
    final_count: usize,
    final_bytes: usize,
    /// The final calls that the current run has yet to repeat.
    unrepeated_count: usize,
}

impl History {
    /// Such a member must commit with its attempt, or else the attempt must fail.
    pub(crate) fn has_final_calls(&self) -> bool {
        self.final_count > 0
    }

    pub(crate) fn is_repeating(&self) -> bool {
        self.unrepeated_count > 0
    }

    pub(super) fn begin_run(&mut self) {
        self.calls.truncate(self.final_count);
        (self.bytes, self.unrepeated_count) = (self.final_bytes, self.final_count);
    }

    /// Returns whether it has kept this call and all earlier ones.
    pub(super) fn add(&mut self, entry: Entry<ScriptCall>, reply: &[u8]) -> bool {
        debug_assert!(!self.is_repeating(), "new calls follow the final ones");
        self.bytes += CALL_OVERHEAD_BYTES + reply.len();
        if let Entry::Call(call) = &entry {
            self.bytes += call.args.args().iter().map(<[u8]>::len).sum::<usize>();
        }
        if self.bytes <= BYTES_MAX {
            self.calls.push((entry, reply.to_vec()));
        }
        self.bytes <= BYTES_MAX
    }

    pub(super) fn make_final(&mut self) {
        (self.final_count, self.final_bytes) = (self.calls.len(), self.bytes);
    }
}

impl Attempt {
    /// The reply to the running member's next call, if that call is final.
    pub(crate) async fn repeat_final_call(
        &mut self,
        entry: Entry<&ScriptCall>,
    ) -> Result<Option<Vec<u8>>, AttemptError> {
        let history = &mut self.pass.member().history;
        if !history.is_repeating() {
            return Ok(None);
        }
        let (earlier, reply) = &history.calls[history.final_count - history.unrepeated_count];
        let is_same = match (entry, earlier) {
            (Entry::Call(call), Entry::Call(earlier)) => {
                (call.database, call.resp3) == (earlier.database, earlier.resp3)
                    && call.args.args().iter().eq(earlier.args.args().iter())
            }
            (Entry::QueuedCommand, Entry::QueuedCommand) | (Entry::ScriptEnd, Entry::ScriptEnd) => {
                true
            }
            _ => false,
        };
        if is_same {
            let reply = reply.clone();
            history.unrepeated_count -= 1;
            // A long history must not block the shard, or outlast the locks.
            self.steps_in_turn += 1;
            self.pause_if_due(false).await?;
            return Ok(Some(reply));
        }
        // A script behaves differently in each run, so the next attempt runs it only once.
        self.is_guessing_refused = true;
        Err(AttemptError::Lost)
    }
}
