//! One run of a script: whom it calls, what it has set, and why it must end.

use crate::luau::{HEAP_BYTES_MAX, MEMORY_BYTES_MAX, STEPS_PER_LOOK, Stack};

pub(crate) const STARVED: &str = "LIMIT Script ended: it needs more than 64 MiB of memory.";

/// What a script runs in.
pub trait Host {
    /// Executes a command, and returns its reply in that version of the protocol.
    fn call(&mut self, words: &mut dyn Iterator<Item = &[u8]>, resp3: bool) -> &[u8];

    /// Whether there is a command of this name.
    fn knows(&self, name: &[u8]) -> bool;

    /// The error with which the script ends now, whatever it catches. Asked every few steps, and
    /// after a command has failed.
    fn end(&mut self) -> Option<String>;
}

/// Why a function in Rust has no result.
#[derive(Debug)]
pub(crate) enum Raise {
    /// A string, behind the line of the call.
    Text(String),
    /// The same, about the argument at a place.
    Argument(usize, String),
    /// An error reply, without its code `ERR`.
    Reply(&'static str),
    /// The last value of the stack.
    Last,
    /// The run ends.
    End,
}

impl From<&str> for Raise {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

/// What `cjson` is set to. Each run begins with the defaults, since the next may be on another
/// node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct JsonSettings {
    /// Whether a sparse array becomes an object; its length per item; the length that always goes.
    pub(crate) sparse: [usize; 3],
    pub(crate) encode_depth: usize,
    pub(crate) decode_depth: usize,
    pub(crate) precision: usize,
    /// Off, on, or as `null`.
    pub(crate) encodes_invalid: usize,
    pub(crate) decodes_invalid: usize,
    /// Has no effect.
    pub(crate) keeps_buffer: usize,
}

impl Default for JsonSettings {
    fn default() -> Self {
        Self {
            sparse: [0, 2, 10],
            encode_depth: DEPTH_MAX,
            decode_depth: DEPTH_MAX,
            precision: 14,
            encodes_invalid: 0,
            decodes_invalid: 1,
            keeps_buffer: 1,
        }
    }
}

/// Tables within tables that are read or written at most: each takes a frame of the thread's stack.
pub(crate) const DEPTH_MAX: usize = 1000;

/// One run of a script.
pub(crate) struct Run<'a> {
    pub(crate) host: &'a mut dyn Host,
    /// In which commands answer the script.
    pub(crate) resp3: bool,
    pub(crate) json: JsonSettings,
    pub(crate) random: &'a mut u64,
    pub(crate) lines_logged: usize,
    /// At which an error was raised that nobody caught.
    pub(crate) line: Option<u32>,
    pub(crate) end: Option<String>,
    steps: u32,
}

impl<'a> Run<'a> {
    pub(crate) fn new(host: &'a mut dyn Host, random: &'a mut u64) -> Self {
        let json = JsonSettings::default();
        Self { host, resp3: false, json, random, lines_logged: 0, line: None, end: None, steps: 0 }
    }

    /// Counts a step of Rust, and returns whether the run ends.
    #[inline]
    fn step(&mut self) -> bool {
        self.steps = self.steps.wrapping_add(1);
        if self.steps.is_multiple_of(STEPS_PER_LOOK as u32) {
            self.ask_host();
        }
        self.end.is_some()
    }

    pub(crate) fn ask_host(&mut self) {
        if self.end.is_none() {
            self.end = self.host.end();
        }
    }

    /// A step of a loop in Rust, which has so many bytes of its own.
    pub(crate) fn go_on(&mut self, stack: &Stack, bytes: usize) -> Result<(), Raise> {
        if bytes > MEMORY_BYTES_MAX || stack.memory_bytes() > HEAP_BYTES_MAX {
            self.end = Some(STARVED.to_owned());
        }
        if self.step() { Err(Raise::End) } else { Ok(()) }
    }
}
