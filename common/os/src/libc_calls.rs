//! Calls that both Linux and macOS have, but for which rustix has no wrapper.
#![expect(unsafe_code, reason = "calls libc")]

use std::ffi::c_int;
use std::os::fd::{AsFd, AsRawFd};
use std::time::Duration;
use std::{io, mem};

#[cfg(not(target_os = "macos"))]
use libc::TCP_NOTSENT_LOWAT;

/// The libc crate lacks it (source: `netinet/tcp.h`).
#[cfg(target_os = "macos")]
const TCP_NOTSENT_LOWAT: c_int = 0x201;

/// Makes a poll report the socket as writable only when the kernel has sent all written bytes.
///
/// # Errors
///
/// It is not a TCP socket or, on macOS, the connection was reset.
pub fn set_writable_only_when_sent(socket: impl AsFd) -> io::Result<()> {
    let (descriptor, bytes): (_, c_int) = (socket.as_fd().as_raw_fd(), 1);
    let (value, length) = ((&raw const bytes).cast(), size_of_val(&bytes) as libc::socklen_t);
    // SAFETY: the descriptor is open, and the value has this length.
    let status = unsafe {
        libc::setsockopt(descriptor, libc::IPPROTO_TCP, TCP_NOTSENT_LOWAT, value, length)
    };
    if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// What a process can learn about itself without `/proc`.
#[derive(Clone, Copy, Debug)]
pub struct ResourceUsage {
    /// CPU time in user mode.
    pub user_time: Duration,
    /// CPU time in the kernel.
    pub system_time: Duration,
    /// The resident set size on macOS; on Linux, its peak.
    pub resident_bytes: u64,
}

impl ResourceUsage {
    /// The usage of this process; `None` if the system refuses the call.
    pub fn read() -> Option<Self> {
        // SAFETY: the struct has only integers, and the call writes only to it.
        let usage = unsafe {
            let mut usage: libc::rusage = mem::zeroed();
            (libc::getrusage(libc::RUSAGE_SELF, &raw mut usage) == 0).then_some(usage)
        }?;
        let [user_time, system_time] = [usage.ru_utime, usage.ru_stime]
            .map(|time| Duration::new(time.tv_sec as u64, time.tv_usec as u32 * 1000));
        #[cfg(target_os = "macos")]
        let resident_bytes = task_info()?.pti_resident_size;
        #[cfg(not(target_os = "macos"))]
        let resident_bytes = (usage.ru_maxrss as u64) << 10;
        Some(Self { user_time, system_time, resident_bytes })
    }
}

#[cfg(target_os = "macos")]
fn task_info() -> Option<libc::proc_taskinfo> {
    let (id, bytes) = (std::process::id() as c_int, size_of::<libc::proc_taskinfo>() as c_int);
    // SAFETY: the struct has only integers, and the call writes at most its size.
    unsafe {
        let mut info: libc::proc_taskinfo = mem::zeroed();
        let buffer = (&raw mut info).cast();
        (libc::proc_pidinfo(id, libc::PROC_PIDTASKINFO, 0, buffer, bytes) == bytes).then_some(info)
    }
}
