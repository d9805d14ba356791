//! Lets a script run again although some of its calls can no longer be rolled back. No I/O.
//!
//! A call that needs `Run` steps, such as RENAME, makes itself and all earlier calls *final*. Each
//! later run must begin with the same calls. It gets their replies from here, and sends nothing.

use piccolo_command::script::ScriptCall;

use super::pass::{BYTES_MAX, CALL_OVERHEAD_BYTES};
use super::{Attempt, AttemptError};

/// The calls of a script's run so far, with their replies.
#[derive(Debug, Default)]
pub(crate) struct History {
    calls: Vec<(ScriptCall, Vec<u8>)>,
    /// Also counts the calls that were not kept because of [`BYTES_MAX`].
    bytes: usize,
    final_count: usize,
    final_bytes: usize,
}

impl History {
    /// Such a member must commit with its attempt, or else the attempt must fail.
    pub(crate) fn has_final_calls(&self) -> bool {
        self.final_count > 0
    }

    pub(super) fn begin_run(&mut self) {
        self.calls.truncate(self.final_count);
        self.bytes = self.final_bytes;
    }

    /// Returns whether it has kept this call and all earlier ones.
    pub(super) fn add(&mut self, call: ScriptCall, reply: &[u8]) -> bool {
        let argument_bytes: usize = call.args.args().iter().map(<[u8]>::len).sum();
        self.bytes += CALL_OVERHEAD_BYTES + argument_bytes + reply.len();
        if self.bytes <= BYTES_MAX {
            self.calls.push((call, reply.to_vec()));
        }
        self.bytes <= BYTES_MAX
    }

    pub(super) fn make_final(&mut self) {
        (self.final_count, self.final_bytes) = (self.calls.len(), self.bytes);
    }
}

impl Attempt {
    /// The reply to the running script's call with this `number`, if that call is final. `call` is
    /// `None` if the script has ended instead.
    pub(crate) fn repeat_final_call(
        &mut self,
        number: usize,
        call: Option<&ScriptCall>,
    ) -> Result<Option<Vec<u8>>, AttemptError> {
        let History { calls, final_count, .. } = &self.pass.member().history;
        let Some((earlier, reply)) = calls[..*final_count].get(number) else { return Ok(None) };
        let is_same = call.is_some_and(|call| {
            (call.database, call.resp3) == (earlier.database, earlier.resp3)
                && call.args.args().iter().eq(earlier.args.args().iter())
        });
        if is_same {
            return Ok(Some(reply.clone()));
        }
        // The script behaves differently in each run, so the next attempt runs it only once.
        self.is_guessing_refused = true;
        Err(AttemptError::Lost)
    }
}
