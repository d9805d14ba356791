//! Waits for blocking work in a way that a signal can end.

use std::io::{self, ErrorKind};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use crate::deadline::Deadline;
use crate::interrupt;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Runs `work` on a thread, which is abandoned after `timeout`, or `grace` after a signal.
pub(super) fn interruptibly<T: Send + 'static>(
    timeout: Duration,
    grace: Duration,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let (sender, receiver) = mpsc::channel();
    thread::Builder::new().spawn(move || drop(sender.send(work())))?;
    let mut deadline = Deadline::after(timeout);
    while let Some(left) = deadline.remaining() {
        if interrupt::is_requested() && left > grace {
            deadline = Deadline::after(grace);
        }
        match receiver.recv_timeout(POLL_INTERVAL) {
            Err(RecvTimeoutError::Timeout) => {}
            result => return result.map_err(io::Error::other),
        }
    }
    Err(ErrorKind::TimedOut.into())
}
