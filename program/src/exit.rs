//! How a program ends that cannot go on: with one line on standard error, and an exit code.

use std::io::Write;
use std::process::ExitCode;

use crate::text::escaped;

/// Exit code of a program that was called wrongly.
pub const USAGE: u8 = 2;

/// Says in one line, behind the name of the `program`, what is wrong.
pub fn fail(program: &str, message: &str, code: u8) -> ExitCode {
    say(&format!("{program}: {}\n", escaped(message)));
    ExitCode::from(code)
}

/// Prints all that the `program` was asked for.
pub fn print(program: &str, text: impl AsRef<[u8]>) -> ExitCode {
    match std::io::stdout().write_all(text.as_ref()) {
        Ok(()) => ExitCode::SUCCESS,
        // `cerializer --help | head -1` is no error.
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(error) => fail(program, &format!("cannot print: {error}"), 1),
    }
}

/// Writes to standard error. If that is closed, as in `piccolo members 2>&1 | head -0`, nobody is
/// there to be told, and the exit code says enough.
pub fn say(text: &str) {
    std::io::stderr().write_all(text.as_bytes()).unwrap_or_default();
}

/// What clap has to say about a wrong command line, in one line without its "error: ".
pub fn one_line(error: &clap::Error) -> String {
    let text = error.to_string();
    let lines = text.lines().map(str::trim);
    let told: Vec<&str> = lines
        .take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more"))
        .filter(|line| !line.is_empty())
        .collect();
    let joined = told.join(" ").replace(" tip: ", "; ");
    joined.strip_prefix("error: ").unwrap_or(&joined).to_owned()
}
