//! Luau behind a safe interface.
//!
//! One rule makes it so: nothing that Rust asks of Luau raises an error. Tables are read and
//! written raw, what Luau would refuse is looked for first, and memory is refused only while a
//! script itself runs. Errors of functions in Rust are raised by `raise.c`, after they have
//! returned.

mod stack;
mod state;
#[cfg(test)]
mod tests;

pub(crate) use stack::{Kept, Stack, Value};
pub use state::MEMORY_BYTES_MAX;
pub(crate) use state::{Guest, HEAP_BYTES_MAX, STEPS_PER_LOOK, State};
