//! What the process list shows: the name by which the server was started, and no password.
//!
//! Redis overwrites its arguments, which needs unsafe code. This program replaces itself instead,
//! and passes them in its environment, which other users cannot read.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::{env, io, iter};

use crate::config::redis::Directive;
use crate::config::redis::syntax::Arguments;

/// Has all arguments, as JSON.
const VARIABLE: &str = "_PICCOLO_ARGUMENTS";

/// The arguments that count, if [`hide_passwords`] has started this process.
pub(super) fn hidden_arguments() -> Option<serde_json::Result<Vec<String>>> {
    env::var_os(VARIABLE).map(|json| serde_json::from_slice(json.as_encoded_bytes()))
}

/// Starts over in this process if an option shows a password. `words` end the command line.
pub(super) fn hide_passwords(words: &[String], parsed: &Arguments) -> io::Result<()> {
    if env::var_os(VARIABLE).is_some() || !parsed.options.iter().any(Directive::is_secret) {
        return Ok(());
    }
    let mut command = this_program()?;
    command.args(env::args_os().take(env::args_os().len() - words.len()).skip(1));
    command.args(&parsed.file).env(VARIABLE, serde_json::to_string(words)?);
    for option in parsed.options.iter().filter(|it| !it.is_secret()) {
        command.arg(format!("--{}", option.name)).args(&option.values);
    }
    Err(command.exec())
}

/// Runs this program through the link that has started it, whose name `pgrep redis-server` finds.
pub(super) fn this_program() -> io::Result<Command> {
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
