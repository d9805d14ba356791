//! The process group of everything that `piccolo dev` starts.
//!
//! The group is not the terminal's, so Ctrl-C reaches `dev` alone, which signals each child once.
//! Its leader is a watchdog that stops the group if `dev` dies without doing so, as by SIGKILL.

use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};

/// `read` returns when `dev` exits and thereby closes the pipe. SIGTERM comes first so that nodes
/// flush their WAL. A parent-death signal would need `pre_exec`, and would miss cargo's children.
const WATCHDOG: &str = "trap '' HUP TERM; read -r line; kill -TERM 0; sleep 3; kill -KILL 0";

/// Dropping it kills what is left of the group.
#[derive(Debug)]
pub(super) struct Group {
    /// `None` on a system without a shell: then each child has a group of its own.
    watchdog: Option<Child>,
}

impl Group {
    pub(super) fn new() -> Self {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", WATCHDOG]).process_group(0);
        shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Self { watchdog: shell.spawn().ok() }
    }

    /// Starts `command` as a member.
    pub(super) fn spawn(&self, command: &mut Command) -> std::io::Result<Child> {
        command.process_group(self.watchdog.as_ref().map_or(0, |shell| shell.id() as i32)).spawn()
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(watchdog) = &mut self.watchdog {
            // The id cannot be reused before the watchdog is waited for.
            kill_process_group(Pid::from_child(watchdog), Signal::KILL).unwrap_or_default();
            drop(watchdog.wait());
        }
    }
}
