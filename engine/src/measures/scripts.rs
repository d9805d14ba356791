//! What others see of the scripts of a shard, and how they end one.

use std::sync::atomic::{AtomicU8, Ordering::Relaxed};

use super::gauge::Gauge;

const IDLE: u8 = 0;
const READING: u8 = 1;
const WRITING: u8 = 2;
const KILLED: u8 = 3;

#[derive(Debug, Default)]
pub(crate) struct ScriptGauges {
    /// Of the machine that runs them.
    pub(crate) bytes: Gauge,
    /// Known by their names.
    pub(crate) texts: Gauge,
    /// Runs that were ended because their time was up.
    pub(crate) overdue: Gauge,
    state: AtomicU8,
}

impl ScriptGauges {
    pub(crate) fn set_running(&self, runs: bool) {
        self.state.store(if runs { READING } else { IDLE }, Relaxed);
    }

    /// The script is about to write. Returns false if it was killed before.
    pub(crate) fn begin_writing(&self) -> bool {
        self.state.fetch_max(WRITING, Relaxed) != KILLED
    }

    pub(crate) fn is_killed(&self) -> bool {
        self.state.load(Relaxed) == KILLED
    }

    /// Ends the script that runs, if one does. Returns false if it has written, and goes on.
    pub(crate) fn kill(&self) -> Option<bool> {
        let before = self.state.compare_exchange(READING, KILLED, Relaxed, Relaxed);
        (before != Err(IDLE)).then_some(before != Err(WRITING))
    }
}
