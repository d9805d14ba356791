//! The system calls that only Linux has, behind one interface with two variants.
//!
//! `linux.rs` makes these calls. `portable.rs` is for development on macOS: it uses POSIX instead,
//! and omits what only tunes performance. The feature `portable` selects it on Linux too.
#![allow(clippy::unnecessary_wraps, clippy::unused_self, reason = "variants share signatures")]

mod directory;
mod libc_calls;
#[cfg(target_os = "linux")]
#[allow(dead_code, unreachable_pub, reason = "both variants are compiled, and one is exported")]
#[cfg_attr(feature = "portable", allow(unused_imports))]
mod linux;
#[allow(dead_code, unreachable_pub, reason = "both variants are compiled, and one is exported")]
mod portable;
#[cfg(test)]
mod tests;

pub use directory::sync_directory;
pub use libc_calls::{ResourceUsage, set_writable_only_when_sent};
#[cfg(all(target_os = "linux", not(feature = "portable")))]
use linux as selected;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
use portable as selected;
pub use selected::{
    BAD_METADATA_ERRNO, BOOT_CLOCK, IS_PORTABLE, SEND_FLAGS, Timer, advise_sequential_reads,
    allowed_cores, create_unnamed_file, delay_acks, drop_cached_pages, link_unnamed_file, memory,
    read_proc, set_affinity, set_user_timeout, thread_id, unix_address,
};
pub use selected::{set_batch_scheduling, sync_all, sync_data};
