//! The passes over a script's source before Luau compiles it.

pub(crate) mod aliases;
pub(crate) mod calls;
pub(crate) mod dialect;
pub(crate) mod extensions;
pub(crate) mod functions;
mod lexer;
pub(crate) mod nesting;
pub(crate) mod results;
