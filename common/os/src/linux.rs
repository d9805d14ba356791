//! The variant for Linux.

pub mod memory;
mod scheduler;

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::num::NonZeroU64;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use rustix::fs::{Advice, AtFlags, CWD, OFlags, fadvise, linkat};
use rustix::io::Errno;
use rustix::net::{SendFlags, sockopt};
use rustix::thread::{CpuSet, Pid, gettid, sched_getaffinity, sched_setaffinity};
use rustix::time::{
    ClockId, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};

pub use scheduler::set_batch_scheduling;

/// Whether the portable variant is in use.
pub const IS_PORTABLE: bool = false;

/// A monotonic clock that keeps running while the machine is suspended.
pub const BOOT_CLOCK: ClockId = ClockId::Boottime;

/// The flags with which sending to a closed connection returns an error, and ends no process.
pub const SEND_FLAGS: SendFlags = SendFlags::NOSIGNAL;

/// The error of a file system whose metadata is damaged.
pub const BAD_METADATA_ERRNO: Errno = Errno::UCLEAN;

const DESCRIPTORS: &str = "/proc/self/fd";

/// Makes a file or a directory durable.
///
/// # Errors
/// Those of `fsync`.
#[allow(clippy::disallowed_methods, reason = "Linux needs no fallback")]
pub fn sync_all(file: &File) -> io::Result<()> {
    file.sync_all()
}

/// As [`sync_all`], but it may omit metadata that no read needs.
///
/// # Errors
/// Those of `fdatasync`.
#[allow(clippy::disallowed_methods, reason = "Linux needs no fallback")]
pub fn sync_data(file: &File) -> io::Result<()> {
    file.sync_data()
}

/// Reads the file at `path` within `/proc`.
///
/// # Errors
///
/// It cannot be read, which is always so in the portable variant.
pub fn read_proc(path: &str) -> io::Result<String> {
    fs::read_to_string(["/proc/", path].concat())
}

/// The address of a Unix socket: a path, or `@` and a name in the abstract namespace.
///
/// # Errors
///
/// It is too long.
pub fn unix_address(text: &OsStr) -> io::Result<SocketAddr> {
    match text.as_encoded_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(text),
    }
}

/// Asks the kernel to drop the connection when sent bytes stay unacknowledged for `timeout`.
///
/// # Errors
///
/// It is not a TCP socket.
pub fn set_user_timeout(socket: impl AsFd, timeout: Duration) -> io::Result<()> {
    Ok(sockopt::set_tcp_user_timeout(socket, timeout.as_millis() as u32)?)
}

/// Asks the kernel to delay acknowledgments, until the connection is idle.
///
/// # Errors
///
/// It is not a TCP socket.
#[inline(never)]
pub fn delay_acks(socket: impl AsFd) -> io::Result<()> {
    Ok(sockopt::set_tcp_quickack(socket, false)?)
}

/// Asks for a larger read-ahead.
pub fn advise_sequential_reads(file: &File) {
    fadvise(file, 0, None, Advice::Sequential).unwrap_or_default();
}

/// Asks the kernel to drop the file's first `bytes` from the page cache.
pub fn drop_cached_pages(file: &File, bytes: NonZeroU64) {
    fadvise(file, 0, Some(bytes), Advice::DontNeed).unwrap_or_default();
}

/// Creates a file that vanishes when it is closed, unless [`link_unnamed_file`] names it. `None` if
/// that is impossible in `directory`.
pub fn create_unnamed_file(directory: &Path, mut options: OpenOptions) -> Option<File> {
    options.custom_flags(OFlags::TMPFILE.bits() as i32);
    if Path::new(DESCRIPTORS).is_dir() { options.open(directory).ok() } else { None }
}

/// Names a file from [`create_unnamed_file`].
///
/// # Errors
///
/// `path` exists, or cannot be created.
pub fn link_unnamed_file(file: &File, path: &Path) -> io::Result<()> {
    let unnamed = format!("{DESCRIPTORS}/{}", file.as_raw_fd());
    Ok(linkat(CWD, unnamed, CWD, path, AtFlags::SYMLINK_FOLLOW)?)
}

/// The kernel's id of the calling thread, if threads can be pinned.
pub fn thread_id() -> Option<Pid> {
    Some(gettid())
}

/// The cores to which the calling thread can be pinned, in ascending order.
pub fn allowed_cores() -> Vec<usize> {
    let allowed = sched_getaffinity(None).unwrap_or_default();
    (0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core)).collect()
}

/// Restricts a thread to some of the [`allowed_cores`].
///
/// # Errors
///
/// The thread has ended, or may use none of these cores.
pub fn set_affinity(thread: Pid, cores: &[usize]) -> io::Result<()> {
    let mut set = CpuSet::new();
    for core in cores {
        set.set(*core);
    }
    Ok(sched_setaffinity(Some(thread), &set)?)
}

/// A one-shot timer that ends a poll, more precisely than epoll's milliseconds. The poll must
/// include [`Self::descriptor`], edge-triggered, and take its timeout from [`Self::poll_timeout`].
#[derive(Debug)]
pub struct Timer(OwnedFd);

impl Timer {
    /// A timer that is not armed.
    ///
    /// # Errors
    ///
    /// Too many files are open.
    pub fn new() -> io::Result<Self> {
        Ok(Self(timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::NONBLOCK)?))
    }

    /// A descriptor that becomes readable at the deadline. It never has to be read.
    pub fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        Some(self.0.as_fd())
    }

    /// Replaces the deadline, which is a time of [`ClockId::Monotonic`].
    ///
    /// # Errors
    ///
    /// The deadline is out of range.
    #[inline]
    pub fn arm(&mut self, deadline: Duration) -> io::Result<()> {
        // Zero would disarm the timer.
        let value = deadline.max(Duration::from_nanos(1)).try_into().map_err(io::Error::other)?;
        let once = Itimerspec { it_interval: Timespec::default(), it_value: value };
        timerfd_settime(&self.0, TimerfdTimerFlags::ABSTIME, &once)?;
        Ok(())
    }

    /// The timeout of the next poll, if the timer needs one.
    #[inline]
    pub fn poll_timeout(&mut self) -> Option<Duration> {
        None
    }
}
