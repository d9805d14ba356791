//! The script VM: compiles, caches and runs scripts.

mod functions;
mod library_state;
mod resumable;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use crate::MemoryLimit;
use crate::header::Header;
use crate::libraries;
use crate::luau::{RegistryRef, Stack, State, Value};
use crate::number::format_like_printf_g;
use crate::reply::{ReplyWriter, write_line};
use crate::run::{Host, READ_ONLY_ERROR, ScriptRun};
use functions::LoadedLibrary;
use library_state::LibraryState;

pub use crate::libraries::TEXT_BYTES_MAX;
pub use functions::{FunctionCode, Registration, SharedBytecode};
pub use resumable::ResumableRun;

/// Bytes of stack that a thread needs to run any script, in any build profile.
///
/// Every recursion has a bound: Luau allows 200 nested native calls and 1000 levels of syntax,
/// `nesting` limits chains of operators, and `TABLE_NESTING_DEPTH_MAX` limits values.
pub const STACK_BYTES: usize = 8 << 20;

/// Size limit of the script cache, in source bytes. Beyond it the whole cache is dropped, and
/// scripts are compiled again on demand.
const CACHE_BYTES_MAX: usize = 4 << 20;
/// The overhead that each cached script counts in addition to its source.
const SCRIPT_OVERHEAD_BYTES: usize = 512;
/// The stack index of a run's result, above the error handler.
const RESULT_STACK_INDEX: usize = 2;
const FUNCTION_CHUNK_NAME: &str = "user_function";

/// What a client runs.
#[derive(Clone, Copy, Debug)]
pub enum Code<'a> {
    /// The source of a script.
    Script(&'a [u8]),
    /// A function of a library.
    Function(FunctionCode<'a>),
}

/// A Luau VM with its cache of compiled scripts. It runs the scripts of one thread, one at a time.
#[derive(Debug)]
pub struct Machine {
    state: State,
    /// The Lua function that records the line of an uncaught error.
    error_handler: RegistryRef,
    /// The script cache: the compiled function and the shebang flags, by source text.
    compiled: BTreeMap<Box<[u8]>, (RegistryRef, Header)>,
    /// The Lua function that runs the top level of a function library.
    library_loader: RegistryRef,
    /// The loaded function libraries, by id.
    function_libraries: BTreeMap<u64, LoadedLibrary>,
    has_compiled_library: bool,
    /// Whether the globals `KEYS` and `ARGV` are set.
    has_script_input: bool,
    /// The source length of all cached scripts together, with a fixed overhead for each.
    cached_script_bytes: usize,
    /// The state of `math.random`, which carries over from one run to the next.
    random_state: u64,
}

/// A compiled script that is ready to run once. It borrows its VM until then.
#[derive(Debug)]
pub struct Script<'a> {
    /// The flags from its shebang.
    pub header: Header,
    name: Name<&'a [u8]>,
    function: RegistryRef,
    library_state: LibraryState,
    machine: &'a mut Machine,
}

/// A client's input to a script.
#[derive(Debug)]
pub struct Input<Words> {
    /// The key names, which the script sees as `KEYS`.
    pub keys: Words,
    /// The other arguments, which the script sees as `ARGV`.
    pub arguments: Words,
    /// Whether the client wants the reply in RESP3.
    pub resp3: bool,
}

impl Machine {
    /// Creates a VM whose `math.random` starts from `seed`.
    pub fn new(seed: u64) -> Self {
        let mut state = State::new();
        let library_loader = libraries::install_library_loader(&mut state);
        let error_handler = libraries::install(&mut state);
        Self {
            state,
            error_handler,
            compiled: BTreeMap::new(),
            library_loader,
            function_libraries: BTreeMap::new(),
            has_compiled_library: false,
            has_script_input: false,
            cached_script_bytes: 0,
            random_state: seed,
        }
    }

    /// Sets the memory limit of the following runs.
    pub fn set_memory_limit(&mut self, limit: MemoryLimit) {
        self.state.set_memory_limit(limit);
    }

    /// Bytes that the VM has allocated.
    pub fn bytes(&self) -> usize {
        self.state.allocated_bytes()
    }

    /// Compiles a script, unless it is cached.
    ///
    /// # Errors
    ///
    /// The error message for the client.
    pub fn load<'a>(&'a mut self, text: &'a [u8]) -> Result<Script<'a>, String> {
        let known = self.compiled.get(text).copied();
        let (function, header) = known.map_or_else(|| self.compile(text), Ok)?;
        let library_state = LibraryState::default();
        Ok(Script {
            header,
            name: Name { is_function: false, text },
            function,
            library_state,
            machine: self,
        })
    }

    /// As [`Self::load`], for a script or a function. `has_timed_out` limits a library's top level.
    ///
    /// # Errors
    ///
    /// The error message for the client.
    pub fn load_code<'a>(
        &'a mut self,
        code: Code<'a>,
        has_timed_out: &mut dyn FnMut() -> bool,
    ) -> Result<Script<'a>, String> {
        match code {
            Code::Script(text) => self.load(text),
            Code::Function(code) => {
                let (function, header, library_state) = self.load_function(code, has_timed_out)?;
                let name = Name { is_function: true, text: code.name };
                Ok(Script { header, name, function, library_state, machine: self })
            }
        }
    }

    /// Recreates the VM, which drops all compiled code, if its cache or heap has grown too large.
    fn prepare_to_compile(&mut self) {
        if self.cached_script_bytes > CACHE_BYTES_MAX || self.has_excess_heap() {
            self.recreate();
        }
        // Luau binds a global's current value when it loads the code, unless the value is nil.
        self.clear_script_input();
    }

    #[cold]
    fn recreate(&mut self) {
        let limit = self.state.memory_limit();
        *self = Self::new(self.random_state);
        self.set_memory_limit(limit);
    }

    /// Whether the heap is too large to keep.
    #[inline]
    fn has_excess_heap(&mut self) -> bool {
        self.state.counted_bytes() > self.state.memory_limit().leftover_bytes_max()
            && !self.shrink_heap()
    }

    /// Collects garbage if a new VM would have to load libraries. Returns whether that has freed
    /// enough for the next collection not to follow at once.
    #[cold]
    fn shrink_heap(&mut self) -> bool {
        self.unload_deleted_libraries();
        if self.function_libraries.is_empty() {
            return false;
        }
        self.clear_script_input();
        self.state.stack().collect_garbage();
        self.state.exempt_libraries();
        self.state.counted_bytes() <= self.state.memory_limit().leftover_bytes_max() / 4 * 3
    }

    fn clear_script_input(&mut self) {
        if std::mem::take(&mut self.has_script_input) {
            for name in [c"KEYS", c"ARGV"] {
                self.state.stack().push(Value::Nil);
                self.state.stack().set_global(name);
            }
        }
    }

    /// Parses the shebang, compiles the code and caches it.
    fn compile(&mut self, text: &[u8]) -> Result<(RegistryRef, Header), String> {
        let (header, code) = Header::parse_shebang(text)?;
        self.prepare_to_compile();
        libraries::compile(self.state.stack(), c"@user_script", code)
            .map_err(|why| format!("ERR Error compiling script (new function): {why}"))?;
        let compiled = (self.state.stack().pop_into_registry(), header);
        self.compiled.insert(text.into(), compiled);
        self.cached_script_bytes += text.len() + SCRIPT_OVERHEAD_BYTES;
        Ok(compiled)
    }
}

impl Script<'_> {
    /// Runs the script, and appends its RESP reply to `out`. Returns whether the script was
    /// aborted, by its host, by the memory limit, or for changing its library's state.
    pub fn run<'w>(
        self,
        input: Input<impl ExactSizeIterator<Item = &'w [u8]>>,
        host: &mut dyn Host,
        out: &mut Vec<u8>,
    ) -> bool {
        let resp3 = input.resp3;
        if self.machine.push_call(self.function, self.name.is_function, input).is_err() {
            write_line(b'-', self.machine.state.memory_limit().error().as_bytes(), out);
            return true;
        }
        let Machine { state, random_state, .. } = self.machine;
        let mut run =
            ScriptRun::new(host, random_state, self.name.of_chunk(), state.memory_limit());
        run.has_library_tables = self.library_state.has_tables;
        let error = (!state.call(Some(&mut run))).then_some(RESULT_STACK_INDEX);
        let refusal = self.library_state.end_call(state.stack(), error);
        let is_aborted = write_outcome(state, run, error, refusal, (self.name, resp3), out);
        self.machine.clean_up_after_run();
        is_aborted
    }
}

/// The input of a script does not fit in its memory.
struct InputTooLarge;

impl Machine {
    /// Pushes the error handler and the compiled code. A library's function gets the input as
    /// arguments, and a script in `KEYS` and `ARGV`.
    #[inline]
    fn push_call<'w>(
        &mut self,
        function: RegistryRef,
        is_function: bool,
        input: Input<impl ExactSizeIterator<Item = &'w [u8]>>,
    ) -> Result<(), InputTooLarge> {
        // An empty string takes a value's 16 bytes, and a short one four times that.
        if input.keys.len().max(input.arguments.len()) > self.state.memory_limit().bytes() / 64 {
            return Err(InputTooLarge);
        }
        if is_function {
            self.clear_script_input();
        }
        self.has_script_input = !is_function;
        let stack = self.state.stack();
        stack.push_from_registry(self.error_handler);
        stack.push_from_registry(function);
        for (name, words) in [(c"KEYS", input.keys), (c"ARGV", input.arguments)] {
            stack.push_list(words);
            if !is_function {
                stack.set_global(name);
            }
        }
        Ok(())
    }

    /// Empties the stack, and recreates the VM if the run left too much on the heap.
    #[inline]
    fn clean_up_after_run(&mut self) {
        self.state.stack().truncate(0);
        if self.has_excess_heap() {
            self.recreate();
        }
    }
}

/// What error replies call a script or a function.
#[derive(Clone, Copy, Debug)]
struct Name<Text> {
    is_function: bool,
    /// The name of a function, or the source of a script, whose SHA-1 is shown.
    text: Text,
}

impl Name<&[u8]> {
    fn of_chunk(self) -> &'static str {
        if self.is_function { FUNCTION_CHUNK_NAME } else { "user_script" }
    }

    fn shown(self) -> String {
        if self.is_function {
            self.text.escape_ascii().to_string()
        } else {
            crate::sha1_hex(self.text)
        }
    }
}

/// Appends the result of a script or of a function, or an error with its line. `error` is
/// the stack index of the value that it has raised, and `refusal` a reason to abort it although it
/// has ended. Returns whether it was aborted.
#[inline]
fn write_outcome(
    state: &mut State,
    mut run: ScriptRun<'_>,
    error: Option<usize>,
    refusal: Option<&str>,
    (name, resp3): (Name<&[u8]>, bool),
    out: &mut Vec<u8>,
) -> bool {
    if state.is_out_of_memory() {
        run.abort_reason = Some(run.memory_limit.error());
    }
    if let Some(refusal) = refusal {
        run.abort(refusal);
    }
    let (stack, start) = (state.stack(), out.len());
    let has_failed = error.is_some()
        || refusal.is_some()
        || (ReplyWriter { run: &mut run, resp3, out })
            .write_value(stack, RESULT_STACK_INDEX, 0)
            .is_err();
    let is_aborted = has_failed && run.abort_reason.is_some();
    if has_failed {
        let index = error.unwrap_or(RESULT_STACK_INDEX);
        let mut error =
            run.abort_reason.map_or_else(|| error_text(stack, index), String::into_bytes);
        let name = name.shown();
        let line = run.error_line.unwrap_or(1);
        error.extend(format!(" script: {name}, on @{}:{line}.", run.chunk_name).bytes());
        out.truncate(start);
        write_line(b'-', &error, out);
    }
    is_aborted
}

/// Formats the value that a script raised as an error reply.
fn error_text(stack: &mut Stack, index: usize) -> Vec<u8> {
    let text = match stack.at(index) {
        Value::Table => match stack.push_table_field(index, c"err") {
            Value::Text(text) => return text.to_vec(),
            _ => "unknown error".to_owned(),
        },
        Value::Text(text) => match text.strip_suffix(READ_ONLY_ERROR) {
            // Use Redis' capitalization, which is what users search for.
            Some(location) => {
                return [b"ERR ", location, b"Attempt to modify a readonly table"].concat();
            }
            None => return [b"ERR ", text].concat(),
        },
        Value::Number(number) => format_like_printf_g(number, 14),
        Value::Boolean(boolean) => boolean.to_string(),
        other => other.type_name().to_owned(),
    };
    format!("ERR {text}").into_bytes()
}
