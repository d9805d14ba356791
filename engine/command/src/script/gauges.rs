//! The script metrics of a shard, and the flag by which other threads kill a running script.

use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use piccolo_resp::Args;
use piccolo_schema::ids::NodeId;

use super::caller::split_key_count;
use crate::function::FunctionCommand;
use crate::{Command, Executor, ScriptCommand};

const IDLE: u8 = 0;
/// Set in addition to [`ScriptKind::state`].
const KILLED: u8 = 4;
/// Likewise, once `running_millis` refers to the running script.
const TIMED: u8 = 8;
/// Likewise, if another shard or node has submitted the script.
const SUBMITTED: u8 = 16;

/// How many arguments of a call FUNCTION STATS shows, and how many bytes of each.
const SHOWN_WORDS_MAX: usize = 32;
const SHOWN_WORD_BYTES_MAX: usize = 128;
/// Shorter calls are not worth describing to other threads.
const SHOWN_DURATION_MIN: Duration = Duration::from_millis(1);
/// Another node's KILL command spares a running script until it has blocked its shard so long.
const REMOTE_KILL_DURATION_MIN: Duration = Duration::from_millis(10);

/// How Lua code was started, which decides the command that kills it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ScriptKind {
    /// By EVAL or one of its variants.
    Eval,
    /// By FCALL or `FCALL_RO`.
    Function,
}

impl ScriptKind {
    /// Stands in for [`crate::Command::calls_function`] where only the arguments are at hand.
    #[inline]
    pub(super) fn of(args: &Args<'_>) -> Self {
        if matches!(args.get(0), [b'f' | b'F', ..]) { Self::Function } else { Self::Eval }
    }

    pub(super) fn killed_error(self) -> &'static str {
        match self {
            Self::Eval => "ERR Script killed by user with SCRIPT KILL...",
            Self::Function => "ERR Script killed by user with FUNCTION KILL.",
        }
    }

    /// The error for other commands while such code runs. Clients match Redis' text.
    pub fn busy_error(self) -> String {
        let container = if self == Self::Eval { "SCRIPT" } else { "FUNCTION" };
        format!(
            "BUSY Redis is busy running a script. You can only call {container} KILL or SHUTDOWN \
             NOSAVE."
        )
    }

    /// Whether a command is exempt from [`Self::busy_error`].
    pub fn allows_while_busy(self, command: &Command) -> bool {
        match command.executor {
            Executor::Function(FunctionCommand::Kill | FunctionCommand::Stats) => {
                self == Self::Function
            }
            Executor::ScriptCache(ScriptCommand::Kill) => self == Self::Eval,
            _ => command.row().allows_busy,
        }
    }

    fn state(self) -> u8 {
        1 << self as u8
    }
}

/// How a script across slots has reached the shard that runs it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ScriptOrigin {
    /// From a client of the shard.
    OwnClient,
    /// As the member of a batch.
    Batch,
    /// From a client of this other node.
    Forwarded(NodeId),
}

/// A function that keeps its shard busy.
#[derive(Clone, Debug)]
pub struct RunningFunction {
    /// The start of its command.
    pub(crate) words: Vec<Vec<u8>>,
    pub(crate) duration: Duration,
}

/// The memory of either scripts or functions.
#[derive(Clone, Copy, Debug, Default)]
pub struct ScriptMemory {
    /// Idle VMs. One that has compiled a library counts for functions, even if it runs scripts too.
    pub vm_bytes: u64,
    /// The script cache, or the catalog.
    pub source_bytes: u64,
}

/// The memory of the whole node, for INFO in a script.
pub trait NodeMemory:
    std::fmt::Debug + Send + Sync + std::panic::RefUnwindSafe + std::panic::UnwindSafe
{
    /// `used_memory` and `maxmemory`.
    fn used_and_max_bytes(&self) -> Option<(u64, u64)>;
}

/// A shard's script metrics, and the flag by which SCRIPT KILL stops its script. The shard that
/// runs the scripts writes the metrics; any thread may read them, or kill.
#[derive(Debug, Default)]
pub struct ScriptGauges {
    /// Memory used by the shard's own Lua VM.
    bytes: AtomicU64,
    /// The same for the idle VMs of scripts across slots, as of the shard's last tick.
    spare_bytes: AtomicU64,
    cached_scripts: AtomicU64,
    timeout_count: AtomicU64,
    /// `IDLE`, or the kind of the running script and its flags.
    state: AtomicU8,
    running_millis: AtomicU64,
    /// Scripts across slots that have taken long enough to be killed while they are suspended.
    slow_scripts: Mutex<Vec<Arc<SlowScript>>>,
    running_function: Mutex<Option<RunningFunction>>,
    memory_by_kind: Mutex<[ScriptMemory; 2]>,
    /// Set when the shard is created.
    pub node_memory: OnceLock<Box<dyn NodeMemory>>,
    /// The shard's thread calls this at each check of a script that has run for a millisecond.
    pub progress_hook: OnceLock<fn(&Self)>,
    /// Tells that hook that the node has begun to stop.
    pub is_node_stopping: AtomicBool,
}

impl ScriptGauges {
    /// Memory used by the Lua VMs.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed) + self.spare_bytes.load(Relaxed)
    }

    /// The memory of scripts and of functions, as of the shard's last tick.
    pub fn memory_by_kind(&self) -> MutexGuard<'_, [ScriptMemory; 2]> {
        self.memory_by_kind.lock().unwrap_or_else(PoisonError::into_inner)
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

    pub(crate) fn set_spare_bytes(&self, bytes: usize) {
        self.spare_bytes.store(bytes as u64, Relaxed);
    }

    pub(crate) fn set_cached_scripts(&self, scripts: usize) {
        self.cached_scripts.store(scripts as u64, Relaxed);
    }

    pub(crate) fn count_timeout(&self) {
        self.timeout_count.fetch_add(1, Relaxed);
    }

    /// Marks a script as running, which clears an earlier kill.
    pub(super) fn set_running(&self, kind: ScriptKind) {
        self.state.store(kind.state(), Relaxed);
    }

    /// As [`Self::set_running`], for a script across slots.
    pub(super) fn set_resumed(&self, kind: ScriptKind, origin: ScriptOrigin) {
        let flag = if origin == ScriptOrigin::OwnClient { 0 } else { SUBMITTED };
        self.state.store(kind.state() | flag, Relaxed);
    }

    /// Marks the shard as idle, after its scripts have run for `duration`.
    pub(super) fn set_idle(&self, duration: Duration) {
        self.state.store(IDLE, Relaxed);
        if duration >= SHOWN_DURATION_MIN {
            *self.running_function() = None;
        }
    }

    /// Reports that a script, or the call of a function, has run for `duration`.
    #[inline]
    pub(super) fn on_progress(&self, function_call: Option<&Args<'_>>, duration: Duration) {
        if duration >= SHOWN_DURATION_MIN {
            if let Some(args) = function_call {
                self.on_function_progress(args, duration);
            }
            self.running_millis.store(duration.as_millis() as u64, Relaxed);
            self.state.fetch_or(TIMED, Release);
            if let Some(hook) = self.progress_hook.get() {
                hook(self);
            }
        }
    }

    /// The kind of the script that has blocked the shard for `duration`, unless it was killed.
    pub fn running_for(&self, duration: Duration) -> Option<ScriptKind> {
        let state = self.state.load(Acquire) & !SUBMITTED;
        [ScriptKind::Eval, ScriptKind::Function]
            .into_iter()
            .find(|kind| state == kind.state() | TIMED)
            .filter(|_| Duration::from_millis(self.running_millis.load(Relaxed)) >= duration)
    }

    fn on_function_progress(&self, args: &Args<'_>, duration: Duration) {
        let describe = || {
            let words = args.iter().take(SHOWN_WORDS_MAX);
            let mut words: Vec<_> =
                words.map(|word| word[..word.len().min(SHOWN_WORD_BYTES_MAX)].to_vec()).collect();
            words[2] = split_key_count(&words[2]).0.to_vec();
            RunningFunction { words, duration }
        };
        self.running_function().get_or_insert_with(describe).duration = duration;
    }

    /// The function that the shard is running, unless it has only just started.
    pub fn running_function(&self) -> MutexGuard<'_, Option<RunningFunction>> {
        self.running_function.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Marks the script as finished, so that it cannot be killed. Returns false if it had been
    /// killed.
    pub(crate) fn finish_unless_killed(&self) -> bool {
        self.state.swap(IDLE, Relaxed) & KILLED == 0
    }

    pub(crate) fn is_killed(&self) -> bool {
        self.state.load(Relaxed) & KILLED != 0
    }

    /// Flags the running script as killed; it aborts at its next check. Returns whether one is
    /// running.
    pub fn kill(&self) -> bool {
        self.kill_kind(ScriptKind::Eval)
    }

    /// As [`Self::kill`], for either scripts or functions.
    pub fn kill_kind(&self, kind: ScriptKind) -> bool {
        let has_killed_slow = self.kill_slow(|it| it.kind == kind);
        self.kill_running(kind.state()) || has_killed_slow
    }

    /// As [`Self::kill_kind`], for a KILL command at another node. It stops the slow scripts that
    /// `node` has forwarded, and any submitted script that blocks the shard.
    pub fn kill_for(&self, node: NodeId, kind: ScriptKind) -> bool {
        let has_killed_slow =
            self.kill_slow(|it| it.kind == kind && it.origin == ScriptOrigin::Forwarded(node));
        self.running_for(REMOTE_KILL_DURATION_MIN).is_some()
            && self.kill_running(kind.state() | TIMED | SUBMITTED)
            || has_killed_slow
    }

    /// Kills the running script if its state has all these bits.
    fn kill_running(&self, bits: u8) -> bool {
        let kill = |state| (state & bits == bits).then_some(state | KILLED);
        self.state.fetch_update(Relaxed, Relaxed, kill).is_ok()
    }

    fn kill_slow(&self, is_target: impl Fn(&SlowScript) -> bool) -> bool {
        let mut has_killed = false;
        for script in self.slow_scripts().iter().filter(|it| is_target(it)) {
            script.is_killed.store(true, Relaxed);
            has_killed = true;
        }
        has_killed
    }

    fn slow_scripts(&self) -> MutexGuard<'_, Vec<Arc<SlowScript>>> {
        self.slow_scripts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug)]
struct SlowScript {
    kind: ScriptKind,
    origin: ScriptOrigin,
    is_killed: AtomicBool,
}

/// Makes a suspended script a target of [`ScriptGauges::kill`], until it is dropped.
#[derive(Debug)]
pub(super) struct Killable {
    gauges: Arc<ScriptGauges>,
    script: Arc<SlowScript>,
}

impl Killable {
    pub(super) fn new(gauges: Arc<ScriptGauges>, kind: ScriptKind, origin: ScriptOrigin) -> Self {
        let script = Arc::new(SlowScript { kind, origin, is_killed: AtomicBool::new(false) });
        gauges.slow_scripts().push(script.clone());
        Self { gauges, script }
    }

    pub(super) fn is_killed(&self) -> bool {
        self.script.is_killed.load(Relaxed)
    }
}

impl Drop for Killable {
    fn drop(&mut self) {
        self.gauges.slow_scripts().retain(|it| !Arc::ptr_eq(it, &self.script));
    }
}
