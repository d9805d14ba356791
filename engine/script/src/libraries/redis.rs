//! The `redis` library: `redis.call` and its helpers.

use piccolo_resp::double::Shortest;
use tracing::Level;
use tracing::level_filters::LevelFilter;

use super::arguments::{ResultCount, integer_argument, return_one_value, text};
use crate::luau::{Stack, Value};
use crate::reply::{push_reply, push_single_field_table};
use crate::run::{NativeError, ScriptRun};

/// Maximum number of lines that one run of a script writes with `redis.log`.
const LOG_LINES_PER_RUN_MAX: usize = 100;
/// The length at which the message of one `redis.log` call is cut off.
const LOG_LINE_BYTES_MAX: usize = 1024;

/// Aborts a cross-slot script that must wait for a reply where Luau cannot suspend it.
const CANNOT_SUSPEND_ERROR: &str = "CROSSSLOT Script aborted: with keys in several slots it cannot \
    call a command from a coroutine, a metamethod, or a callback such as that of string.gsub. \
    Nothing was changed; give the keys the same {hashtag}, or use a single-slot database (16 to \
    31).";

/// What `redis.error_reply` and `redis.status_reply` return unless they get exactly one string.
const WRONG_ARGUMENTS_ERROR: &[u8] = b"ERR wrong number or type of arguments";

/// `redis.call`: has the host execute the arguments as a command, and returns its reply as a Lua
/// value. An error reply is raised. A reply that exceeds the memory limit aborts the run.
pub(super) fn call(stack: &mut Stack, run: &mut ScriptRun<'_>) -> ResultCount {
    let bytes = stringify_arguments(stack)?;
    run.check_limits(stack, bytes)?;
    if run.awaits_reply.is_some() && !run.host.is_ready(&mut text_arguments(stack), run.resp3) {
        if !stack.can_suspend() {
            run.abort_reason = Some(CANNOT_SUSPEND_ERROR.to_owned());
            return Err(NativeError::Abort);
        }
        run.awaits_reply = Some(true);
        return Err(NativeError::Suspend);
    }
    let reply = run.host.call(&mut text_arguments(stack), run.resp3);
    let failed = reply.starts_with(b"-");
    if push_reply(stack, reply, run.memory_limit).is_none() {
        run.abort_reason = Some(run.memory_limit.error());
        return Err(NativeError::Abort);
    }
    if failed {
        run.poll_abort();
        return Err(NativeError::TopOfStack);
    }
    Ok(1)
}

/// As `call`, but returns an error as a table `{err = ...}` instead of raising it. An abort is
/// still raised.
pub(super) fn pcall(stack: &mut Stack, run: &mut ScriptRun<'_>) -> ResultCount {
    match call(stack, run) {
        Err(NativeError::Reply(text)) => push_error_reply(stack, text),
        Err(NativeError::TopOfStack) => {}
        other => return other,
    }
    Ok(1)
}

/// The arguments, after [`stringify_arguments`].
fn text_arguments(stack: &Stack) -> impl Iterator<Item = &[u8]> {
    (1..).map_while(|index| if let Value::Text(word) = stack.at(index) { Some(word) } else { None })
}

/// Converts number arguments to strings in place; fails on any other type, or without arguments.
/// Returns the total size of those that were strings already.
fn stringify_arguments(stack: &mut Stack) -> Result<usize, NativeError> {
    const NO_ARGUMENTS_ERROR: &str = "Please specify at least one argument for this redis lib call";
    const ARGUMENT_TYPE_ERROR: &str = "Lua redis lib command arguments must be strings or integers";
    if stack.top_index() == 0 {
        return Err(NativeError::Reply(NO_ARGUMENTS_ERROR));
    }
    let mut bytes = 0;
    for index in 1..=stack.top_index() {
        match stack.at(index) {
            Value::Text(word) => bytes += word.len(),
            // Adding 0.0 turns -0 into 0: no command accepts -0 as an integer.
            Value::Number(number) => stack.replace(index, Value::Text(&Shortest::of(number + 0.0))),
            _ => return Err(NativeError::Reply(ARGUMENT_TYPE_ERROR)),
        }
    }
    Ok(bytes)
}

/// Pushes the table `{err = "ERR <text>"}`.
pub(super) fn push_error_reply(stack: &mut Stack, text: &str) {
    push_single_field_table(stack, "err", Value::Text(format!("ERR {text}").as_bytes()));
}

/// Returns the table `{err = message}`, without a leading `-`. A message of a single word gets the
/// error code `ERR`.
pub(super) fn error_reply(stack: &mut Stack, _: &mut ScriptRun<'_>) -> ResultCount {
    return_tagged_table(stack, "err", |text| {
        let text = text.strip_prefix(b"-").unwrap_or(text);
        if text.contains(&b' ') { text.to_vec() } else { [b"ERR ", text].concat() }
    })
}

/// `redis.status_reply`: returns the table `{ok = message}`.
pub(super) fn status_reply(stack: &mut Stack, _: &mut ScriptRun<'_>) -> ResultCount {
    return_tagged_table(stack, "ok", <[u8]>::to_vec)
}

/// Returns `{tag = make(argument)}`. Unless there is exactly one argument, a string, it returns an
/// error table instead, without raising it.
#[expect(clippy::unnecessary_wraps, reason = "library functions return its result")]
fn return_tagged_table(stack: &mut Stack, tag: &str, make: fn(&[u8]) -> Vec<u8>) -> ResultCount {
    let (tag, text) = match (stack.top_index(), stack.at(1)) {
        (1, Value::Text(text)) => (tag, make(text)),
        _ => ("err", WRONG_ARGUMENTS_ERROR.to_vec()),
    };
    push_single_field_table(stack, tag, Value::Text(&text));
    Ok(1)
}

/// `redis.sha1hex`: returns the SHA-1 of its argument in hexadecimal. An argument that is neither a
/// string nor a number is hashed as the empty string.
pub(super) fn sha1hex(stack: &mut Stack, _: &mut ScriptRun<'_>) -> ResultCount {
    if stack.top_index() != 1 {
        return Err(NativeError::Reply("wrong number of arguments"));
    }
    let digest = sha1_smol::Sha1::from(text(stack, 1).unwrap_or_default()).digest();
    return_one_value(stack, Value::Text(digest.to_string().as_bytes()))
}

/// `redis.log`: logs the arguments after the level as one escaped line, cut to the length limit.
/// Lines beyond the limit per run are dropped.
pub(super) fn log(stack: &mut Stack, run: &mut ScriptRun<'_>) -> ResultCount {
    let level = match integer_argument(stack, 1) {
        _ if stack.top_index() < 2 => Err("redis.log() requires two arguments or more."),
        Ok(level @ 0..4) => {
            Ok([Level::TRACE, Level::DEBUG, Level::INFO, Level::WARN][level as usize])
        }
        Ok(_) => Err("Invalid debug level."),
        Err(_) => Err("First argument must be a number (log level)."),
    };
    let level = level.map_err(NativeError::Reply)?;
    if level <= LevelFilter::current() && run.lines_logged < LOG_LINES_PER_RUN_MAX {
        let mut line = Vec::new();
        for word in (2..=stack.top_index()).filter_map(|index| text(stack, index).ok()) {
            line.extend(b" ".iter().chain(&*word).take(LOG_LINE_BYTES_MAX - line.len()));
        }
        run.lines_logged += 1;
        let last = if run.lines_logged == LOG_LINES_PER_RUN_MAX {
            " (further lines of this run are dropped)"
        } else {
            ""
        };
        let line = format!("script log{last}:{}", String::from_utf8_lossy(&line).escape_debug());
        run.host.log(LogLine { level, text: line });
    }
    Ok(0)
}

/// A line of `redis.log`.
#[derive(Debug)]
pub struct LogLine {
    level: Level,
    text: String,
}

impl LogLine {
    /// Writes the line to the node's log.
    pub fn write(self) {
        let Self { level, text } = self;
        // The macros of `tracing` need a constant level.
        match level {
            Level::TRACE => tracing::trace!("{text}"),
            Level::DEBUG => tracing::debug!("{text}"),
            Level::INFO => tracing::info!("{text}"),
            _ => tracing::warn!("{text}"),
        }
    }
}

/// Selects RESP2 or RESP3 for the replies of the commands that this run calls.
pub(super) fn setresp(stack: &mut Stack, run: &mut ScriptRun<'_>) -> ResultCount {
    run.resp3 = match (stack.top_index(), integer_argument(stack, 1)) {
        (1, Ok(version @ (2 | 3))) => version == 3,
        (1, _) => return Err(NativeError::Reply("RESP version must be 2 or 3.")),
        _ => return Err(NativeError::Reply("redis.setresp() requires one argument.")),
    };
    Ok(0)
}

/// `redis.set_repl`: checks its argument, and has no effect. Every write goes to every replica.
pub(super) fn set_repl(stack: &mut Stack, _: &mut ScriptRun<'_>) -> ResultCount {
    match (stack.top_index(), integer_argument(stack, 1).unwrap_or(0)) {
        (1, 0..4) => Ok(0),
        (1, _) => Err(NativeError::Reply(
            "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
        )),
        _ => Err(NativeError::Reply("redis.set_repl() requires one argument.")),
    }
}

/// Returns whether the script's user may run a command, or raises an error for an unknown one.
pub(super) fn acl_check_cmd(stack: &mut Stack, run: &mut ScriptRun<'_>) -> ResultCount {
    stringify_arguments(stack)?;
    if !run.host.knows(&text(stack, 1)?) {
        return Err(NativeError::Reply("Invalid command passed to redis.acl_check_cmd()"));
    }
    let is_allowed = run.host.may_call(&mut text_arguments(stack));
    return_one_value(stack, Value::Boolean(is_allowed))
}
