//! Fatal errors: one line on standard error, and an exit code.

use std::io::Write;
use std::process::ExitCode;

use crate::logger;
use crate::text::escaped;

/// Exit code for a usage error.
pub const USAGE: u8 = 2;

/// Prints `program: message` as one line on standard error, after any queued log lines, and
/// returns the exit code.
pub fn fail(program: &str, message: &str, code: u8) -> ExitCode {
    let line = format!("{program}: {}\n", escaped(message));
    if !logger::write_fatal(program, message, &line) {
        print_stderr(&line);
    }
    ExitCode::from(code)
}

/// Prints the program's whole output on standard output. Returns success, even on a closed pipe;
/// any other write error is reported and gives exit code 1.
pub fn print(program: &str, text: impl AsRef<[u8]>) -> ExitCode {
    match std::io::stdout().write_all(text.as_ref()) {
        Ok(()) => ExitCode::SUCCESS,
        // `cerializer --help | head -1` is not an error.
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(error) => fail(program, &format!("cannot print: {error}"), 1),
    }
}

/// Writes to standard error. Ignores a failure, as in `piccolo members 2>&1 | head -0`: there is
/// nowhere to report it, and the exit code suffices.
pub fn print_stderr(text: &str) {
    std::io::stderr().write_all(text.as_bytes()).unwrap_or_default();
}

/// Formats clap's usage error as one line, without the "error: " prefix.
pub fn one_line(error: &clap::Error) -> String {
    let text = error.to_string();
    let lines = text.lines().map(str::trim);
    let message_lines: Vec<&str> = lines
        .take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more"))
        .filter(|line| !line.is_empty())
        .collect();
    let joined = message_lines.join(" ").replace(" tip: ", "; ");
    joined.strip_prefix("error: ").unwrap_or(&joined).to_owned()
}
