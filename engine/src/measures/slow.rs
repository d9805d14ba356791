//! The latest entries of a shard's slow log, for the admin door.

use std::sync::Mutex;

use serde::Serialize;

/// Entries that are shown at most.
pub(crate) const SHOWN_MAX: usize = 32;

/// A turn that took long. Keys and values are left out: they are for whoever has the password.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct SlowEntry {
    /// As `SLOWLOG GET` has it.
    pub(crate) id: u64,
    pub(crate) unix_millis: u64,
    pub(crate) micros: u64,
    /// Name of the turn's last command.
    pub(crate) command: String,
    /// Who sent that; empty for another shard or node.
    pub(crate) client: String,
}

/// The entries of one shard as others see them.
#[derive(Debug, Default)]
pub(crate) struct SharedSlowlog(Mutex<Vec<SlowEntry>>);

impl SharedSlowlog {
    /// Shows these, unless somebody reads just now: a shard waits for nobody.
    pub(crate) fn try_publish(&self, entries: impl Iterator<Item = SlowEntry>) -> bool {
        self.0.try_lock().map(|mut shown| *shown = entries.take(SHOWN_MAX).collect()).is_ok()
    }

    pub(crate) fn entries(&self) -> Vec<SlowEntry> {
        self.0.lock().map(|shown| shown.clone()).unwrap_or_default()
    }
}
