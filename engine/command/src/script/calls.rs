//! `redis.call` and `redis.pcall`: which commands a script may call, and their execution on its
//! slot.
//!
//! Script limits that Redis does not have use the error code `LIMIT` or `CROSSSLOT`, not `ERR`:
//! phpredis turns `ERR` into `false`, which libraries written for Redis do not check.

use std::borrow::Cow;

use piccolo_resp::{Args, Reply, Span};
use piccolo_schema::ids::Slot;
use piccolo_script::{Header, Host, MemoryLimit};
use piccolo_store::keyspace::Keyspace;

use super::caller::Caller;
use super::execution::Restart;
use super::info;
use super::timer::Timer;
use crate::acl::audit::Audit;
use crate::bad_argument::BadArgument;
use crate::command_names::CommandNames;
use crate::durability::Durability;
use crate::error_kind::REMOTE_REPLY_TOO_LONG_PREFIX;
use crate::executor::Executor;
use crate::in_slot;
use crate::monitor::{Lines, Origin};
use crate::pubsub::counts::SubscriberCounts;
use crate::pubsub::{MessagingCommand, TopicKind, UncommittedMessages};
use crate::run::READ_ONLY_SETTING_ERROR;
use crate::script::gauges::{ScriptGauges, ScriptKind};
use crate::spec::{Command, Flags, Group, Merge, ResolveError, SessionCommand};
use crate::time::TimeSource;
use crate::{ReplyErrorKind, databases, docs, help, lookup, missing};

/// Bytes of each buffer that stay allocated between scripts.
pub(super) const BUFFER_BYTES_KEPT: usize = 64 << 10;

/// The scripts of one execution may add this many times Lua's memory limit to their slot, so that a
/// script can store all that it has read or built. Data that is only moved does not count.
const SLOT_GROWTH_FACTOR: usize = 2;
const GROWTH_LIMIT_ERROR: &str = "LIMIT Script aborted: it added more than twice \
     script-memory-max. Nothing was changed; raise that setting, or do less in one script.";

/// The undo log may copy old values of this many times Lua's memory limit.
const UNDO_FACTOR: usize = 4;
const UNDO_LIMIT_ERROR: &str = "LIMIT Script aborted: it overwrote or deleted more than four \
     times script-memory-max. Nothing was changed; raise that setting, or do less in one script.";

/// The error codes that Redis would not return. A script that fails with one is rolled back.
const LIMIT_ERROR_CODES: [&[u8]; 2] = [b"LIMIT ", b"CROSSSLOT "];

const READ_ONLY_ERROR: &str = "ERR Write commands are not allowed from read-only scripts.";
const CROSS_SLOT_ERROR: &str = "CROSSSLOT Script attempted to access keys that do not hash to the \
     same slot: give them the same {hashtag}, or use a single-slot database (16 to 31)";
const NONDETERMINISTIC_KEY_ERROR: &str = "CROSSSLOT Script declares no keys, and its first key \
     depends on randomness or time: declare the key, give it a fixed {hashtag}, or use a \
     single-slot database (16 to 31)";

/// The restrictions under which a script runs.
#[derive(Clone, Copy, Debug)]
pub struct ScriptLimits {
    /// The script's slot; `None` in a trial run that only looks for the script's first key.
    pub slot: Option<Slot>,
    /// Whether write commands are refused, as in `EVAL_RO`.
    pub only_reads: bool,
    /// Set if memory is full: the error for commands that need memory.
    pub oom_error: Option<&'static str>,
}

impl ScriptLimits {
    /// Applies the flags of the script's shebang line. Fails if the script must not run.
    pub(super) fn with_header(
        self,
        header: Header,
        is_read_only: bool,
    ) -> Result<Self, &'static str> {
        let oom_error = self.oom_error.filter(|_| !header.ignores_memory);
        let writes = header.is_stated && !header.only_reads;
        match oom_error {
            _ if writes && self.only_reads => {
                Err("ERR Can not execute a script with write flag using *_ro command.")
            }
            _ if writes && is_read_only => Err(READ_ONLY_SETTING_ERROR),
            Some(text) if writes => Err(text),
            _ => Ok(Self { only_reads: self.only_reads || header.only_reads, oom_error, ..self }),
        }
    }
}

/// Reusable buffers for the arguments and the reply of one command that a script calls.
#[derive(Debug, Default)]
pub(super) struct CallBuffers {
    argument_bytes: Vec<u8>,
    argument_spans: Vec<Span>,
    reply: Vec<u8>,
    /// The calls so far, for MONITOR. They wait for the end of the run, which may be repeated.
    pub(super) monitor_lines: Lines,
}

impl CallBuffers {
    /// Frees all three buffers if the capacity of any exceeds `BUFFER_BYTES_KEPT`.
    pub(super) fn shrink(&mut self) {
        if self
            .argument_bytes
            .capacity()
            .max(self.argument_spans.capacity())
            .max(self.reply.capacity())
            > BUFFER_BYTES_KEPT
        {
            *self = Self::default();
        }
    }

    /// Ends a run. Its calls go to MONITOR, unless the script runs again from its start.
    #[inline]
    pub(super) fn end_run(&mut self, audit: &Audit, is_repeated: impl FnOnce() -> bool) {
        if !self.monitor_lines.is_empty() {
            let lines = std::mem::take(&mut self.monitor_lines);
            if !is_repeated() {
                audit.monitor.publish(&lines);
            }
        }
    }

    /// Buffers a script's call, with the command's original name.
    #[inline]
    pub(super) fn load_call(&mut self, words: &mut dyn Iterator<Item = &[u8]>, audit: &Audit) {
        self.load_arguments(words);
        if let Some(names) = audit.command_names.get() {
            self.translate(names);
        }
    }

    pub(super) fn args(&self) -> Args<'_> {
        Args::new(&self.argument_bytes, &self.argument_spans)
    }

    #[cold]
    fn translate(&mut self, names: &CommandNames) {
        let args = self.args();
        let words: Vec<Vec<u8>> = match names.translate(&args) {
            Ok(Some(words)) => words.into_iter().map(Vec::from).collect(),
            // No command has this name, so the call fails as an unknown one.
            Err(_) if lookup::find(args.get(0)).is_some() => vec![b"(renamed)".into()],
            _ => return,
        };
        self.load_arguments(&mut words.iter().map(Vec::as_slice));
    }

    /// Replaces the buffered arguments with `words`, and clears the previous reply.
    fn load_arguments(&mut self, words: &mut dyn Iterator<Item = &[u8]>) {
        self.argument_bytes.clear();
        self.argument_spans.clear();
        self.reply.clear();
        for word in words {
            self.argument_spans
                .push(Span { start: self.argument_bytes.len() as u32, bytes: word.len() as u32 });
            self.argument_bytes.extend_from_slice(word);
        }
    }
}

/// The state of one run of a script, and the shard state that it can access.
pub(super) struct ScriptRun<'a, 'k> {
    pub(super) keyspace: &'a mut Keyspace<'k>,
    pub(super) caller: &'a Caller,
    /// The client's command, if the script is a function.
    pub(super) function_call: Option<&'a Args<'a>>,
    pub(super) audit: &'a Audit,
    pub(super) limits: ScriptLimits,
    pub(super) memory_limit: MemoryLimit,
    pub(super) timer: &'a mut Timer,
    /// The clock that TIME reads.
    pub(super) time: &'a TimeSource,
    pub(super) lastsave_reply: u64,
    pub(super) durability: Durability,
    pub(super) next_random_seed: &'a mut u64,
    pub(super) gauges: &'a ScriptGauges,
    /// The Pub/Sub messages that the script has published so far.
    pub(super) published: &'a mut UncommittedMessages,
    pub(super) subscribers: &'a mut SubscriberCounts,
    /// Whether the script may use the reply of PUBLISH.
    pub(super) uses_receiver_count: &'a dyn Fn() -> bool,
    /// The slot's size before the first write of this script, or of any script in its transaction.
    pub(super) slot_bytes_before_writes: &'a mut Option<usize>,
    /// Whether the request starts again as a transaction if the script needs another slot.
    pub(super) restart: &'a mut Restart,
    pub(super) has_written: bool,
    /// Whether a call failed with one of [`LIMIT_ERROR_CODES`]; the script may have caught the
    /// error.
    pub(super) has_hit_limit: bool,
    /// The error of an exceeded limit, which aborts the script even if the script catches it.
    pub(super) limit_error: Option<&'static str>,
    /// Whether the script has declared or used a key of its slot.
    pub(super) has_key_in_slot: bool,
    /// The slot of the script's first key, once a trial run has found it.
    pub(super) first_key_slot: Option<Slot>,
}

/// The [`Host`] through which a script calls commands.
pub(super) struct ScriptHost<'r, 'a, 'k> {
    pub(super) script_run: &'r mut ScriptRun<'a, 'k>,
    pub(super) buffers: &'r mut CallBuffers,
}

impl Host for ScriptHost<'_, '_, '_> {
    /// Runs one command for the script and returns its RESP reply, which may be an error. Records
    /// whether that is a limit error.
    fn call(&mut self, words: &mut dyn Iterator<Item = &[u8]>, resp3: bool) -> &[u8] {
        let Self { script_run, buffers } = self;
        buffers.load_call(words, script_run.audit);
        let reply = &mut Reply::new(&mut buffers.reply, resp3)
            .for_script_with_limit(script_run.memory_limit.bytes());
        let args = &Args::new(&buffers.argument_bytes, &buffers.argument_spans);
        match script_run.execute(args, reply) {
            Err(text) => reply.error(&text),
            Ok(()) if ReplyErrorKind::of(&buffers.reply) == Some(ReplyErrorKind::ReplyTooLong) => {
                buffers.reply = reply_limit_error(&buffers.reply);
            }
            Ok(()) => script_run.show_to_monitors(args, &mut buffers.monitor_lines),
        }
        if let [b'-', error @ ..] = &buffers.reply[..] {
            script_run.has_hit_limit |=
                LIMIT_ERROR_CODES.iter().any(|code| error.starts_with(code));
            if error.starts_with(b"CROSSSLOT ")
                && *script_run.restart == Restart::Allowed
                && script_run.first_key_slot.is_none()
            {
                (*script_run.restart, script_run.limit_error) =
                    (Restart::Needed, Some(CROSS_SLOT_ERROR));
            }
        }
        &buffers.reply
    }

    /// Whether a client command of this name exists.
    fn knows(&self, name: &[u8]) -> bool {
        let names = self.script_run.audit.command_names.get();
        names.map_or_else(|| lookup::find(name), |it| it.find(name)).is_some()
    }

    fn may_call(&mut self, words: &mut dyn Iterator<Item = &[u8]>) -> bool {
        let Some(user) = self.script_run.caller.user() else { return true };
        self.buffers.load_call(words, self.script_run.audit);
        let args = self.buffers.args();
        lookup::resolve(&args).is_ok_and(|command| user.allows(command, &args))
    }

    /// The error with which the script must stop now, if any.
    fn end(&mut self) -> Option<String> {
        self.script_run.abort_reason()
    }
}

impl ScriptRun<'_, '_> {
    /// Adds the line for a call, if MONITOR has a listener.
    #[inline]
    pub(super) fn show_to_monitors(&self, args: &Args<'_>, lines: &mut Lines) {
        if self.audit.monitor.is_active() {
            self.add_monitor_line(args, lines);
        }
    }

    #[cold]
    fn add_monitor_line(&self, args: &Args<'_>, lines: &mut Lines) {
        let Ok(command) = lookup::resolve(args) else { return };
        let (time, database) =
            (self.time.since_epoch(self.keyspace.now()), self.keyspace.database());
        lines.push(Origin { time, database, client: "lua" }, command, args);
    }

    fn killed_error(&self) -> &'static str {
        self.function_call.map_or(ScriptKind::Eval, |_| ScriptKind::Function).killed_error()
    }

    /// Whether the script's reply passes on a limit error, possibly wrapped in its own text.
    pub(super) fn has_failed_at_limit(&self, reply: &[u8]) -> bool {
        let contains_code = |code: &&[u8]| reply.windows(code.len()).any(|part| part == *code);
        self.has_hit_limit && reply.starts_with(b"-") && LIMIT_ERROR_CODES.iter().any(contains_code)
    }

    /// The error with which the script must stop now: it was killed, a trial run has found its key,
    /// or it exceeded a size or time limit. Counts a timeout in the gauges.
    fn abort_reason(&mut self) -> Option<String> {
        if self.first_key_slot.is_some() || self.gauges.is_killed() {
            return Some(self.killed_error().to_owned());
        }
        if let Some(text) = self.limit_error {
            return Some(text.to_owned());
        }
        self.gauges.on_progress(self.function_call, self.timer.elapsed());
        self.timer.has_expired().then(|| {
            self.gauges.count_timeout();
            let millis = self.timer.time_limit.max.as_millis();
            format!(
                "LIMIT Script aborted: it ran longer than {millis} ms of CPU time \
                 (--script-time-max). Nothing was changed."
            )
        })
    }

    /// Resolves a command, checks it against the script's slot and limits, and runs it. An `Err` is
    /// the error text for a command that was refused.
    fn execute(&mut self, args: &Args<'_>, reply: &mut Reply<'_>) -> Result<(), Cow<'static, str>> {
        use SessionCommand as C;
        let command = lookup::resolve(args).map_err(|error| {
            self.audit.refused.count(&error, true);
            resolve_error_text(&error, args.get(0))
        })?;
        self.caller.check(command, args, self.audit, self.keyspace.now())?;
        match (command.executor, args.len()) {
            // Check the time limit first: after a slow command, the next check would come too late.
            _ if may_take_long(command) && self.timer.has_expired() => {
                return Err(self.killed_error().into());
            }
            (
                Executor::Slot(_) | Executor::Split(..) | Executor::Across(_) | Executor::Sweep(_),
                _,
            ) => {
                self.check_keys(command, args)?;
                if command.is_write() {
                    self.check_write(command, args)?;
                } else if args.len() > 2
                    && command.group.layout() == Group::String
                    && matches!(command.executor, Executor::Split(_, Merge::Values))
                {
                    self.check_mget_size(args)?;
                }
                in_slot::run(command, args, self.next_random_seed, self.keyspace, reply);
            }
            (Executor::Session(C::Ping), 1) => reply.status("PONG"),
            (Executor::Session(C::Ping | C::Echo), 2) => reply.bulk(args.get(1)),
            (Executor::Session(C::Time), _) => self.time.write(self.keyspace.now(), reply),
            (Executor::Session(C::LastSave), _) => reply.integer(self.lastsave_reply as i64),
            (Executor::Session(C::Wait), _) => self.durability.wait(args, reply),
            (Executor::Session(C::WaitAof), _) => self.durability.write_synced_counts(args, reply),
            (Executor::Session(C::Info), _) => info::write(self, args, reply)?,
            // COMMAND is the only container that resolves without a subcommand.
            (Executor::Session(C::Command) | Executor::Container(_), _) => {
                docs::command_with_names(self.audit.command_names.get(), args, reply);
            }
            (Executor::Session(C::Help), _) => help::write(args, reply),
            (Executor::Session(C::Select), _) => {
                let (locator, current) = (self.keyspace.locator(), self.keyspace.database());
                self.keyspace.select(databases::parse_in_same_slot(locator, current, args.get(1))?);
                reply.ok();
            }
            _ => self.run_messaging_command(command, args, reply)?,
        }
        Ok(())
    }

    /// Runs PUBLISH, SPUBLISH or PUBSUB, and refuses any other command.
    fn run_messaging_command(
        &mut self,
        command: &Command,
        args: &Args<'_>,
        reply: &mut Reply<'_>,
    ) -> Result<(), &'static str> {
        match command.messaging() {
            Some(MessagingCommand::Publish(_)) if self.limits.only_reads => Err(READ_ONLY_ERROR),
            Some(MessagingCommand::Publish(kind)) => {
                let count = self.receiver_count(kind, args);
                self.published.publish(kind, args, None, count, reply);
                Ok(())
            }
            Some(which) if self.subscribers.run_pubsub(which, args, reply) => Ok(()),
            _ => Err("ERR This Redis command is not allowed from script"),
        }
    }

    /// The reply to PUBLISH, or 0 if the script ignores it.
    fn receiver_count(&mut self, kind: TopicKind, args: &Args<'_>) -> usize {
        if (self.uses_receiver_count)() {
            self.subscribers.receiver_count(kind, args.get(1))
        } else {
            0
        }
    }

    /// Whether the reply to a command needs numbers of subscribers that are not known yet.
    pub(super) fn needs_subscriber_lookup(&mut self, command: &Command, args: &Args<'_>) -> bool {
        match command.messaging() {
            Some(MessagingCommand::Publish(kind)) => _ = self.receiver_count(kind, args),
            Some(which) => {
                self.subscribers.run_pubsub(which, args, &mut Reply::new(&mut Vec::new(), false));
            }
            None => return false,
        }
        self.subscribers.needs_lookup()
    }

    /// Fails if a key is outside the script's slot. A trial run has no slot: it records the slot of
    /// the first key, and fails.
    fn check_keys(&mut self, command: &Command, args: &Args<'_>) -> Result<(), &'static str> {
        let (locator, database) = (self.keyspace.locator(), self.keyspace.database());
        for index in command.keys(args) {
            self.check_slot(locator.slot(database, args.get(index)))?;
        }
        command.swap_slot(locator, database, args).map_or(Ok(()), |slot| self.check_slot(slot))
    }

    #[inline]
    fn check_slot(&mut self, slot: Slot) -> Result<(), &'static str> {
        if Some(slot) != self.limits.slot {
            self.first_key_slot = self.limits.slot.is_none().then_some(slot);
            return Err(if self.has_key_in_slot {
                CROSS_SLOT_ERROR
            } else {
                NONDETERMINISTIC_KEY_ERROR
            });
        }
        self.has_key_in_slot = true;
        Ok(())
    }

    /// Bounds the size of an MGET. Its reply is built before Lua can check the length, and may
    /// repeat one value many times.
    fn check_mget_size(&mut self, args: &Args<'_>) -> Result<(), &'static str> {
        let bytes_of = |key| self.keyspace.entry_bytes(self.keyspace.key(key));
        if args.iter().skip(1).filter_map(bytes_of).sum::<usize>() > self.memory_limit.bytes() {
            return Err("LIMIT Script requested too many values at once: raise script-memory-max.");
        }
        Ok(())
    }

    /// Checks that the script may run a write command. As in Redis, a script that has already
    /// written is not stopped halfway because memory is full. Sets `has_written` if it may, and
    /// `limit_error` if the slot or the undo log has grown too much.
    pub(super) fn check_write(
        &mut self,
        command: &Command,
        args: &Args<'_>,
    ) -> Result<(), Cow<'static, str>> {
        if self.limits.only_reads {
            return Err(READ_ONLY_ERROR.into());
        }
        if self.keyspace.is_read_only() && command.flags.contains(Flags::WRITE) {
            return Err(READ_ONLY_SETTING_ERROR.into());
        }
        if args.iter().any(|word| word.len() > self.keyspace.value_bytes_max()) {
            return Err(BadArgument::StringTooLong.to_string().into());
        }
        let bytes = self.keyspace.slot_bytes();
        let before = *self.slot_bytes_before_writes.get_or_insert(bytes);
        if command.needs_memory() && bytes > before + SLOT_GROWTH_FACTOR * self.memory_limit.bytes()
        {
            self.limit_error = Some(GROWTH_LIMIT_ERROR);
        } else if self.keyspace.undo_bytes() > UNDO_FACTOR * self.memory_limit.bytes() {
            self.limit_error = Some(UNDO_LIMIT_ERROR);
        }
        let oom_error =
            self.limits.oom_error.filter(|_| !self.has_written && command.needs_memory());
        if let Some(text) = self.limit_error.or(oom_error) {
            return Err(text.into());
        }
        self.has_written = true;
        let database = self.keyspace.database();
        // A flush of many slots makes the script start again at a coordinator, which records it.
        if matches!(command.executor, Executor::Sweep(_))
            && (self.keyspace.locator().database_slot(database).is_some()
                || *self.restart != Restart::Allowed)
        {
            self.audit.record_if_flush(command, database, self.caller.actor());
        }
        Ok(())
    }
}

/// What a script gets in place of a [`ReplyErrorKind::ReplyTooLong`].
#[cold]
pub(super) fn reply_limit_error(error: &[u8]) -> Vec<u8> {
    // That error says that the command's writes have taken effect, but the script's may be undone.
    let error = if error.starts_with(REMOTE_REPLY_TOO_LONG_PREFIX) {
        b"-ERR the reply is too long for a script: request less at once"
    } else {
        error
    };
    [b"-LIMIT", error["-ERR".len()..].trim_ascii_end(), b", or raise script-memory-max\r\n"]
        .concat()
}

/// The error that a script gets for an unknown command, a wrong arity or too long a key.
#[cold]
fn resolve_error_text(error: &ResolveError, name: &[u8]) -> String {
    const UNKNOWN_COMMAND_ERROR: &str = "ERR Unknown Redis command called from script";
    match (error, missing::hint(name)) {
        (ResolveError::Arity(_), _) => {
            "ERR Wrong number of args calling Redis command from script".into()
        }
        (ResolveError::Key { .. }, _) => error.to_string(),
        (ResolveError::Subcommand { name, container }, _) => {
            missing::subcommand_hint(container, name).map_or_else(
                || UNKNOWN_COMMAND_ERROR.to_owned(),
                |hint| format!("{UNKNOWN_COMMAND_ERROR}: '{container} {name}'. {hint}."),
            )
        }
        (_, None) => UNKNOWN_COMMAND_ERROR.to_owned(),
        (_, Some(hint)) => format!("{UNKNOWN_COMMAND_ERROR}: '{}'. {hint}.", name.escape_ascii()),
    }
}

/// Whether the command may be slow, so that a script checks its time limit before it.
fn may_take_long(command: &Command) -> bool {
    use Group::{Bitmap, Hash, List, Set, SortedSet, Stream};
    command.flags.contains(Flags::MAY_TAKE_LONG)
        || matches!(command.executor, Executor::Sweep(_))
        || !command.flags.contains(Flags::FAST)
            && matches!(command.group.layout(), Bitmap | Hash | List | Set | SortedSet | Stream)
}
