//! Commands executed on the slot that has their keys.

use piccolo_schema::link::RequestKind;

use super::{Command, Place};
use crate::keyspace::Keyspace;
use crate::resp::parse::{Limits, Parsed, Parser};
use crate::resp::reply::{REPLY_BYTES_MAX, Reply};
use crate::resp::{Args, Span};

/// Too little memory for what the command would write. It begins as in Redis.
pub(crate) const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'. \
     Raise that, or have keys evicted: CONFIG SET maxmemory-policy allkeys-lru, on every node";

/// No memory is enough for what the command would write.
pub(crate) const NEVER_FITS: &str = "OOM this is longer than the smallest node may hold in one of \
     its shards: its --max-memory divided by its --shards";

/// Of a transaction nothing is done, for this reason.
pub(crate) fn discarded(why: &str) -> String {
    format!("EXECABORT Transaction discarded because of: {why}")
}

/// Runs whole commands on one slot. A unit starts with what it expects; if that does not hold,
/// its reply is a null and nothing is executed. What needs memory gets the `refusal`, if there is
/// one. `spans` is memory for their arguments, empty.
pub(crate) fn run(
    kind: RequestKind,
    body: &[u8],
    refusal: Option<&str>,
    spans: &mut Vec<Span>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
) {
    match kind {
        RequestKind::Command => run_one(body, 0, spans, false, refusal, keyspace, reply),
        RequestKind::Sweep => run_one(body, 0, spans, true, refusal, keyspace, reply),
        RequestKind::Unit => {
            match refusal.filter(|_| any_command(kind, body, Command::needs_memory)) {
                Some(text) => reply.error(&discarded(text)),
                None => run_unit(body, spans, keyspace, reply),
            }
            0
        }
    };
}

/// Whether something `holds` for any command of a request.
#[cold]
pub(crate) fn any_command(
    kind: RequestKind,
    body: &[u8],
    holds: impl Fn(&Command) -> bool,
) -> bool {
    let (mut parser, mut at, spans) = (Parser::new(Limits::default()), 0, &mut Vec::new());
    while let Ok(Parsed::Command { end, .. }) = parser.next(body, at, spans) {
        let args = Args::new(body, spans);
        let command = match kind {
            RequestKind::Sweep => super::find_internal(args.get(0)),
            RequestKind::Command | RequestKind::Unit => super::resolve(&args).ok(),
        };
        spans.clear();
        if command.is_some_and(&holds) {
            return true;
        }
        at = end;
    }
    false
}

fn run_unit(
    body: &[u8],
    spans: &mut Vec<Span>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
) {
    let (mut at, mut count) = (0, 0);
    let mut answers = Vec::new();
    let resp3 = reply.resp3();
    while at < body.len() {
        spans.clear();
        let start = answers.len();
        let mut answer = Reply::new(&mut answers, resp3);
        let expectation = body[at..].starts_with(EXPECT_HEAD);
        let end = run_one(body, at, spans, expectation, None, keyspace, &mut answer);
        if end <= at {
            return reply.error("ERR malformed unit");
        }
        at = end;
        if expectation {
            if &answers[start..] != b":1\r\n" {
                return reply.null_array();
            }
            answers.truncate(start);
        } else {
            count += 1;
            if answers.len() > REPLY_BYTES_MAX {
                answers.truncate(start);
                Reply::new(&mut answers, resp3).too_long(REPLY_BYTES_MAX);
            }
        }
    }
    reply.array(count);
    reply.raw(&answers);
}

/// How an expectation begins in a unit: no client's command can, since its name is internal.
pub(crate) const EXPECT_HEAD: &[u8] = b"*3\r\n$6\r\nEXPECT\r\n";

/// Runs the command at `at` and returns where it ends; `at` itself if there is none.
fn run_one(
    body: &[u8],
    at: usize,
    spans: &mut Vec<Span>,
    internal: bool,
    refusal: Option<&str>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
) -> usize {
    let Ok(Parsed::Command { end, .. }) = Parser::new(Limits::default()).next(body, at, spans)
    else {
        reply.error("ERR malformed request");
        return at;
    };
    let args = Args::new(body, spans);
    let name = args.get(0);
    let command = if internal {
        super::find_internal(name).filter(|command| command.arity_ok(args.len()))
    } else {
        // Again, though the asker has done so: it may be of another build, or no friend.
        super::resolve(&args).ok()
    };
    let refusal = refusal.filter(|_| command.is_some_and(Command::needs_memory));
    match (command, refusal) {
        (Some(_), Some(text)) => reply.error(text),
        (Some(command), None) => {
            keyspace.set_reading(!command.is_write());
            run_command(command, &args, false, keyspace, reply);
        }
        (None, _) => reply.error("ERR malformed request"),
    }
    end
}

/// Runs one command on its slot.
#[inline]
pub(crate) fn run_command(
    command: &Command,
    args: &Args<'_>,
    full: bool,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
) {
    let (Place::Slot(handler) | Place::Split(handler, _)) = command.place else {
        return reply.error("ERR malformed request");
    };
    if full && command.needs_memory() {
        return reply.error(OUT_OF_MEMORY);
    }
    handler(args, keyspace, reply);
}
