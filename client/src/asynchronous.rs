//! The async client (feature `tokio`). It needs a runtime with I/O and timers.
//!
//! * [`Client`]: calls and Redis commands from any number of tasks.
//! * [`Connection`]: a separate connection, for Redis commands that block or have state.

mod client;
mod cluster;
mod connection;
mod link;
mod pool;
mod transport;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use client::Client;
pub use connection::Connection;

/// Ignores poisoning, so that a link can still fail its calls while its task unwinds.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
