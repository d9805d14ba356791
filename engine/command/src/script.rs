//! Lua scripts (EVAL) and functions (FCALL). Either runs as one command on one slot, and its writes
//! form one change.
//!
//! A script that a limit or SCRIPT KILL stops is *aborted*: its execution is rolled back.

pub mod cache;
mod caller;
mod calls;
mod count_use;
mod cross_slot;
mod execution;
pub mod gauges;
pub(crate) mod info;
mod locality;
pub mod repetition;
pub mod timer;

use std::cell::LazyCell;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use piccolo_resp::{Args, Reply, number};
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::time::{Moment, UnixMillis};
use piccolo_script::{Code, Header, Input, Machine};
use piccolo_store::keyspace::Keyspace;
use piccolo_text::log_limiter::LogLimiter;

use super::acl::audit::Audit;
use super::durability::Durability;
use super::executor::Executor;
use super::function::{FUNCTION_NOT_FOUND_ERROR, Function, NO_LEASE_ERROR, NoLease, SharedCatalog};
use super::pubsub::UncommittedMessages;
use super::pubsub::counts::SubscriberCounts;
use super::spec::{Command, ScriptGivenBy};
use super::time::TimeSource;
use cache::{ScriptCache, ScriptSha};
use caller::{CallerCache, split_key_count};
use calls::{BUFFER_BYTES_KEPT, CallBuffers, ScriptHost, ScriptRun};
use count_use::CountUses;
use execution::{Restart, ScriptExecution};
use gauges::{ScriptGauges, ScriptKind, ScriptMemory};
use timer::Timer;

pub use caller::Caller;
pub use calls::ScriptLimits;
pub use cross_slot::{CrossSlotScript, CrossSlotScripts, ScriptCall, ScriptProgress};
pub use locality::{Localities, Locality, ScriptReads};
pub(crate) use locality::{names_flush_all, uses_only_declared_keys};
pub use piccolo_script::MemoryLimit as ScriptMemoryLimit;

const SCRIPTS_DISABLED: &str =
    "ERR scripts are turned off: a node was started with --script-time-max 0";

/// A shard's scripting state.
#[derive(Debug, Default)]
pub struct ScriptingState {
    /// The sources of scripts, by SHA-1.
    pub cache: ScriptCache,
    /// The function libraries.
    pub libraries: SharedCatalog,
    /// The time at which the lease on `libraries` must be valid. Set it before each execution.
    pub now: Moment,
    /// Which scripts keep to one slot.
    pub localities: Localities,
    /// Measures how long the current execution's scripts have run, against the time limit.
    pub timer: Timer,
    /// The limit of each VM, from which those on replies and writes are derived.
    pub memory_limit: ScriptMemoryLimit,
    /// The clock of TIME, both inside and outside scripts.
    pub time: TimeSource,
    /// The reply to LASTSAVE. The shard updates it 20 times a second.
    pub lastsave_reply: u64,
    /// What WAIT and WAITAOF report. The shard updates it with `lastsave_reply`.
    pub durability: Durability,
    /// What the scripts or the transaction of the current execution have published.
    pub published: UncommittedMessages,
    /// What the current execution knows about subscribers. If that was not enough, the execution
    /// [must restart](Self::must_restart), and the caller makes or cancels the lookup.
    pub subscribers: SubscriberCounts,
    count_uses: CountUses,
    /// Records the refused calls and the flushes of scripts.
    audit: Arc<Audit>,
    /// The caller of the next script, if that runs at its client's shard. The run takes it.
    pub local_caller: Option<Caller>,
    /// Decodes the callers of forwarded scripts.
    callers: CallerCache,
    /// What the scripts of the current request share, such as whether one was aborted.
    pub(super) execution: ScriptExecution,
    /// Seeds random choices, and is incremented for each. Its start value differs between shards.
    pub(super) next_random_seed: u64,
    /// The Lua VM, created for the first script.
    vm: Option<Machine>,
    gauges: Arc<ScriptGauges>,
    /// The warning to log for the last script that was aborted after it had written.
    abort_warning: Option<String>,
    /// Limits how often `abort_warning` is logged.
    warning_limiter: LogLimiter,
    /// Reused for the arguments and the reply of each `redis.call`.
    buffers: CallBuffers,
    /// Reused for the script's own reply, in RESP.
    reply_buffer: Vec<u8>,
    /// The VMs that scripts across slots have finished with.
    spare_machines: cross_slot::SpareMachines,
}

/// The argument indices of a script's keys. `count` is the `numkeys` argument, and `arguments` the
/// total number of arguments.
///
/// # Errors
///
/// The error reply for the client.
pub fn declared_keys(count: &[u8], arguments: usize) -> Result<Range<usize>, &'static str> {
    match number::parse_i64(count) {
        None => Err("ERR value is not an integer or out of range"),
        Some(..0) => Err("ERR Number of keys can't be negative"),
        Some(count) if count as usize <= arguments - 3 => Ok(3..3 + count as usize),
        Some(_) => Err("ERR Number of keys can't be greater than number of args"),
    }
}

/// Like [`declared_keys`], for a script that may carry its [`Caller`]. Not for a client's input.
///
/// # Errors
///
/// The error reply for the client.
pub fn forwarded_keys(args: &Args<'_>) -> Result<Range<usize>, &'static str> {
    declared_keys(split_key_count(args.get(2)).0, args.len())
}

impl ScriptingState {
    /// `seed` starts the random choices. LASTSAVE replies with `start_time` until it is updated.
    pub fn new(
        seed: u64,
        start_time: UnixMillis,
        gauges: Arc<ScriptGauges>,
        audit: Arc<Audit>,
    ) -> Self {
        Self {
            next_random_seed: seed,
            lastsave_reply: start_time.0 / 1000,
            gauges,
            audit,
            ..Self::default()
        }
    }

    /// Checks that a script's source compiles, without running it.
    ///
    /// # Errors
    ///
    /// The error reply if scripts are turned off, or the source does not compile.
    pub fn check_compiles(&mut self, text: &[u8]) -> Result<(), String> {
        get_or_start_vm(&mut self.vm, &mut self.next_random_seed, &self.timer)?.load(text).map(drop)
    }

    /// Whether a command runs a script or function with the flag `no-writes`. `word` is its first
    /// argument, which is the source even for EVALSHA once the command `is_queued`.
    ///
    /// # Errors
    ///
    /// For a function, if the shard has no lease.
    pub fn declares_no_writes(
        &self,
        command: &Command,
        word: &[u8],
        is_queued: bool,
        now: Moment,
    ) -> Result<bool, NoLease> {
        Ok(match command.executor {
            Executor::Script(ScriptGivenBy::Function) => self
                .libraries
                .lock()
                .current(now)?
                .function(word)
                .is_some_and(|it| it.declares_no_writes()),
            Executor::Script(ScriptGivenBy::Name) if !is_queued => ScriptSha::parse(word)
                .and_then(|name| self.cache.get(&name))
                .is_some_and(|text| Header::declares_no_writes(text)),
            Executor::Script(_) => Header::declares_no_writes(word),
            _ => false,
        })
    }

    /// Adds a source to the script cache.
    pub fn cache_script(&mut self, name: ScriptSha, text: &Arc<[u8]>) {
        self.cache.insert(name, text);
        self.gauges.set_cached_scripts(self.cache.len());
    }

    /// Empties the script cache and frees the Lua VM.
    pub fn flush_cache(&mut self) {
        (self.cache, self.vm) = (ScriptCache::default(), None);
        self.gauges.set_cached_scripts(0);
        self.gauges.set_bytes(0);
    }

    /// Frees the VMs that have compiled libraries, if no library is left.
    pub fn free_deleted_libraries(&mut self) {
        if self.libraries.lock().last_known().bytes == 0 {
            self.spare_machines.lock().retain(|vm| !vm.has_compiled_library());
            if self.vm.take_if(|vm| vm.has_compiled_library()).is_some() {
                self.gauges.set_bytes(0);
            }
        }
    }

    /// Updates [`ScriptGauges::memory_by_kind`] and [`ScriptGauges::bytes`].
    pub fn publish_memory(&self) {
        let mut by_kind = [self.cache.bytes(), self.libraries.lock().last_known().bytes]
            .map(|bytes| ScriptMemory { vm_bytes: 0, source_bytes: bytes as u64 });
        let spare = self.spare_machines.lock();
        self.gauges.set_bytes(self.vm.as_ref().map_or(0, Machine::bytes));
        self.gauges.set_spare_bytes(spare.iter().map(Machine::bytes).sum());
        for vm in spare.iter().chain(&self.vm) {
            by_kind[usize::from(vm.has_compiled_library())].vm_bytes += vm.bytes() as u64;
        }
        *self.gauges.memory_by_kind() = by_kind;
    }

    /// Until [`Self::must_restart`], a script that needs another slot is aborted, whether or not it
    /// catches errors.
    #[inline]
    pub fn allow_restart(&mut self) {
        self.execution.restart = Restart::Allowed;
    }

    /// Whether a script was aborted since [`Self::allow_restart`] because it needs another slot.
    /// Its execution has changed nothing, and must run again as a transaction across slots.
    ///
    /// Also true, even if no restart was allowed, if a function must wait for the shard's lease,
    /// or a script for a lookup of subscribers.
    #[inline]
    pub fn must_restart(&mut self) -> bool {
        std::mem::take(&mut self.execution.restart) == Restart::Needed
    }

    /// Ends an execution inside the undo log of a transaction across slots. Returns whether a
    /// script was aborted, so that the caller must discard all its writes.
    pub fn end_tentative_execution(&mut self) -> bool {
        self.execution.slot_bytes_before_writes = None;
        std::mem::take(&mut self.execution.is_aborted)
    }

    /// Returns a rate-limited warning if a script's writes were rolled back since the last warning.
    pub fn take_warning(&mut self, now: Moment) -> Option<String> {
        self.abort_warning.take_if(|_| self.warning_limiter.allow(now))
    }

    /// Ends an execution, whose scripts share their limits. Returns how long the scripts ran.
    ///
    /// Advances `now` to the time that TIME has seen, so that the next execution is not behind it.
    #[inline]
    pub fn end_execution(&mut self, now: &mut UnixMillis) -> Duration {
        if !self.execution.has_run {
            return Duration::ZERO;
        }
        self.execution.has_run = false;
        *now = self.time.take_time_lower_bound().max(*now);
        self.timer.restart()
    }

    /// Runs the script `text` with the keys and arguments of an EVAL, and writes the reply. A trial
    /// run (without a slot in `limits`) instead stops at the first key and returns that key's slot.
    /// For FCALL, `text` is the name of the function.
    pub fn run(
        &mut self,
        text: &[u8],
        args: &Args<'_>,
        limits: ScriptLimits,
        keyspace: &mut Keyspace<'_>,
        reply: &mut Reply<'_>,
    ) -> Option<Slot> {
        let (database, is_in_transaction) = (keyspace.database(), keyspace.has_undo_log());
        if !is_in_transaction {
            self.execution.begin(keyspace);
        }
        self.execution.has_run = true;
        let kind = ScriptKind::of(args);
        self.gauges.set_running(kind);
        let outcome = if kind == ScriptKind::Function {
            self.find_function(text)
                .and_then(|it| self.write_reply(it.code(), args, limits, keyspace, reply.resp3()))
        } else {
            self.write_reply(Code::Script(text), args, limits, keyspace, reply.resp3())
        };
        self.local_caller = None;
        self.gauges.set_idle(self.timer.elapsed());
        self.gauges.set_bytes(self.vm.as_ref().map_or(0, Machine::bytes));
        keyspace.select(database);
        if self.execution.is_aborted {
            self.published.take();
        }
        if !is_in_transaction {
            self.execution.finish(keyspace);
        }
        match &outcome {
            Ok(None) => reply.raw(&self.reply_buffer),
            Ok(Some(_)) => {}
            Err(text) => reply.error(text),
        }
        self.reply_buffer.clear();
        self.reply_buffer.shrink_to(BUFFER_BYTES_KEPT);
        self.buffers.shrink();
        outcome.ok().flatten()
    }

    /// Looks up the current version of a function. Aborts the execution if that is unknown.
    fn find_function(&mut self, name: &[u8]) -> Result<Arc<Function>, String> {
        match self.libraries.lock().current(self.now) {
            Ok(catalog) => Ok(catalog.function(name).ok_or(FUNCTION_NOT_FOUND_ERROR)?.clone()),
            Err(why) => {
                self.execution.is_aborted = true;
                if why == NoLease::Pending {
                    self.execution.restart = Restart::Needed;
                }
                Err(NO_LEASE_ERROR.into())
            }
        }
    }

    /// Compiles and runs the script, leaving its reply in `reply_buffer`. Marks the execution as
    /// aborted if the script was killed or hit a limit. Returns the slot that a trial run found.
    fn write_reply(
        &mut self,
        code: Code<'_>,
        args: &Args<'_>,
        limits: ScriptLimits,
        keyspace: &mut Keyspace<'_>,
        resp3: bool,
    ) -> Result<Option<Slot>, String> {
        let Self { timer, next_random_seed, vm, gauges, buffers, execution, reply_buffer, .. } =
            self;
        let (key_count, encoded_caller) = split_key_count(args.get(2));
        let caller = match (self.local_caller.take(), encoded_caller) {
            (None, Some(encoded)) => self.callers.decode(encoded)?,
            (local, _) => local.unwrap_or(Caller::UNRESTRICTED),
        };
        let keys = declared_keys(key_count, args.len())?;
        let machine = get_or_start_vm(vm, next_random_seed, timer)?;
        machine.set_memory_limit(self.memory_limit);
        let script = machine.load_code(code, &mut || timer.has_expired())?;
        let limits = limits.with_header(script.header, keyspace.is_read_only())?;
        let word = |index| args.get(index);
        let has_key_in_slot = !keys.is_empty();
        let input =
            Input { arguments: (keys.end..args.len()).map(word), keys: keys.map(word), resp3 };
        let uses_receiver_count = LazyCell::new(|| self.count_uses.may_use_receiver_count(code));
        let mut script_run = ScriptRun {
            keyspace,
            caller: &caller,
            function_call: matches!(code, Code::Function(_)).then_some(args),
            audit: &self.audit,
            limits,
            memory_limit: self.memory_limit,
            timer,
            time: &self.time,
            lastsave_reply: self.lastsave_reply,
            durability: self.durability,
            next_random_seed,
            gauges,
            published: &mut self.published,
            subscribers: &mut self.subscribers,
            uses_receiver_count: &|| *uses_receiver_count,
            slot_bytes_before_writes: &mut execution.slot_bytes_before_writes,
            restart: &mut execution.restart,
            has_written: false,
            has_hit_limit: false,
            limit_error: None,
            has_key_in_slot,
            first_key_slot: None,
        };
        let was_stopped = script.run(
            input,
            &mut ScriptHost { script_run: &mut script_run, buffers },
            reply_buffer,
        );
        execution.is_aborted = was_stopped || script_run.has_failed_at_limit(reply_buffer);
        let ScriptRun { has_written, first_key_slot, .. } = script_run;
        self.finish_run((code, args), limits, keyspace.database(), has_written, first_key_slot)
    }

    /// Decides whether a script that has run commits, is aborted or starts again. Returns the slot
    /// that a trial run found.
    #[inline]
    fn finish_run(
        &mut self,
        (code, args): (Code<'_>, &Args<'_>),
        limits: ScriptLimits,
        database: Database,
        has_written: bool,
        mut first_key_slot: Option<Slot>,
    ) -> Result<Option<Slot>, String> {
        let Self { gauges, buffers, execution, .. } = self;
        if self.subscribers.needs_lookup() {
            if gauges.is_killed() {
                self.subscribers.cancel_lookup();
                execution.is_aborted = true;
                return Err(ScriptKind::of(args).killed_error().to_owned());
            } else if limits.slot.is_some() {
                (execution.is_aborted, execution.restart) = (true, Restart::Needed);
            } else {
                // Only a leader looks up subscribers, so a script without keys needs some slot.
                self.subscribers.cancel_lookup();
                if execution.is_aborted || self.published.is_empty() {
                    first_key_slot.get_or_insert_default();
                }
            }
        }
        buffers.end_run(&self.audit, || {
            let needs_leader = first_key_slot.is_some() || !self.published.is_empty();
            limits.slot.is_none() && needs_leader || execution.restart == Restart::Needed
        });
        if has_written && !execution.is_aborted && !gauges.finish_unless_killed() {
            execution.is_aborted = true;
            return Err(ScriptKind::of(args).killed_error().to_owned());
        }
        let restarts = execution.restart == Restart::Needed;
        if has_written && execution.is_aborted && !gauges.is_killed() && !restarts {
            self.abort_warning = Some(abort_warning_text(code, database));
        }
        Ok(first_key_slot)
    }
}

#[cold]
fn abort_warning_text(code: Code<'_>, database: Database) -> String {
    let name = match code {
        Code::Script(text) => format!("script {}", piccolo_script::sha1_hex(text)),
        Code::Function(function) => format!("function {}", function.name.escape_ascii()),
    };
    format!(
        "{name} in database {database} hit a limit, and its writes were rolled back: time \
         (--script-time-max), memory or reply length (--script-memory-max), a key in another \
         slot, or a change to its library's state"
    )
}

/// The Lua VM, started on first use. Fails if scripts are turned off by a time limit of zero.
fn get_or_start_vm<'a>(
    machine: &'a mut Option<Machine>,
    random_counter: &mut u64,
    timer: &Timer,
) -> Result<&'a mut Machine, &'static str> {
    if timer.time_limit.max.is_zero() {
        return Err(SCRIPTS_DISABLED);
    }
    Ok(machine.get_or_insert_with(|| {
        *random_counter = random_counter.wrapping_add(1);
        Machine::new(rapidhash::v3::rapidhash_v3(&random_counter.to_le_bytes()))
    }))
}
