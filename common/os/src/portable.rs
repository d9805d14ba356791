//! The variant for macOS. `linux.rs` documents each item; the comments here say how it differs.
#![allow(clippy::missing_errors_doc, reason = "`linux.rs` lists the errors")]

pub mod memory;

use std::ffi::OsStr;
use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind};
use std::num::NonZeroU64;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::SendFlags;
use rustix::process::Pid;
use rustix::time::{ClockId, clock_gettime};

/// This is the portable variant.
pub const IS_PORTABLE: bool = true;

/// On macOS this clock counts sleep, unlike that of `Instant` (source: clock_gettime(3)).
pub const BOOT_CLOCK: ClockId = ClockId::Monotonic;

/// Rust programs ignore SIGPIPE. On macOS, mio and socket2 also set `SO_NOSIGPIPE`.
pub const SEND_FLAGS: SendFlags = SendFlags::empty();

/// POSIX has no separate number for it.
pub const BAD_METADATA_ERRNO: Errno = Errno::IO;

/// On macOS this is `F_FULLFSYNC`, or `fsync` on a volume that lacks it, such as an SMB share.
#[allow(clippy::disallowed_methods, reason = "this adds the fallback")]
pub fn sync_all(file: &File) -> io::Result<()> {
    file.sync_all().or_else(|error| fsync_if_unsupported(file, error))
}

/// macOS has no cheaper call than that of [`sync_all`].
pub fn sync_data(file: &File) -> io::Result<()> {
    sync_all(file)
}

/// Always fails.
pub fn read_proc(_path: &str) -> io::Result<String> {
    Err(io::Error::new(ErrorKind::Unsupported, "only Linux has this file"))
}

/// Every address is a path.
pub fn unix_address(text: &OsStr) -> io::Result<SocketAddr> {
    SocketAddr::from_pathname(text)
}

/// Keeps the system's longer timeout.
pub fn set_user_timeout(_socket: impl AsFd, _timeout: Duration) -> io::Result<()> {
    Ok(())
}

/// Leaves acknowledgments to the system.
pub fn delay_acks(_socket: impl AsFd) -> io::Result<()> {
    Ok(())
}

/// Keeps the system's read-ahead.
pub fn advise_sequential_reads(_file: &File) {}

/// Leaves the pages cached: they count against no container's limit.
pub fn drop_cached_pages(_file: &File, _bytes: NonZeroU64) {}

/// POSIX cannot name a file that has no name, so this creates none.
pub fn create_unnamed_file(_directory: &Path, _options: OpenOptions) -> Option<File> {
    None
}

/// Always fails.
pub fn link_unnamed_file(_file: &File, _path: &Path) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// `None`, because macOS cannot pin threads.
pub fn thread_id() -> Option<Pid> {
    None
}

/// Always empty.
pub fn allowed_cores() -> Vec<usize> {
    Vec::new()
}

/// Always fails.
pub fn set_affinity(_thread: Pid, _cores: &[usize]) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// Always fails.
pub fn set_batch_scheduling(_thread: Pid, _is_batch: bool) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// Shortens the poll's timeout, which kqueue takes in nanoseconds.
#[derive(Debug)]
pub struct Timer {
    deadline: Option<Duration>,
}

impl Timer {
    /// Never fails.
    pub fn new() -> io::Result<Self> {
        Ok(Self { deadline: None })
    }

    /// There is none.
    pub fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    /// Never fails.
    pub fn arm(&mut self, deadline: Duration) -> io::Result<()> {
        self.deadline = Some(deadline);
        Ok(())
    }

    /// The time until the deadline. After the deadline it is zero once, and then `None`.
    pub fn poll_timeout(&mut self) -> Option<Duration> {
        let deadline = self.deadline?;
        let now = clock_gettime(ClockId::Monotonic).try_into().unwrap_or_default();
        if deadline <= now {
            self.deadline = None;
        }
        Some(deadline.saturating_sub(now))
    }
}

/// After any other error, written data may be lost although a second call succeeds.
fn fsync_if_unsupported(file: &File, error: io::Error) -> io::Result<()> {
    if Errno::from_io_error(&error) != Some(Errno::NOTSUP) {
        return Err(error);
    }
    Ok(rustix::io::retry_on_intr(|| rustix::fs::fsync(file))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unsupported_full_sync_falls_back_to_fsync() {
        let directory = File::open(std::env::temp_dir()).unwrap();
        assert!(fsync_if_unsupported(&directory, Errno::NOTSUP.into()).is_ok());
        assert!(fsync_if_unsupported(&directory, Errno::IO.into()).is_err());
    }

    #[test]
    fn a_failure_of_the_fallback_is_reported() {
        let pipe = std::os::fd::OwnedFd::from(io::pipe().unwrap().1);
        assert!(fsync_if_unsupported(&pipe.into(), Errno::NOTSUP.into()).is_err());
    }
}
