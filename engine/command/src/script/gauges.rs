//! The script metrics of a shard, and the flag by which other threads kill a running script.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering::Relaxed};

const IDLE: u8 = 0;
const RUNNING: u8 = 1;
const KILLED: u8 = 2;

/// A shard's script metrics, and the flag by which SCRIPT KILL stops its script. The shard that
/// runs the scripts writes the metrics; any thread may read them, or kill.
#[derive(Debug, Default)]
pub struct ScriptGauges {
    /// Memory used by the Lua VM.
    bytes: AtomicU64,
    cached_scripts: AtomicU64,
    timeout_count: AtomicU64,
    /// Whether the shard runs a script, and whether that was killed: `IDLE`, `RUNNING` or `KILLED`.
    state: AtomicU8,
    /// Scripts across slots that have taken long enough to be killed while they are suspended.
    slow_script_count: AtomicU64,
    /// The number of SCRIPT KILL commands so far. A suspended script stops if it changes.
    kill_count: AtomicU64,
}

impl ScriptGauges {
    /// Memory used by the Lua VM.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// The number of cached scripts.
    pub fn cached_scripts(&self) -> u64 {
        self.cached_scripts.load(Relaxed)
    }

    /// Runs that were aborted at the time limit.
    pub fn timeout_count(&self) -> u64 {
        self.timeout_count.load(Relaxed)
    }

    /// Records how much memory the Lua VM uses.
    pub(crate) fn set_bytes(&self, bytes: usize) {
        self.bytes.store(bytes as u64, Relaxed);
    }

    pub(crate) fn set_cached_scripts(&self, scripts: usize) {
        self.cached_scripts.store(scripts as u64, Relaxed);
    }

    pub(crate) fn count_timeout(&self) {
        self.timeout_count.fetch_add(1, Relaxed);
    }

    /// Marks a script as running, or the shard as idle. Either clears an earlier kill.
    pub(crate) fn set_running(&self, is_running: bool) {
        self.state.store(if is_running { RUNNING } else { IDLE }, Relaxed);
    }

    /// Marks the script as finished, so that it cannot be killed. Returns false if it had been
    /// killed.
    pub(crate) fn finish_unless_killed(&self) -> bool {
        self.state.swap(IDLE, Relaxed) != KILLED
    }

    pub(crate) fn is_killed(&self) -> bool {
        self.state.load(Relaxed) == KILLED
    }

    /// Flags the running script as killed; it aborts at its next check. Returns whether one is
    /// running.
    pub fn kill(&self) -> bool {
        self.kill_count.fetch_add(1, Relaxed);
        self.state.compare_exchange(RUNNING, KILLED, Relaxed, Relaxed) != Err(IDLE)
            || self.slow_script_count.load(Relaxed) > 0
    }
}

/// Makes a suspended script a target of [`ScriptGauges::kill`], until it is dropped.
#[derive(Debug)]
pub(super) struct Killable {
    gauges: Arc<ScriptGauges>,
    /// The number of SCRIPT KILL commands before the script became killable.
    earlier_kill_count: u64,
}

impl Killable {
    pub(super) fn new(gauges: Arc<ScriptGauges>) -> Self {
        let earlier_kill_count = gauges.kill_count.load(Relaxed);
        gauges.slow_script_count.fetch_add(1, Relaxed);
        Self { gauges, earlier_kill_count }
    }

    pub(super) fn is_killed(&self) -> bool {
        self.gauges.kill_count.load(Relaxed) != self.earlier_kill_count
    }
}

impl Drop for Killable {
    fn drop(&mut self) {
        self.gauges.slow_script_count.fetch_sub(1, Relaxed);
    }
}
