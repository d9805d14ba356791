//! Keeps the tests that saturate the CPU from running at the same time.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Waits until no other test holds the CPU.
///
/// For tests that load every core for their whole run, and for tests that assert that no lease
/// expires. Several such loads on two cores starve the nodes, whose clients then get errors.
pub(crate) fn reserve() -> MutexGuard<'static, ()> {
    static CPU: Mutex<()> = Mutex::new(());
    CPU.lock().unwrap_or_else(PoisonError::into_inner)
}
