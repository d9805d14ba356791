//! Execution of a request (one command or a transaction) on the slot that holds its keys.

use piccolo_resp::parse::{Limits, Parsed, Parser};
use piccolo_resp::reply::{REPLY_BYTES_MAX, Reply};
use piccolo_resp::{Args, Span};
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::limits::BODY_BYTES_MAX;
use piccolo_schema::link::RequestKind;
use piccolo_store::keyspace::Keyspace;

use super::ScriptGivenBy::{Function, Text};
use super::cross_slot::transfer;
use super::pubsub::MessagingCommand;
use super::script::{ScriptLimits, ScriptingState};
use super::spec::Flags;
use super::{Command, Executor, in_slot};

/// The error when a write needs more memory than is free. It starts like the OOM error of Redis.
pub const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'. \
     Raise 'maxmemory', or enable eviction: CONFIG SET maxmemory-policy allkeys-lru, on every node";

/// The error when a write is too large to ever fit in memory.
pub const WRITE_NEVER_FITS_ERROR: &str =
    "OOM this write exceeds the memory limit of the smallest node: raise its --max-memory";

/// The encoded starts of EXPECT and IN, which a shard inserts into a transaction and whose replies
/// the client does not get. No client command can start like this, since these names are internal.
const INTERNAL_COMMAND_PREFIXES: [&[u8]; 2] = [b"*3\r\n$6\r\nEXPECT\r\n", b"*2\r\n$2\r\nIN\r\n"];

const EXECABORT_PREFIX: &str = "EXECABORT Transaction discarded because of: ";

/// The EXECABORT error for a transaction that has changed nothing, for the reason `why`.
pub fn execabort_error(why: &str) -> String {
    format!("{EXECABORT_PREFIX}{why}")
}

/// If `reply` is an [`execabort_error`], returns its reason as an error reply, which each command
/// of the transaction then gets.
pub fn execabort_reason(reply: &[u8]) -> Option<Vec<u8>> {
    Some([b"-", reply.strip_prefix(b"-")?.strip_prefix(EXECABORT_PREFIX.as_bytes())?].concat())
}

/// The reply to a write while the setting `read-only` is on. It starts as that of a Redis replica.
pub const READ_ONLY_SETTING_ERROR: &str = "READONLY You can't write while the setting read-only is \
    on. Nothing was changed. If the data has moved, use the new server. Otherwise an operator can \
    run `piccolo config set read-only no`, or the same CONFIG SET.";

/// An encoded request to run on one slot, and the shard state that it borrows.
#[derive(Debug)]
pub struct Execution<'a> {
    /// The slot that holds the keys.
    pub slot: Slot,
    /// The commands, in RESP.
    pub body: &'a [u8],
    /// Set if memory is full: the error for commands that need memory.
    pub oom_error: Option<&'static str>,
    /// Scratch space for the parsed arguments.
    pub argument_spans: &'a mut Vec<Span>,
    /// The shard's scripting state.
    pub scripts: &'a mut ScriptingState,
}

/// The parser for the commands of a request. An argument of an internal command may be longer than
/// a value: `BLOCKED.RETURN` has the whole reply of a pop.
pub(crate) fn request_parser(is_internal: bool) -> Parser {
    let limits = Limits::default();
    let internal =
        Limits { command_bytes_max: BODY_BYTES_MAX, bulk_bytes_max: BODY_BYTES_MAX, ..limits };
    Parser::new(if is_internal { internal } else { limits })
}

/// The known commands of a request.
fn known_commands(kind: RequestKind, body: &[u8]) -> impl Iterator<Item = &'static Command> {
    let (mut parser, mut at, mut spans) =
        (request_parser(kind == RequestKind::Sweep), 0, Vec::new());
    let next = move || {
        spans.clear();
        let Ok(Parsed::Command { end, .. }) = parser.next(body, at, &mut spans) else {
            return None;
        };
        at = end;
        let args = Args::new(body, &spans);
        Some(match kind {
            RequestKind::Sweep => super::find_internal(args.get(0)),
            RequestKind::Command | RequestKind::Unit => super::resolve(&args).ok(),
        })
    };
    std::iter::from_fn(next).flatten()
}

/// Whether `predicate` is true for any command of a request.
#[cold]
pub fn any_command(kind: RequestKind, body: &[u8], predicate: impl Fn(&Command) -> bool) -> bool {
    known_commands(kind, body).any(&predicate)
        || kind == RequestKind::Sweep && transfer::equivalent_command(body).is_some_and(predicate)
}

/// Whether a request may use other databases than the one in which it starts, or checks a watch.
pub fn may_change_database(kind: RequestKind, body: &[u8]) -> bool {
    let has = |prefix: &&[u8]| body.windows(prefix.len()).any(|window| window == *prefix);
    kind == RequestKind::Unit && INTERNAL_COMMAND_PREFIXES.iter().any(has)
        || any_command(kind, body, |command| matches!(command.executor, Executor::Across(_)))
}

/// Whether a transaction contains a script.
fn has_script(body: &[u8], spans: &mut Vec<Span>) -> bool {
    let (mut parser, mut at) = (Parser::new(Limits::default()), 0);
    spans.clear();
    while let Ok(Parsed::Command { end, .. }) = parser.next(body, at, spans) {
        let command = super::find(Args::new(body, spans).get(0));
        if matches!(command, Some(Command { executor: Executor::Script(_), .. })) {
            return true;
        }
        spans.clear();
        at = end;
    }
    false
}

impl Execution<'_> {
    /// Runs the request. A transaction starts with an EXPECT for each watched key; if one fails,
    /// the reply is null and nothing is executed. A transaction is discarded if memory is full and
    /// any of its commands needs memory, and rolled back if one of its scripts is aborted.
    pub fn run(&mut self, kind: RequestKind, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
        if kind != RequestKind::Unit {
            self.run_one(0, kind == RequestKind::Sweep, keyspace, reply);
            return;
        }
        match self.oom_error.filter(|_| any_command(kind, self.body, Command::needs_memory)) {
            Some(text) => reply.error(&execabort_error(text)),
            None if has_script(self.body, self.argument_spans) => {
                self.scripts.execution.begin(keyspace);
                self.run_transaction(keyspace, reply);
                self.scripts.execution.finish(keyspace);
            }
            None => self.run_transaction(keyspace, reply),
        }
    }

    /// Runs the commands in order, and replies with an array of their replies, without those of
    /// EXPECT and IN. Stops with a null array if one of those fails, or with EXECABORT if a script
    /// is aborted.
    fn run_transaction(&mut self, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
        let (mut at, mut count) = (0, 0);
        let mut replies = Vec::new();
        let resp3 = reply.resp3();
        while at < self.body.len() {
            self.argument_spans.clear();
            let start = replies.len();
            let mut command_reply = Reply::new(&mut replies, resp3).after(start);
            let is_internal =
                INTERNAL_COMMAND_PREFIXES.iter().any(|head| self.body[at..].starts_with(head));
            let published = self.scripts.published.messages.len();
            let end = self.run_one(at, is_internal, keyspace, &mut command_reply);
            for message in self.scripts.published.messages.iter_mut().skip(published) {
                message.reply_index = message.reply_index.and(Some(count));
            }
            if end <= at {
                return reply.error("ERR malformed transaction");
            }
            if self.scripts.execution.is_aborted {
                let error = String::from_utf8_lossy(replies[start + 1..].trim_ascii_end());
                return reply.error(&execabort_error(&error));
            }
            at = end;
            if is_internal {
                if &replies[start..] != b":1\r\n" {
                    return reply.null_array();
                }
                replies.truncate(start);
            } else {
                count += 1;
                if replies.len() > REPLY_BYTES_MAX {
                    replies.truncate(start);
                    Reply::new(&mut replies, resp3).too_long(REPLY_BYTES_MAX);
                }
            }
        }
        reply.array(count);
        reply.raw(&replies);
    }

    /// Runs the command at offset `at` and returns its end offset, or `at` if parsing fails.
    /// Replies with an error instead if the command needs memory and memory is full. `internal`
    /// looks it up among the internal commands.
    fn run_one(
        &mut self,
        at: usize,
        internal: bool,
        keyspace: &mut Keyspace<'_>,
        reply: &mut Reply<'_>,
    ) -> usize {
        let Self { slot, body, oom_error, ref mut argument_spans, ref mut scripts } = *self;
        let Ok(Parsed::Command { end, .. }) =
            request_parser(internal).next(body, at, argument_spans)
        else {
            if internal {
                transfer::execute(body, keyspace, reply);
            } else {
                reply.error("ERR malformed request");
            }
            return at;
        };
        let args = Args::new(body, argument_spans);
        let name = args.get(0);
        let command = if internal {
            super::find_internal(name).filter(|command| command.arity_ok(args.len()))
        } else {
            // Resolve again, although the requester did: it may run another version, or be hostile.
            super::resolve(&args).ok()
        };
        match (command, oom_error) {
            (Some(command), Some(text)) if command.needs_memory() => reply.error(text),
            (Some(command @ Command { executor: Executor::Script(Text | Function), .. }), _) => {
                let limits =
                    ScriptLimits { slot: Some(slot), only_reads: !command.is_write(), oom_error };
                scripts.run(args.get(1), &args, limits, keyspace, reply);
            }
            (Some(command), _) if command.flags.contains(Flags::PUBSUB) => {
                match command.messaging() {
                    Some(MessagingCommand::Publish(kind)) => {
                        scripts.published.publish(kind, &args, Some(0), 0, reply);
                    }
                    _ => reply.error("ERR malformed request"),
                }
            }
            (Some(command), _) => {
                if keyspace.database() == Database::SCRIPTS
                    && command.flags.contains(Flags::CLEARS_DATABASE)
                {
                    scripts.flush_cache();
                }
                in_slot::run(command, &args, &mut scripts.next_random_seed, keyspace, reply);
            }
            (None, _) => reply.error("ERR malformed request"),
        }
        end
    }
}

/// Calls the handler of a parsed command directly, without memory checks or derived keyspace
/// events.
#[inline]
pub fn run_fast_path(
    command: &Command,
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
) {
    let (Executor::Slot(handler) | Executor::Split(handler, _)) = command.executor else {
        return reply.error("ERR malformed request");
    };
    handler(args, keyspace, reply);
}
