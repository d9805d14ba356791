//! What the process list shows: the name by which a program was started, and no password.
//!
//! Redis overwrites its arguments, which needs unsafe code. These programs replace themselves
//! instead, and pass the arguments in their environment, which other users cannot read.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{self, Command};
use std::{env, fs, io, iter};

use crate::exit::print_stderr;

/// What is shown in place of a secret.
pub const REDACTED: &str = "REDACTED";

/// The command line as it was given, with the program's name and any hidden secrets.
pub fn arguments() -> Vec<OsString> {
    let hidden: Vec<_> = (0..usize::MAX).map_while(|index| env::var_os(variable(index))).collect();
    if hidden.is_empty() { env::args_os().collect() } else { hidden }
}

/// Makes the process list show `words`, the first of which is the program's name. Unless it does
/// already, the program starts over in this process, so call this first.
/// If it cannot, it prints a warning and continues.
pub fn show(words: &[OsString]) {
    if env::var_os(variable(0)).is_some() || words == arguments() {
        return;
    }
    let error = match this_program() {
        Ok(_) if is_run_by_loader() => io::Error::other("a loader or emulator runs this program"),
        Ok(mut command) => {
            command.envs(env::args_os().enumerate().map(|(index, word)| (variable(index), word)));
            command.args(words.iter().skip(1)).exec()
        }
        Err(error) => error,
    };
    print_stderr(&format!("warning: cannot hide a password from the process list: {error}\n"));
}

/// Whether the kernel has started another program, such as `ld.so`, QEMU or Valgrind. The last two
/// emulate `/proc/self/cmdline`, so this reads the thread's file.
fn is_run_by_loader() -> bool {
    let own = env::args_os().flat_map(|word| word.into_vec().into_iter().chain([0]));
    fs::read("/proc/thread-self/cmdline").is_ok_and(|started| own.ne(started))
}

/// A command line without the logins in its URLs, a client's password, and the values of the long
/// flags whose names are `is_secret`.
pub fn redact(words: &[OsString], is_secret: impl Fn(&str) -> bool) -> Vec<OsString> {
    let takes_secret = |flag: &str| {
        matches!(flag, "-a" | "--pass" | "--password")
            || flag.strip_prefix("--").is_some_and(&is_secret)
    };
    let redact_word = |(index, word): (usize, &OsString)| {
        let text = word.to_string_lossy();
        if index > 0 && takes_secret(&words[index - 1].to_string_lossy()) {
            REDACTED.into()
        } else if text.starts_with("-a") && text != "-a" {
            format!("-a{REDACTED}").into()
        } else if let Some((flag, _)) = text.split_once('=').filter(|it| takes_secret(it.0)) {
            format!("{flag}={REDACTED}").into()
        } else if let Some((scheme, rest)) = text.split_once("://")
            && let Some((_, location)) = rest.rsplit_once('@')
        {
            format!("{scheme}://{REDACTED}@{location}").into()
        } else {
            word.clone()
        }
    };
    words.iter().enumerate().map(redact_word).collect()
}

/// Runs this program through the link that has started it, whose name `pgrep redis-server` finds.
///
/// # Errors
///
/// The system does not tell the program's path.
pub fn this_program() -> io::Result<Command> {
    let (file, name) = (env::current_exe()?, env::args_os().next().unwrap_or_default());
    let search_path = env::var_os("PATH").unwrap_or_default();
    // The working directory may be one in which other users can replace a link.
    let link = iter::once(PathBuf::new())
        .chain(env::split_paths(&search_path))
        .map(|directory| directory.join(&name))
        .filter(|path| path.is_absolute())
        .find(|path| path.canonicalize().is_ok_and(|target| target == file));
    let mut command = Command::new(link.unwrap_or(file));
    command.arg0(name);
    Ok(command)
}

/// The name has the process id, so that a child does not take these arguments for its own.
fn variable(index: usize) -> String {
    format!("_PICCOLO_ARGUMENT_{}_{index}", process::id())
}
