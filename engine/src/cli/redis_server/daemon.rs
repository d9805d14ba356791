//! `daemonize yes`. The program starts itself again, since `fork` is unsafe.
//!
//! The daemon reads the directives from its standard input, because their source may have been a
//! pipe. Its standard error goes to the parent, whose exit code tells whether it became ready.

use std::env;
use std::io::{self, BufRead, BufReader, Write};
use std::process::{ExitCode, Stdio};

use piccolo_program::exit::print_stderr;

use super::sources::Loaded;

/// Set in the daemon.
const VARIABLE: &str = "_PICCOLO_DAEMON";
/// On standard error, where no message has this byte.
const READY: u8 = 0;

pub(super) fn is_this_process() -> bool {
    env::var_os(VARIABLE).is_some()
}

/// In the parent: starts the daemon, and waits until it is ready or has failed.
pub(super) fn start(loaded: &Loaded) -> io::Result<ExitCode> {
    let mut command = piccolo_program::process_list::this_program()?;
    command.args(env::args_os().skip(1)).env(VARIABLE, "1");
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut daemon = command.spawn()?;
    daemon.stdin.take().expect("it is piped").write_all(&serde_json::to_vec(loaded)?)?;
    let mut message = Vec::new();
    BufReader::new(daemon.stderr.take().expect("it is piped")).read_until(READY, &mut message)?;
    if message.last() == Some(&READY) {
        return Ok(ExitCode::SUCCESS);
    }
    let status = daemon.wait()?;
    if message.is_empty() {
        return Err(io::Error::other(format!("the server has ended with {status}: see logfile")));
    }
    print_stderr(&String::from_utf8_lossy(&message));
    Ok(super::FAILURE.into())
}

/// In the daemon: leaves the terminal's session, and returns the parent's directives.
pub(super) fn detach() -> io::Result<Loaded> {
    rustix::process::setsid()?;
    Ok(serde_json::from_reader(io::stdin().lock())?)
}

/// Lets the parent exit, if this is a daemon.
pub(super) fn release_parent() {
    if is_this_process() {
        // The parent may have been interrupted.
        io::stderr().write_all(&[READY]).unwrap_or_default();
    }
}
