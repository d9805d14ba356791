//! Scripts compiled, kept and run.

use std::collections::BTreeMap;

use crate::header::Header;
use crate::libraries;
use crate::luau::{Kept, MEMORY_BYTES_MAX, Stack, State, Value};
use crate::number::general;
use crate::reply::{ReplyWriter, write_line};
use crate::run::{Host, Run, STARVED};

pub use crate::libraries::TEXT_BYTES_MAX;

/// Bytes of stack that a thread needs to run any script, in any build profile.
///
/// Every recursion has a bound: Luau allows 200 nested native calls and 1000 levels of syntax,
/// `nesting` limits chains of operators, and `DEPTH_MAX` limits values.
pub const STACK_BYTES: usize = 8 << 20;

/// Bytes of texts that are kept compiled. Beyond them all are forgotten, and compiled as they come.
const KEPT_BYTES_MAX: usize = 4 << 20;
/// What each of them counts beside its text.
const SCRIPT_BYTES: usize = 512;
/// Bytes that a run may leave to the next one, of what that may have.
const LEFT_BYTES_MAX: usize = MEMORY_BYTES_MAX / 4;
/// Where the result of a run lies, behind the handler of errors.
const RESULT: usize = 2;

/// Runs the scripts of one thread, one at a time.
#[derive(Debug)]
pub struct Machine {
    state: State,
    note_line: Kept,
    compiled: BTreeMap<Box<[u8]>, (Kept, Header)>,
    compiled_bytes: usize,
    random: u64,
}

/// A script that is ready to run.
#[derive(Debug)]
pub struct Script<'a> {
    /// What it says about itself.
    pub header: Header,
    text: &'a [u8],
    function: Kept,
    machine: &'a mut Machine,
}

/// What a client gives to a script.
#[derive(Debug)]
pub struct Input<Words> {
    /// `KEYS`
    pub keys: Words,
    /// `ARGV`
    pub arguments: Words,
    /// Whether it wants the reply in version 3 of the protocol.
    pub resp3: bool,
}

impl Machine {
    /// One whose random numbers follow from `seed`.
    pub fn new(seed: u64) -> Self {
        let mut state = State::new();
        let note_line = libraries::install(&mut state);
        Self { state, note_line, compiled: BTreeMap::new(), compiled_bytes: 0, random: seed }
    }

    /// Bytes that it has of the allocator.
    pub fn bytes(&self) -> usize {
        self.state.bytes()
    }

    /// Compiles a text, unless that was done before.
    ///
    /// # Errors
    ///
    /// What to tell the client.
    pub fn load<'a>(&'a mut self, text: &'a [u8]) -> Result<Script<'a>, String> {
        let known = self.compiled.get(text).copied();
        let (function, header) = known.map_or_else(|| self.compile(text), Ok)?;
        Ok(Script { header, text, function, machine: self })
    }

    fn compile(&mut self, text: &[u8]) -> Result<(Kept, Header), String> {
        let (header, code) = Header::split(text)?;
        if self.compiled_bytes > KEPT_BYTES_MAX || self.bytes() > LEFT_BYTES_MAX {
            *self = Self::new(self.random);
        }
        // What a global is now, the code would take it to be for ever; but not nil.
        for name in [c"KEYS", c"ARGV"] {
            self.state.stack().push(Value::Nil);
            self.state.stack().set_global(name);
        }
        libraries::compile(self.state.stack(), c"@user_script", code)
            .map_err(|why| format!("ERR Error compiling script (new function): {why}"))?;
        let compiled = (self.state.stack().keep(), header);
        self.compiled.insert(text.into(), compiled);
        self.compiled_bytes += text.len() + SCRIPT_BYTES;
        Ok(compiled)
    }
}

impl Script<'_> {
    /// Runs it, and appends its reply in RESP to `out`. Returns whether it was ended: by its host,
    /// or for want of memory.
    pub fn run<'w>(
        self,
        input: Input<impl ExactSizeIterator<Item = &'w [u8]>>,
        host: &mut dyn Host,
        out: &mut Vec<u8>,
    ) -> bool {
        let stack = self.machine.state.stack();
        for (name, words) in [(c"KEYS", input.keys), (c"ARGV", input.arguments)] {
            // An empty string takes a value's 16 bytes, and one of a few letters four times that.
            if words.len() > MEMORY_BYTES_MAX / 64 {
                write_line(b'-', STARVED.as_bytes(), out);
                return true;
            }
            stack.push_list(words);
            stack.set_global(name);
        }
        self.answer(host, input.resp3, out)
    }

    fn answer(self, host: &mut dyn Host, resp3: bool, out: &mut Vec<u8>) -> bool {
        let Machine { state, note_line, random, .. } = self.machine;
        let (mut run, start) = (Run::new(host, random), out.len());
        state.stack().push_kept(*note_line);
        state.stack().push_kept(self.function);
        let returned = state.call(Some(&mut run));
        if state.is_starved() {
            run.end = Some(STARVED.to_owned());
        }
        let stack = state.stack();
        let has_failed = !returned
            || (ReplyWriter { run: &mut run, resp3, out }).value(stack, RESULT, 0).is_err();
        let is_ended = has_failed && run.end.is_some();
        if has_failed {
            let mut error = run.end.map_or_else(|| error_text(stack), String::into_bytes);
            let (name, line) = (sha1_smol::Sha1::from(self.text).digest(), run.line.unwrap_or(1));
            error.extend(format!(" script: {name}, on @user_script:{line}.").bytes());
            out.truncate(start);
            write_line(b'-', &error, out);
        }
        stack.truncate(0);
        if state.bytes() > LEFT_BYTES_MAX {
            *self.machine = Machine::new(*random);
        }
        is_ended
    }
}

/// What a script has raised, as an error reply.
fn error_text(stack: &mut Stack) -> Vec<u8> {
    let text = match stack.at(RESULT) {
        Value::Table => match stack.push_field(RESULT, c"err") {
            Value::Text(text) => return text.to_vec(),
            _ => "unknown error".to_owned(),
        },
        Value::Text(text) => match text.strip_suffix(b"attempt to modify a readonly table") {
            // People search for it as Redis writes it.
            Some(place) => return [b"ERR ", place, b"Attempt to modify a readonly table"].concat(),
            None => return [b"ERR ", text].concat(),
        },
        Value::Number(number) => general(number, 14),
        Value::Boolean(is_so) => is_so.to_string(),
        other => other.type_name().to_owned(),
    };
    format!("ERR {text}").into_bytes()
}
