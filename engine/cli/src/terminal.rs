//! Terminal capabilities of stdout, and yes/no prompts.

use std::ffi::OsStr;
use std::io::{BufRead, IsTerminal, Write};

use rustix::process::getpgrp;
use rustix::termios::tcgetpgrp;

use super::Output;
use super::error::CliError;

/// Whether stdout understands ANSI escape sequences.
pub fn supports_ansi() -> bool {
    std::io::stdout().is_terminal() && is_ansi_term(std::env::var_os("TERM").as_deref())
}

/// Whether a terminal with this `TERM` understands ANSI escape sequences.
pub(crate) fn is_ansi_term(term: Option<&OsStr>) -> bool {
    term.is_none_or(|term| term != "dumb")
}

/// Whether to use colors on stdout (source: no-color.org).
pub fn is_colored() -> bool {
    supports_ansi() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

/// Whether a user can see a prompt and type the answer.
pub(super) fn is_interactive(output: Output) -> bool {
    output == Output::Table && std::io::stdin().is_terminal() && std::io::stdout().is_terminal()
}

/// Prompts with `question`. Any answer but yes is [`CliError::SaidNo`].
pub(super) fn confirm(
    question: &str,
    input: &mut dyn BufRead,
    out: &mut dyn Write,
) -> Result<(), CliError> {
    write!(out, "{question} [y/N] ").and_then(|()| out.flush()).map_err(CliError::Output)?;
    let mut answer = String::new();
    let read = input.read_line(&mut answer);
    let yes = ["y", "yes"].contains(&answer.trim().to_lowercase().as_str());
    if read.is_ok() && yes { Ok(()) } else { Err(CliError::SaidNo) }
}

/// Whether this process may use the terminal on its standard input. A background job that reads or
/// configures its controlling terminal is stopped.
pub fn is_foreground() -> bool {
    // The call fails for any other input.
    tcgetpgrp(std::io::stdin()).ok().is_none_or(|group| group == getpgrp())
}
