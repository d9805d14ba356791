//! What others see of the scripts of a shard, and how they end one.

use std::sync::atomic::{AtomicU8, Ordering::Relaxed};

use super::gauge::Gauge;

const IDLE: u8 = 0;
const RUNNING: u8 = 1;
const KILLED: u8 = 2;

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
        self.state.store(if runs { RUNNING } else { IDLE }, Relaxed);
    }

    /// The script is over, and cannot be killed from now on. Returns false if it was killed before.
    pub(crate) fn commit(&self) -> bool {
        self.state.swap(IDLE, Relaxed) != KILLED
    }

    pub(crate) fn is_killed(&self) -> bool {
        self.state.load(Relaxed) == KILLED
    }

    /// Aborts the script that runs. Returns whether one does.
    pub(crate) fn kill(&self) -> bool {
        self.state.compare_exchange(RUNNING, KILLED, Relaxed, Relaxed) != Err(IDLE)
    }
}
