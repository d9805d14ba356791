//! A safe wrapper around Luau's C API.
//!
//! One rule makes it safe: no call from Rust into Luau raises an error. Tables are accessed raw,
//! conditions that Luau would refuse are checked first, and allocations fail only while Lua code
//! runs. Errors of native (Rust) functions are raised by `raise.c`, after the function has
//! returned.

mod stack;
mod state;
#[cfg(test)]
mod tests;

pub(crate) use stack::{Bytecode, DebugInfo, RegistryRef, Stack, Value};
pub use state::MEMORY_BYTES_MAX;
pub(crate) use state::{Embedder, STEPS_PER_ABORT_CHECK, State};
