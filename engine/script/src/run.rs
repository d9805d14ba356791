//! The state of one script run: its host, its settings, and its abort reason.

use crate::MemoryLimit;
use crate::libraries::LogLine;
use crate::luau::{STEPS_PER_ABORT_CHECK, Stack, Value};

/// The error reply of a function that is aborted for a write to a frozen table.
pub(crate) const TABLE_CHANGED: &str = "ERR Attempt to modify a readonly table: a function cannot \
    change globals or the tables of its library. Keep state in keys.";
/// How Luau's error for a write to a frozen table ends.
pub(crate) const READ_ONLY_ERROR: &[u8] = b"attempt to modify a readonly table";

pub(crate) fn is_read_only_error(raised: Value<'_>) -> bool {
    matches!(raised, Value::Text(text) if text.ends_with(READ_ONLY_ERROR))
}

/// The environment of a script: executes its commands and enforces its time limit.
pub trait Host {
    /// Executes a command, and returns its reply in RESP2 or RESP3.
    fn call(&mut self, words: &mut dyn Iterator<Item = &[u8]>, resp3: bool) -> &[u8];

    /// Whether [`Self::call`] can reply to this command now. If not, a [resumable
    /// run](crate::ResumableRun) is suspended, and asks again when it is resumed.
    fn is_ready(&mut self, _words: &mut dyn Iterator<Item = &[u8]>, _resp3: bool) -> bool {
        true
    }

    /// Whether a command with this name exists.
    fn knows(&self, name: &[u8]) -> bool;

    /// Whether the script's user has the permissions for a known command.
    fn may_call(&mut self, _words: &mut dyn Iterator<Item = &[u8]>) -> bool {
        true
    }

    /// The error that aborts the script now, if any; the script cannot catch it. Called every few
    /// steps, and after a command has failed.
    fn end(&mut self) -> Option<String>;

    /// Takes a line of `redis.log`.
    fn log(&mut self, line: LogLine) {
        line.write();
    }
}

/// The error that a native function raises.
#[derive(Debug)]
pub(crate) enum NativeError {
    /// A message, which gets the caller's line as a prefix.
    Text(String),
    /// A "bad argument" message about the argument at this index, with the caller's line as a
    /// prefix.
    Argument(usize, String),
    /// An error reply, without its code `ERR`.
    Reply(&'static str),
    /// The error value to raise is already on top of the Lua stack.
    TopOfStack,
    /// The run is aborted.
    Abort,
    /// No error: the run is suspended.
    Suspend,
}

impl From<&str> for NativeError {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<String> for NativeError {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

/// The settings of `cjson`. Each run starts with the defaults, since the next run may be on another
/// node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct JsonSettings {
    /// The arguments of `encode_sparse_array`: whether a sparse array becomes an object, the
    /// maximum length per item, and the length that is always allowed.
    pub(crate) sparse_array_options: [usize; 3],
    pub(crate) encode_depth_max: usize,
    pub(crate) decode_depth_max: usize,
    /// The significant digits with which numbers are encoded.
    pub(crate) encode_number_precision: usize,
    /// How NaN and infinity are encoded: 0 for an error, 1 written out, 2 as `null`.
    pub(crate) encode_invalid_numbers: usize,
    /// Nonzero if decoding accepts numbers that JSON forbids, such as hexadecimal, `inf` and `nan`.
    pub(crate) decode_invalid_numbers: usize,
    /// The setting `cjson.encode_keep_buffer`, which scripts can set and read, without any effect.
    pub(crate) ignored_encode_keep_buffer: usize,
}

impl Default for JsonSettings {
    fn default() -> Self {
        Self {
            sparse_array_options: [0, 2, 10],
            encode_depth_max: TABLE_NESTING_DEPTH_MAX,
            decode_depth_max: TABLE_NESTING_DEPTH_MAX,
            encode_number_precision: 14,
            encode_invalid_numbers: 0,
            decode_invalid_numbers: 1,
            ignored_encode_keep_buffer: 1,
        }
    }
}

/// Maximum nesting of tables that are read or written: each level takes a native stack frame.
pub(crate) const TABLE_NESTING_DEPTH_MAX: usize = 1000;

/// The state that native functions share during one run of a script: its host, its settings, and
/// why it is aborted.
pub(crate) struct ScriptRun<'a> {
    pub(crate) host: &'a mut dyn Host,
    pub(crate) memory_limit: MemoryLimit,
    /// What error messages call the running code, in front of a line number.
    pub(crate) chunk_name: &'static str,
    /// Whether commands reply to the script in RESP3.
    pub(crate) resp3: bool,
    pub(crate) cjson_settings: JsonSettings,
    /// The VM's state of `math.random`, which outlives the run.
    pub(crate) random_state: &'a mut u64,
    pub(crate) lines_logged: usize,
    /// The line at which an uncaught error was raised.
    pub(crate) error_line: Option<u32>,
    /// The error reply that ends the run, once the host or a limit has aborted it.
    pub(crate) abort_reason: Option<String>,
    /// Set in a resumable run: whether it waits for the reply to a command.
    pub(crate) awaits_reply: Option<bool>,
    /// Whether the code can reach frozen tables that are writable in Redis.
    pub(crate) has_library_tables: bool,
    /// Counts the iterations of loops in native functions, for the periodic abort check.
    native_step_count: u32,
}

impl<'a> ScriptRun<'a> {
    pub(crate) fn new(
        host: &'a mut dyn Host,
        random_state: &'a mut u64,
        chunk_name: &'static str,
        memory_limit: MemoryLimit,
    ) -> Self {
        let cjson_settings = JsonSettings::default();
        Self {
            host,
            memory_limit,
            chunk_name,
            resp3: false,
            cjson_settings,
            random_state,
            lines_logged: 0,
            error_line: None,
            abort_reason: None,
            awaits_reply: None,
            has_library_tables: false,
            native_step_count: 0,
        }
    }

    /// Counts a step of native code, polls the host every few steps, and returns whether the run is
    /// aborted.
    #[inline]
    fn count_step(&mut self) -> bool {
        self.native_step_count = self.native_step_count.wrapping_add(1);
        if self.native_step_count.is_multiple_of(STEPS_PER_ABORT_CHECK as u32) {
            self.poll_abort();
        }
        self.abort_reason.is_some()
    }

    /// Aborts the run, and returns the error to raise. An earlier reason is kept.
    pub(crate) fn abort(&mut self, reason: &str) -> NativeError {
        self.abort_reason.get_or_insert_with(|| reason.to_owned());
        NativeError::Abort
    }

    /// Asks the host whether to abort, and records its reason. Does nothing if already aborted.
    pub(crate) fn poll_abort(&mut self) {
        if self.abort_reason.is_none() {
            self.abort_reason = self.host.end();
        }
    }

    /// Counts one iteration of a native loop, and checks the time and memory limits. `bytes` is the
    /// size of the loop's own buffer.
    pub(crate) fn check_limits(&mut self, stack: &Stack, bytes: usize) -> Result<(), NativeError> {
        let excess = stack.memory_bytes().checked_sub(self.memory_limit.heap_bytes_max());
        if bytes > self.memory_limit.bytes() || excess.is_some_and(|it| it > stack.library_bytes())
        {
            self.abort_reason = Some(self.memory_limit.error());
        }
        if self.count_step() { Err(NativeError::Abort) } else { Ok(()) }
    }
}
