//! The processes that `piccolo dev` starts, and their process group.

use std::io::Read;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::SyncSender;

use piccolo_cli::CliError;
use piccolo_program::exit::print_stderr;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use super::events::Event;
use super::input::lines;
use super::plan::ProcessPlan;

/// Maximum length of a line of a child's output; longer lines are split.
const LINE_BYTES_MAX: u64 = 64 << 10;

/// The shell script that kills all children of `dev` if `dev` dies. `read` returns when `dev` exits
/// and thereby closes the pipe. SIGTERM comes first so that nodes flush their WAL, and paused
/// nodes need SIGCONT for that. A parent-death signal would need `pre_exec`, and would miss cargo's
/// children.
const WATCHDOG_SCRIPT: &str =
    "trap '' HUP TERM; read -r line; kill -TERM 0; kill -CONT 0; sleep 3; kill -KILL 0";

/// A process that `dev` has started: a node, or the REST gateway cerializer.
#[derive(Debug)]
pub(super) struct Child {
    process: std::process::Child,
    are_warnings_muted: Arc<AtomicBool>,
    is_paused: bool,
}

impl Child {
    /// Starts the process and relays its output by line. [`Event::Exited`] follows the last line.
    /// It does not inherit the `PICCOLO_*` and `CERIALIZER_*` variables, except the CORS origins.
    pub(super) fn start(
        plan: ProcessPlan,
        group: &ProcessGroup,
        events: SyncSender<Event>,
    ) -> Result<Self, CliError> {
        let failed = |error| CliError::System { what: "start a process", error };
        let ProcessPlan { name, program, arguments } = plan;
        let (output, its_output) = std::io::pipe().map_err(failed)?;
        let mut command = Command::new(program);
        command
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(its_output.try_clone().map_err(failed)?)
            .stderr(its_output);
        for (variable, _) in std::env::vars_os() {
            if is_env_var_hidden_from_children(&variable.to_string_lossy()) {
                command.env_remove(&variable);
            }
        }
        let process = group.spawn(&mut command).map_err(failed)?;
        // Closes our write end of the pipe, so that reading ends when the child exits.
        drop(command);
        let are_warnings_muted = Arc::default();
        let (pid, prefix, muted) = (process.id(), name.clone(), Arc::clone(&are_warnings_muted));
        let copy = move || {
            let had_output = relay_output(output, &prefix, &muted);
            events.send(Event::Exited { pid, had_output }).unwrap_or_default();
        };
        std::thread::Builder::new().name(name).spawn(copy).map_err(failed)?;
        Ok(Self { process, are_warnings_muted, is_paused: false })
    }

    pub(super) fn pid(&self) -> u32 {
        self.process.id()
    }

    pub(super) fn is_running(&mut self) -> bool {
        matches!(self.process.try_wait(), Ok(None))
    }

    /// Hides its warnings from now on; errors are still shown.
    pub(super) fn mute_warnings(&self) {
        self.are_warnings_muted.store(true, Relaxed);
    }

    /// Sends SIGTERM, and resumes the process so that it can handle the signal.
    pub(super) fn terminate(&mut self) {
        self.signal(Signal::TERM);
        self.resume();
    }

    pub(super) fn pause(&mut self) {
        self.signal(Signal::STOP);
        self.is_paused = true;
    }

    /// Ends a pause, and returns whether there was one.
    pub(super) fn resume(&mut self) -> bool {
        self.signal(Signal::CONT);
        std::mem::take(&mut self.is_paused)
    }

    pub(super) fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Sends SIGKILL, unless the process has exited.
    pub(super) fn kill(&mut self) {
        self.process.kill().unwrap_or_default();
    }

    /// Waits for the exit. The error is the exit status in words, if that is not 0.
    pub(super) fn wait(&mut self) -> Result<(), String> {
        match self.process.wait() {
            Ok(status) if status.success() => Ok(()),
            Ok(status) => Err(status.to_string()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Sends the signal, unless the process has exited: its id may belong to another one by then.
    fn signal(&mut self, signal: Signal) {
        if self.is_running() {
            kill_process(Pid::from_child(&self.process), signal).unwrap_or_default();
        }
    }
}

/// The process group of all children. Dropping it kills what is left of the group.
///
/// The group is not the terminal's, so Ctrl-C reaches `dev` alone, which signals each child once.
/// Its leader is a watchdog that stops the group if `dev` dies without doing so, as by SIGKILL.
#[derive(Debug)]
pub(super) struct ProcessGroup {
    /// The shell that leads the group, and kills it if `dev` dies. `None` on a system without a
    /// shell: then each child has a group of its own.
    watchdog: Option<std::process::Child>,
}

impl ProcessGroup {
    /// Starts the watchdog shell that leads the group.
    pub(super) fn new() -> Self {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", WATCHDOG_SCRIPT]).process_group(0);
        shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Self { watchdog: shell.spawn().ok() }
    }

    /// Starts `command` as a member.
    pub(super) fn spawn(&self, command: &mut Command) -> std::io::Result<std::process::Child> {
        command.process_group(self.watchdog.as_ref().map_or(0, |shell| shell.id() as i32)).spawn()
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(watchdog) = &mut self.watchdog {
            // The id cannot be reused before the watchdog is waited for.
            kill_process_group(Pid::from_child(watchdog), Signal::KILL).unwrap_or_default();
            drop(watchdog.wait());
        }
    }
}

/// Copies a child's output to stderr, each line prefixed with the child's name. Returns whether
/// there was any output. Drops WARN lines while `is_muted` is set.
fn relay_output(output: impl Read, name: &str, is_muted: &AtomicBool) -> bool {
    let mut had_output = false;
    for line in lines(output, LINE_BYTES_MAX) {
        had_output = true;
        let is_hidden = is_muted.load(Relaxed) && line.split(' ').nth(1) == Some("WARN");
        if !is_hidden {
            // Keep reading even if stderr is closed, or the node would block on the pipe.
            print_stderr(&format!("{name} | {}\n", line.trim_end()));
        }
    }
    had_output
}

/// Whether to hide a variable from the children. Settings would conflict with the planned flags;
/// only those that `dev` never sets, and that applications depend on, are passed on.
fn is_env_var_hidden_from_children(variable: &str) -> bool {
    let is_setting = variable.starts_with("PICCOLO_") || variable.starts_with("CERIALIZER_");
    let passed = ["CERIALIZER_CORS_ORIGINS", "PICCOLO_KEY_GROUPS", "PICCOLO_SINGLE_SLOT_DATABASES"];
    is_setting && !passed.contains(&variable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exit_error_refers_to_output_only_if_there_was_some() {
        let message = |output: &[u8]| {
            let (node, status) = ("node-2".into(), "exit status: 1".into());
            let had_output = relay_output(output, "node-2", &AtomicBool::new(false));
            CliError::NodeEnded { node, status, spoke: had_output }.to_string()
        };
        let plain = "node-2 exited unexpectedly (exit status: 1)";
        assert_eq!(message(b""), plain);
        assert_eq!(message(b"so long\n"), format!("{plain}: see its output above"));
        assert_eq!(message(b"so lo"), format!("{plain}: see its output above"));
    }

    #[test]
    fn of_all_settings_only_the_origins_are_passed_on() {
        let variables = ["PICCOLO_JOIN", "CERIALIZER_TOKEN", "CERIALIZER_CORS_ORIGINS", "PATH"];
        assert_eq!(variables.map(is_env_var_hidden_from_children), [true, true, false, false]);
    }
}
