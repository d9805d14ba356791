//! Lets a script run again although some of its calls can no longer be rolled back.
//!
//! A call that needs `Run` steps, such as RENAME, makes itself and all earlier calls *final*. Each
//! later run must begin with the same calls. It gets their replies from here, and sends nothing.

use piccolo_command::script::ScriptCall;

use super::super::executed::Executed;
use super::pass::{BYTES_MAX, CALL_OVERHEAD_BYTES};
use super::{Attempt, AttemptError};

/// The calls of a member's first script so far, with their replies.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// What the commands of a MULTI have produced before its first script. They become final too.
    before_script: Executed,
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
    pub(in super::super) fn keep_result_before_script(&mut self, executed: &Executed) {
        self.pass.member().history.before_script = executed.clone();
    }

    /// The result of the commands before the running member's first script, if they are final.
    pub(in super::super) fn final_result_before_script(&self) -> Option<Executed> {
        let history = &self.pass.members.get(self.pass.current)?.history;
        history.has_final_calls().then(|| history.before_script.clone())
    }

    /// The reply to the running script's call with this `number`, if that call is final. `call` is
    /// `None` if the script has ended instead.
    pub(crate) async fn repeat_final_call(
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
            let reply = reply.clone();
            // A long history must not block the shard, or outlast the locks.
            self.steps_in_turn += 1;
            self.pause_if_due(false).await?;
            return Ok(Some(reply));
        }
        // The script behaves differently in each run, so the next attempt runs it only once.
        self.is_guessing_refused = true;
        Err(AttemptError::Lost)
    }
}
