//! Redis-compatible Lua scripting, run on Luau with time and memory limits.
//!
//! A [`Machine`] compiles scripts, caches them, and runs them. It knows no keys and no clock: its
//! [`Host`] executes the commands that a script calls, and decides when time is up.

mod header;
mod libraries;
mod luau;
mod machine;
mod memory_limit;
mod number;
mod preprocess;
mod reply;
mod run;
#[cfg(test)]
mod tests;

pub use header::{FunctionFlags, Header};
pub use libraries::LogLine;
pub use luau::MEMORY_BYTES_MAX;
pub use machine::{
    Code, FunctionCode, Input, Machine, Registration, ResumableRun, STACK_BYTES, Script,
    SharedBytecode, TEXT_BYTES_MAX,
};
pub use memory_limit::MemoryLimit;
pub use preprocess::calls::{DeclaredKeyCall, declared_key_calls};
pub use preprocess::extensions::{luau_extension_line, server_global_line};
pub use preprocess::functions::FunctionLiterals;
pub use preprocess::results::may_use_reply_of;
pub use run::Host;

/// A script's SHA-1 in lowercase hexadecimal, as `EVALSHA` takes it.
pub fn sha1_hex(text: &[u8]) -> String {
    sha1_smol::Sha1::from(text).digest().to_string()
}
