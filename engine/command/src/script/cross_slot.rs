//! Scripts whose keys are in several slots. Such a script runs at its transaction's coordinator,
//! and is suspended while a slot executes one of its commands.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use piccolo_resp::{Args, OwnedArgs, Reply};
use piccolo_schema::database::Database;
use piccolo_schema::ids::Version;
use piccolo_schema::lender::Lender;
use piccolo_schema::locator::Locator;
use piccolo_schema::time::UnixMillis;
use piccolo_script::{
    Code, Host, Input, LogLine, Machine, MemoryLimit, Registration, ResumableRun,
};
use piccolo_store::keyspace::SizeLimits;
use piccolo_store::keyspace::settings::CommandSettings;
use piccolo_store::{KeyHasher, Tables};

use super::caller::Caller;
use super::calls::{CallBuffers, ScriptHost, ScriptRun, reply_limit_error};
use super::count_use::CountUses;
use super::execution::Restart;
use super::gauges::{Killable, ScriptGauges, ScriptKind, ScriptOrigin};
use super::repetition::{Certainty, Repetition};
use super::timer::{ScriptTime, Timer};
use super::{SCRIPTS_DISABLED, ScriptLimits, ScriptingState, forwarded_keys};
use crate::acl::audit::Audit;
use crate::durability::Durability;
use crate::function::{FUNCTION_NOT_FOUND_ERROR, Function, SharedCatalog};
use crate::pubsub::counts::SubscriberCounts;
use crate::pubsub::{Message, UncommittedMessages};
use crate::time::TimeSource;
use crate::{Command, Executor, ReplyErrorKind, SessionCommand, lookup};

/// The most idle VMs that a shard keeps. Each takes about 400 KiB, and a millisecond to create.
const SPARE_MACHINES_MAX: usize = 32;
/// The most memory in a shard's idle VMs, each of which has its own instances of libraries.
const SPARE_MACHINES_BYTES_MAX: usize = 256 << 20;
/// The time limit for the top level of a library (source: redis).
const LIBRARY_LOAD_TIME_MAX: Duration = Duration::from_millis(500);
/// How long a script may compute between two calls after a guess, which may cause an endless loop.
const GUESSED_TIME_MAX: Duration = Duration::from_millis(5);
/// Ends a run whose result nobody sees.
const INTERRUPTED_ERROR: &str = "ERR interrupted";

/// Idle VMs, shared by the transactions of one shard.
#[derive(Clone, Debug, Default)]
pub(super) struct SpareMachines(Arc<Mutex<Vec<Machine>>>);

impl SpareMachines {
    pub(super) fn lock(&self) -> MutexGuard<'_, Vec<Machine>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps a VM if the limits allow that.
    fn keep(&self, machine: Machine) {
        let mut machines = self.lock();
        let bytes = machine.bytes() + machines.iter().map(Machine::bytes).sum::<usize>();
        if machines.len() < SPARE_MACHINES_MAX && bytes <= SPARE_MACHINES_BYTES_MAX {
            machines.push(machine);
        }
    }
}

/// What a transaction needs of its shard to run scripts.
#[derive(Clone, Debug)]
pub struct CrossSlotScripts {
    /// The shard's function libraries. The transaction must check their lease.
    pub libraries: SharedCatalog,
    /// Decides which other nodes can kill the scripts.
    pub origin: ScriptOrigin,
    caller: Caller,
    audit: Arc<Audit>,
    spare_machines: SpareMachines,
    count_uses: CountUses,
    gauges: Arc<ScriptGauges>,
    time_limit: ScriptTime,
    memory_limit: MemoryLimit,
    /// Reads the Unix time for TIME; without it, the caller's `now` is used.
    wall_clock: Option<fn() -> Duration>,
    /// What LASTSAVE returns inside a script.
    lastsave_reply: u64,
    durability: Durability,
    /// Seeds `math.random` and commands such as SRANDMEMBER.
    seed: u64,
    hasher: KeyHasher,
    commands: CommandSettings,
}

impl CrossSlotScripts {
    /// Sets the cluster's locator. The default is the plain one.
    #[must_use]
    pub fn with_locator(self, locator: Locator) -> Self {
        Self { commands: CommandSettings { locator, ..self.commands }, ..self }
    }

    /// Replaces the locator, the size limits and all other settings that commands read.
    #[must_use]
    pub fn with_settings(self, commands: CommandSettings) -> Self {
        Self { commands, ..self }
    }

    /// The name of the user whose permissions the scripts have.
    pub fn user_name(&self) -> &[u8] {
        self.caller.actor().user
    }

    /// Writes the lines that a confirmed run has held for the log and for MONITOR.
    pub fn show_output(&self, repetition: &mut Repetition) {
        repetition.show(&self.audit);
    }

    /// Runs the top level of a library, and returns what it registers.
    pub(crate) fn inspect_library(&self, code: &[u8]) -> Result<Vec<Registration>, String> {
        let mut machine = self.take_machine()?;
        let max = self.time_limit.max.min(LIBRARY_LOAD_TIME_MAX);
        let mut timer = Timer::new(ScriptTime { max, ..self.time_limit });
        let registered = machine.inspect_library(code, &mut || timer.has_expired());
        self.spare_machines.keep(machine);
        registered
    }

    /// A spare VM, or a new one. Fails if scripts are turned off.
    fn take_machine(&self) -> Result<Machine, &'static str> {
        if self.time_limit.max.is_zero() {
            return Err(SCRIPTS_DISABLED);
        }
        let mut machine =
            self.spare_machines.lock().pop().unwrap_or_else(|| Machine::new(self.seed));
        machine.set_memory_limit(self.memory_limit);
        Ok(machine)
    }
}

impl ScriptingState {
    /// The settings for the scripts of one transaction across slots.
    pub fn for_transaction(
        &mut self,
        caller: Caller,
        hasher: KeyHasher,
        value_bytes_max: usize,
    ) -> CrossSlotScripts {
        self.next_random_seed = self.next_random_seed.wrapping_add(1);
        let commands = CommandSettings::default();
        commands.size_limits.set(SizeLimits::new(value_bytes_max, 0));
        CrossSlotScripts {
            libraries: self.libraries.clone(),
            origin: ScriptOrigin::OwnClient,
            caller,
            audit: self.audit.clone(),
            spare_machines: self.spare_machines.clone(),
            count_uses: self.count_uses.clone(),
            gauges: self.gauges.clone(),
            time_limit: self.timer.time_limit,
            memory_limit: self.memory_limit,
            wall_clock: self.time.clock,
            lastsave_reply: self.lastsave_reply,
            durability: self.durability,
            seed: hasher.hash(&self.next_random_seed.to_le_bytes()),
            hasher,
            commands,
        }
    }
}

/// A command that a script has called, and that needs keys or a
/// [lookup of subscribers](CrossSlotScript::subscribers_to_look_up).
#[derive(Debug)]
pub struct ScriptCall {
    /// The command.
    pub command: &'static Command,
    /// Its arguments.
    pub args: OwnedArgs,
    /// The database that the script has selected.
    pub database: Database,
    /// Whether the script wants the reply in RESP3.
    pub resp3: bool,
    /// The command runs even if memory is full: the script allows that, or has already written.
    pub ignores_memory: bool,
}

/// Why a script has stopped running.
#[derive(Debug)]
pub enum ScriptProgress {
    /// It waits for the reply to a command.
    Called(ScriptCall),
    /// It has ended with this reply, possibly an error, and has published these messages.
    Finished(Vec<u8>, Vec<Message>),
    /// It has hit a limit or was killed, with this error. Its writes must be rolled back.
    Aborted(Vec<u8>),
}

/// One run of a script across slots.
#[derive(Debug)]
pub struct CrossSlotScript {
    /// What the script needs of its shard: limits, clock, gauges and the pool of VMs.
    settings: CrossSlotScripts,
    /// The Lua VM with the running script, which can be suspended at a call.
    run: ResumableRun,
    kind: ScriptKind,
    /// The client's command, if the script is a function.
    function_call: Option<OwnedArgs>,
    function: Option<Arc<Function>>,
    /// The results of [`Self::ignores_replies_of`], by the command's name.
    ignored_replies: BTreeMap<&'static str, bool>,
    limits: ScriptLimits,
    /// Its commands run even if memory is full: the script allows that, or has already written.
    ignores_memory: bool,
    /// As in [`ScriptRun`], for all calls so far.
    has_hit_limit: bool,
    has_called_from_callback: bool,
    /// Set once SCRIPT KILL may stop the script.
    killable: Option<Killable>,
    /// An empty keyspace, on which commands without keys run. It keeps the selected database.
    tables: Tables,
    timer: Timer,
    /// The clock that TIME reads.
    time: TimeSource,
    /// The Pub/Sub messages that the script has published so far.
    published: UncommittedMessages,
    subscribers: SubscriberCounts,
    /// Whether the script may use the reply of PUBLISH.
    uses_receiver_count: bool,
    buffers: CallBuffers,
}

impl CrossSlotScript {
    /// Prepares the script or function in `args`.
    ///
    /// # Errors
    ///
    /// The error reply for the client.
    pub fn new(
        settings: &CrossSlotScripts,
        command: &Command,
        args: &Args<'_>,
        database: Database,
        resp3: bool,
    ) -> Result<Self, String> {
        let kind = ScriptKind::of(args);
        let find = || settings.libraries.lock().last_known().function(args.get(1)).cloned();
        let function = (kind == ScriptKind::Function)
            .then(|| find().ok_or(FUNCTION_NOT_FOUND_ERROR))
            .transpose()?;
        let code = function.as_ref().map_or(Code::Script(args.get(1)), |it| it.code());
        let keys = forwarded_keys(args)?;
        let word = |index| args.get(index);
        let input =
            Input { arguments: (keys.end..args.len()).map(word), keys: keys.map(word), resp3 };
        let (machine, mut timer) = (settings.take_machine()?, Timer::new(settings.time_limit));
        let run = ResumableRun::of_code(machine, code, &mut || timer.has_expired(), input)?;
        let limits = ScriptLimits { slot: None, only_reads: !command.is_write(), oom_error: None };
        let (mut tables, mut time) = (Tables::new(), TimeSource::default());
        tables.select(database);
        time.clock = settings.wall_clock;
        Ok(Self {
            settings: settings.clone(),
            uses_receiver_count: settings.count_uses.may_use_receiver_count(code),
            subscribers: SubscriberCounts::default(),
            limits: limits.with_header(run.header, settings.commands.is_read_only)?,
            ignores_memory: run.header.ignores_memory,
            has_hit_limit: false,
            has_called_from_callback: false,
            killable: None,
            kind,
            function_call: function.as_ref().map(|_| args.owned(&Lender::default())),
            function,
            ignored_replies: BTreeMap::new(),
            run,
            tables,
            timer,
            time,
            published: UncommittedMessages::default(),
            buffers: CallBuffers::default(),
        })
    }

    /// Starts the script, or continues it with the `reply` to its last call.
    pub fn resume(&mut self, reply: Option<&[u8]>, now: UnixMillis) -> ScriptProgress {
        let mut only_run = Repetition::default();
        only_run.begin(*self.run.random_state(), 0);
        let progress = self.resume_as(Certainty::Final, &mut only_run, reply, now);
        progress.expect("a final run is not interrupted")
    }

    /// As [`Self::resume`], for a run that may be repeated. Returns `None` if the run was
    /// interrupted, because it needs more certainty to go on.
    pub fn resume_as(
        &mut self,
        certainty: Certainty,
        repetition: &mut Repetition,
        reply: Option<&[u8]>,
        now: UnixMillis,
    ) -> Option<ScriptProgress> {
        if self.killable.as_ref().is_some_and(Killable::is_killed) {
            repetition.is_killed = true;
            let error = format!("-{}\r\n", self.kind.killed_error());
            return Some(ScriptProgress::Aborted(error.into_bytes()));
        }
        if certainty == Certainty::Final {
            repetition.show(&self.settings.audit);
        }
        let Self { settings, run, limits, tables, timer, time, published, buffers, .. } = self;
        // Scripts that run in one turn must not get the same TIME.
        let now = time.clock.map_or(now, |clock| UnixMillis(clock().as_millis() as u64));
        let keyspace =
            &mut settings.commands.open(tables, settings.hasher, now, Version::ZERO, None);
        let function_call = self.function_call.as_ref().map(OwnedArgs::args);
        let mut script_run = ScriptRun {
            keyspace,
            caller: &settings.caller,
            function_call: function_call.as_ref(),
            audit: &settings.audit,
            limits: *limits,
            memory_limit: settings.memory_limit,
            timer,
            time,
            lastsave_reply: settings.lastsave_reply,
            durability: settings.durability,
            next_random_seed: &mut settings.seed,
            gauges: &settings.gauges,
            published,
            subscribers: &mut self.subscribers,
            uses_receiver_count: &|| self.uses_receiver_count,
            slot_bytes_before_writes: &mut None,
            restart: &mut Restart::Impossible,
            has_written: false,
            has_hit_limit: self.has_hit_limit,
            limit_error: None,
            has_key_in_slot: false,
            first_key_slot: None,
        };
        let local = ScriptHost { script_run: &mut script_run, buffers };
        *run.random_state() = repetition.random_state;
        let mut host = SuspendingHost::new(local, reply, certainty, repetition);
        let mut out = Vec::new();
        settings.gauges.set_resumed(self.kind, settings.origin);
        let is_aborted = run.resume(&mut host, &mut out);
        let SuspendingHost { call, is_interrupted, .. } = host;
        let is_aborted = is_aborted.map(|it| it || script_run.has_failed_at_limit(&out));
        self.has_hit_limit = script_run.has_hit_limit;
        repetition.random_state = *run.random_state();
        repetition.duration += timer.elapsed();
        repetition.is_killed =
            is_aborted == Some(true) && !is_interrupted && settings.gauges.is_killed();
        if is_aborted.is_some()
            && certainty != Certainty::Final
            && !buffers.monitor_lines.is_empty()
        {
            repetition.monitor_lines.push(std::mem::take(&mut buffers.monitor_lines));
        }
        Some(self.end_resume(is_aborted, call, out)).filter(|_| !is_interrupted)
    }

    /// Accounts for the time since the script has resumed. `is_aborted` is `None` until it ends.
    fn end_resume(
        &mut self,
        is_aborted: Option<bool>,
        call: Option<ScriptCall>,
        out: Vec<u8>,
    ) -> ScriptProgress {
        let Self { settings, timer, published, buffers, ignores_memory, .. } = self;
        if is_aborted.is_some() {
            buffers.end_run(&settings.audit, || false);
        }
        // The time limit counts only the time in which the script runs.
        let used = timer.restart();
        settings.gauges.set_idle(used);
        timer.time_limit.max = timer.time_limit.max.saturating_sub(used);
        self.has_called_from_callback = is_aborted.is_some() && call.is_some();
        match (is_aborted, call) {
            (None, Some(mut call)) => {
                call.ignores_memory = *ignores_memory;
                *ignores_memory |= call.command.is_write() && call.command.messaging().is_none();
                ScriptProgress::Called(call)
            }
            (Some(false), _) => ScriptProgress::Finished(out, published.take()),
            _ => ScriptProgress::Aborted(out),
        }
    }

    /// Whether it was aborted at a call where Lua cannot suspend it. In one slot, that call works.
    pub fn has_called_from_callback(&self) -> bool {
        self.has_called_from_callback
    }

    /// After a call of PUBLISH or PUBSUB: the numbers to complete. The script then resumes without
    /// a reply.
    pub fn subscribers_to_look_up(&mut self) -> &mut SubscriberCounts {
        &mut self.subscribers
    }

    /// Whether the source shows that the script uses no reply of `command`. `args` are those that
    /// the script was prepared with.
    pub fn ignores_replies_of(&mut self, command: &Command, args: &Args<'_>) -> bool {
        let code = self.function.as_ref().map_or(Code::Script(args.get(1)), |it| it.code());
        let check = || !self.settings.count_uses.may_use_reply_of(&[command.name], code);
        *self.ignored_replies.entry(command.name).or_insert_with(check)
    }

    /// From now on SCRIPT KILL stops the script, also while it is suspended.
    pub fn allow_kill(&mut self) {
        let CrossSlotScripts { gauges, origin, .. } = &self.settings;
        self.killable.get_or_insert_with(|| Killable::new(gauges.clone(), self.kind, *origin));
    }

    /// Ends the run, and keeps its VM for the next script.
    pub fn recycle(self) {
        self.settings.spare_machines.keep(self.run.into_machine());
    }
}

/// Answers the commands that need no keys, and suspends the script for the others.
struct SuspendingHost<'h, 'r, 'a, 'k> {
    /// Executes the commands that need no keys.
    local: ScriptHost<'r, 'a, 'k>,
    /// The reply to the call at which the script was suspended.
    reply: Option<&'h [u8]>,
    /// The reply to TIME, or the error for a command that the script may not call; otherwise empty.
    own_reply: Vec<u8>,
    /// The command for which the script is being suspended.
    call: Option<ScriptCall>,
    certainty: Certainty,
    repetition: &'h mut Repetition,
    is_interrupted: bool,
}

impl<'h, 'r, 'a, 'k> SuspendingHost<'h, 'r, 'a, 'k> {
    fn new(
        local: ScriptHost<'r, 'a, 'k>,
        reply: Option<&'h [u8]>,
        certainty: Certainty,
        repetition: &'h mut Repetition,
    ) -> Self {
        let own_reply = Vec::new();
        Self { local, reply, own_reply, call: None, certainty, repetition, is_interrupted: false }
    }
}

impl Host for SuspendingHost<'_, '_, '_, '_> {
    /// Whether `call` can answer now. If not, records the command, and the script is suspended.
    fn is_ready(&mut self, words: &mut dyn Iterator<Item = &[u8]>, resp3: bool) -> bool {
        use Executor::{Across, Slot, Split, Sweep};
        self.own_reply.clear();
        if self.reply.is_some() {
            return true;
        }
        let (mut buffers, run) = (CallBuffers::default(), &mut *self.local.script_run);
        buffers.load_call(words, run.audit);
        let args = buffers.args();
        let allowed = lookup::resolve(&args).ok().filter(|it| run.caller.allows(it, &args));
        // Statistics and the audit log record refusals and flushes at once.
        let is_recorded = allowed.is_none_or(|it| matches!(it.executor, Sweep(_)) && it.is_write());
        if is_recorded && self.certainty != Certainty::Final {
            self.is_interrupted = true;
            Reply::new(&mut self.own_reply, resp3).error(INTERRUPTED_ERROR);
            return true;
        }
        let Some(command) = allowed else { return true };
        if matches!(command.executor, Slot(_) | Split(..) | Across(_) | Sweep(_)) {
            if command.is_write()
                && let Err(text) = run.check_write(command, &args)
            {
                Reply::new(&mut self.own_reply, resp3).error(&text);
                return true;
            }
            run.show_to_monitors(&args, &mut self.local.buffers.monitor_lines);
        } else if matches!(command.executor, Executor::Session(SessionCommand::Time)) {
            let time = self.repetition.next_time(run.time.next_unix_micros(run.keyspace.now()));
            Reply::new(&mut self.own_reply, resp3).time_micros(time);
            run.show_to_monitors(&args, &mut self.local.buffers.monitor_lines);
            return true;
        } else if !run.needs_subscriber_lookup(command, &args) {
            return true;
        }
        let (args, database) = (args.owned(&Lender::default()), run.keyspace.database());
        self.call = Some(ScriptCall { command, args, database, resp3, ignores_memory: false });
        false
    }

    /// Returns the awaited reply or the refusal, or else runs a command that needs no keys.
    fn call(&mut self, words: &mut dyn Iterator<Item = &[u8]>, resp3: bool) -> &[u8] {
        match self.reply.take() {
            Some(error) if ReplyErrorKind::of(error) == Some(ReplyErrorKind::ReplyTooLong) => {
                self.local.script_run.has_hit_limit = true;
                self.own_reply = reply_limit_error(error);
                &self.own_reply
            }
            Some(reply) => reply,
            None if self.own_reply.is_empty() => self.local.call(words, resp3),
            None => &self.own_reply,
        }
    }

    fn knows(&self, name: &[u8]) -> bool {
        self.local.knows(name)
    }

    fn may_call(&mut self, words: &mut dyn Iterator<Item = &[u8]>) -> bool {
        self.local.may_call(words)
    }

    /// The error with which the script must stop now, if any.
    fn end(&mut self) -> Option<String> {
        let ScriptRun { timer, gauges, .. } = &mut *self.local.script_run;
        if self.certainty == Certainty::Guessed && !gauges.is_killed() {
            self.is_interrupted |= timer.has_expired() || timer.elapsed() > GUESSED_TIME_MAX;
        } else if !self.is_interrupted {
            return self.local.end();
        }
        self.is_interrupted.then(|| INTERRUPTED_ERROR.to_owned())
    }

    fn log(&mut self, line: LogLine) {
        match self.certainty {
            Certainty::Final => line.write(),
            _ => self.repetition.log_lines.push(line),
        }
    }
}
