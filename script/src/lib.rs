//! The Lua scripts of Redis' clients, run on Luau within limits of time and memory.
//!
//! A [`Machine`] compiles texts, keeps them compiled, and runs them. It knows no keys and no clock:
//! its [`Host`] executes the commands that a script calls, and says when time is up.

mod dialect;
mod header;
mod lexer;
mod libraries;
mod luau;
mod machine;
mod nesting;
mod number;
mod reply;
mod run;
mod shortest;
#[cfg(test)]
mod tests;

pub use header::Header;
pub use luau::MEMORY_BYTES_MAX;
pub use machine::{Input, Machine, STACK_BYTES, Script, TEXT_BYTES_MAX};
pub use run::Host;
pub use shortest::Shortest;

/// The name of a text: its SHA-1 in small hexadecimal digits.
pub fn name_of(text: &[u8]) -> String {
    sha1_smol::Sha1::from(text).digest().to_string()
}
