//! The latest entries of a shard's slow log, published for the admin API.

use std::sync::Mutex;

use serde::Serialize;

/// The maximum number of published entries.
pub const PUBLISHED_ENTRIES_MAX: usize = 32;

/// A slow turn. Keys and values are omitted, since reading them requires the client password.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SlowEntry {
    /// The id in `SLOWLOG GET`.
    pub(crate) id: u64,
    /// The wall-clock time of the turn.
    pub unix_millis: u64,
    /// The duration of the whole turn of the event loop, not of one command.
    pub(crate) micros: u64,
    /// Name of the turn's last command.
    pub(crate) command: String,
    /// The client that sent the command; empty if another shard or node did.
    pub(crate) client: String,
}

/// One shard's slow log as published to other threads.
#[derive(Debug, Default)]
pub struct SharedSlowlog(Mutex<Vec<SlowEntry>>);

impl SharedSlowlog {
    /// Replaces the entries. Returns false if they are being read: a shard never blocks.
    pub(crate) fn try_publish(&self, entries: impl Iterator<Item = SlowEntry>) -> bool {
        self.0
            .try_lock()
            .map(|mut shown| *shown = entries.take(PUBLISHED_ENTRIES_MAX).collect())
            .is_ok()
    }

    /// A copy of the published entries.
    pub fn entries(&self) -> Vec<SlowEntry> {
        self.0.lock().map(|shown| shown.clone()).unwrap_or_default()
    }
}
