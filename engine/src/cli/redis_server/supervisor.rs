//! What a process supervisor watches: the pid file, systemd's notification socket, or the SIGSTOP
//! that upstart expects.

use std::ffi::{OsStr, OsString};
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::{env, fs, io, process};

use signal_hook::consts::SIGSTOP;
use signal_hook::low_level::raise;

use crate::config::redis::ProcessSettings;

/// Removes the pid file when it is dropped. As in Redis, no failure here stops the server.
pub(super) struct Supervisor {
    pid_file: Option<PathBuf>,
    notify_socket: Option<OsString>,
    is_upstart: bool,
}

impl Supervisor {
    pub(super) fn new(settings: &ProcessSettings) -> Self {
        let notify_socket = env::var_os("NOTIFY_SOCKET").filter(|_| settings.notifies_systemd);
        let is_upstart = settings.notifies_upstart
            && notify_socket.is_none()
            && env::var_os("UPSTART_JOB").is_some();
        Self { pid_file: settings.pid_file.clone(), notify_socket, is_upstart }
    }

    /// Whether a supervisor has started the process, and would lose track of a daemon.
    pub(super) fn is_present(&self) -> bool {
        self.notify_socket.is_some() || self.is_upstart
    }

    /// Stops the process until upstart continues it, for a job with `expect stop`.
    pub(super) fn notify_upstart(&self) {
        if self.is_upstart
            && let Err(error) = raise(SIGSTOP)
        {
            tracing::warn!("cannot notify upstart: {error}");
        }
    }

    /// Returns a warning if that fails.
    pub(super) fn write_pid_file(&self) -> Option<String> {
        let path = self.pid_file.as_ref()?;
        let error = fs::write(path, pid_line()).err()?;
        Some(format!("cannot write the pidfile {}: {error}", path.display()))
    }

    pub(super) fn notify(&self, state: &str) {
        if let Some(Err(error)) = self.notify_socket.as_deref().map(|socket| send(socket, state)) {
            tracing::warn!("cannot notify systemd at NOTIFY_SOCKET: {error}");
        }
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        // The file may be that of another server, which has the port.
        if let Some(path) = &self.pid_file
            && path.is_file()
            && fs::read_to_string(path).is_ok_and(|text| text == pid_line())
        {
            drop(fs::remove_file(path));
        }
    }
}

fn pid_line() -> String {
    format!("{}\n", process::id())
}

fn send(socket: &OsStr, state: &str) -> io::Result<usize> {
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &piccolo_os::unix_address(socket)?)
}
