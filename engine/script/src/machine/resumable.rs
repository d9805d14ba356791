//! A run that is suspended while its host fetches the reply to a command.

use super::{Code, Input, LibraryState, Machine, Name, Script, write_outcome};
use crate::header::Header;
use crate::luau::Value;
use crate::run::{Host, JsonSettings, ScriptRun};

/// A script run that can be suspended while its host fetches the reply to a command. It owns its
/// VM, which can run nothing else meanwhile.
#[derive(Debug)]
pub struct ResumableRun {
    /// The flags from the script's shebang.
    pub header: Header,
    machine: Machine,
    library_state: LibraryState,
    name: Name<Box<[u8]>>,
    /// Whether the client wants the script's result in RESP3.
    is_reply_resp3: bool,
    /// Whether the script has chosen RESP3 for the replies of its commands (`redis.setresp`).
    resp3: bool,
    cjson_settings: JsonSettings,
    /// The lines written with `redis.log` so far, kept across suspensions for the limit per run.
    lines_logged: usize,
}

impl ResumableRun {
    /// Prepares a run of the script `text`. The first [`Self::resume`] starts it.
    ///
    /// # Errors
    ///
    /// The error message for the client.
    pub fn new<'w>(
        machine: Machine,
        text: &[u8],
        input: Input<impl ExactSizeIterator<Item = &'w [u8]>>,
    ) -> Result<Self, String> {
        Self::of_code(machine, Code::Script(text), &mut || false, input)
    }

    /// As [`Self::new`], for a script or a function. `has_timed_out` limits a library's top level.
    ///
    /// # Errors
    ///
    /// The error message for the client.
    pub fn of_code<'w>(
        mut machine: Machine,
        code: Code<'_>,
        has_timed_out: &mut dyn FnMut() -> bool,
        input: Input<impl ExactSizeIterator<Item = &'w [u8]>>,
    ) -> Result<Self, String> {
        let (script, is_reply_resp3) = (machine.load_code(code, has_timed_out)?, input.resp3);
        let Script { header, function, library_state, .. } = script;
        let name = Name { is_function: script.name.is_function, text: script.name.text.into() };
        machine
            .push_call(function, name.is_function, input)
            .map_err(|_| machine.state.memory_limit().error())?;
        Ok(Self {
            header,
            machine,
            library_state,
            name,
            is_reply_resp3,
            resp3: false,
            cjson_settings: JsonSettings::default(),
            lines_logged: 0,
        })
    }

    /// Runs the script until its host is not [ready](Host::is_ready), and then returns `None`.
    /// Otherwise appends its reply to `out`, and returns whether it was aborted.
    pub fn resume(&mut self, host: &mut dyn Host, out: &mut Vec<u8>) -> Option<bool> {
        let Machine { state, random_state, .. } = &mut self.machine;
        let name = Name { is_function: self.name.is_function, text: &*self.name.text };
        let mut run = ScriptRun::new(host, random_state, name.of_chunk(), state.memory_limit());
        run.has_library_tables = self.library_state.has_tables;
        (run.resp3, run.cjson_settings, run.lines_logged, run.awaits_reply) =
            (self.resp3, self.cjson_settings, self.lines_logged, Some(false));
        let outcome = state.resume(&mut run);
        (self.resp3, self.cjson_settings, self.lines_logged) =
            (run.resp3, run.cjson_settings, run.lines_logged);
        if outcome.is_none() && run.awaits_reply == Some(true) {
            return None;
        }
        let stack = state.stack();
        if outcome.is_none() {
            stack.push(Value::Text(b"attempt to yield from outside a coroutine"));
        }
        // The stack is not unwound after an error.
        let error = (outcome != Some(true)).then(|| stack.top_index());
        run.error_line = (0..8).find_map(|level| stack.caller_line(level));
        let refusal = self.library_state.end_call(stack, error);
        Some(write_outcome(state, run, error, refusal, (name, self.is_reply_resp3), out))
    }

    /// The state of `math.random`.
    pub fn random_state(&mut self) -> &mut u64 {
        &mut self.machine.random_state
    }

    /// Ends the run, wherever it is, and returns the VM for further runs.
    pub fn into_machine(mut self) -> Machine {
        self.machine.state.reset();
        self.library_state.restore(self.machine.state.stack());
        self.machine.clean_up_after_run();
        self.machine
    }
}
