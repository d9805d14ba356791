//! Helpers for the messages that operators read: log lines, errors and the output of the CLI.
#![forbid(unsafe_code)]

pub mod escape;
pub mod log_limiter;
pub mod plural;
pub mod shell;
