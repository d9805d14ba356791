//! The scheduling policy of threads, for which rustix has no wrapper.
#![expect(unsafe_code, reason = "calls libc")]

use std::ffi::{c_int, c_long};
use std::io;

use rustix::thread::Pid;

/// Switches a thread from the default policy to `SCHED_BATCH`, or back.
///
/// # Errors
///
/// The thread does not have the opposite policy, for example because an operator has chosen one.
pub fn set_batch_scheduling(thread: Pid, is_batch: bool) -> io::Result<()> {
    let [old, new] = [!is_batch, is_batch]
        .map(|it| c_long::from(if it { libc::SCHED_BATCH } else { libc::SCHED_OTHER }));
    let (thread, priority): (_, c_int) = (c_long::from(thread.as_raw_pid()), 0);
    // SAFETY: the call takes no pointer. musl has no working wrapper for either call.
    if unsafe { libc::syscall(libc::SYS_sched_getscheduler, thread) } != old {
        return Err(io::ErrorKind::Unsupported.into());
    }
    // SAFETY: the kernel only reads its `sched_param`, which is one integer.
    let status =
        unsafe { libc::syscall(libc::SYS_sched_setscheduler, thread, new, &raw const priority) };
    if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
