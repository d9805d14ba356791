//! MIGRATE: its arguments, and the internal commands that read and delete a key at its leader.

use std::ops::Range;
use std::time::Duration;

use piccolo_rdb::Format;
use piccolo_resp::{Args, number};
use piccolo_schema::collection::CollectionType;

use crate::arguments::is_keyword;
use crate::bad_argument::parse_integer;
use crate::bloom::layout::read_header;
use crate::call::{Call, HandlerResult};
use crate::executor::Executor::Server;
use crate::row::{Row, commands, tip};
use crate::server::ServerCommand::Migrate;
use crate::{dump, events};

const KEY_INDEX: usize = 3;
const FIRST_OPTION_INDEX: usize = 6;
/// The options that log in, each with the number of its operands.
const AUTH_OPTIONS: &[(&str, usize)] = &[("auth", 1), ("auth2", 2)];
/// Replaces a timeout that is not positive (source: valkey).
const DEFAULT_TIMEOUT_MILLIS: u64 = 1000;
const TIMEOUT_MAX: Duration = Duration::from_hours(1);
/// The longest name in DNS.
const HOST_BYTES_MAX: usize = 255;

pub(super) const ROWS: &[Row] = commands! {
    "migrate" -6 [WRITE DANGEROUS MOVABLEKEYS NOQUEUE] (MIGRATE) Generic "2.6.0" Server(Migrate),
        "Move or copy keys to another server",
        key_flags: &["RW access delete", "RW access delete incomplete"],
        secrets: AUTH_OPTIONS, tips: &[tip::NONDETERMINISTIC],
        note: "Not in scripts. See [MIGRATE](../operations/moving-keys.md#migrate).";
};

/// `host port key database timeout [COPY] [REPLACE] [AUTH password | AUTH2 user password]
/// [KEYS key ...]`
#[derive(Debug, Default)]
pub struct MigrateOptions {
    /// `None` if the arguments cannot name a server. That is an error only if a key exists.
    pub host_and_port: Option<String>,
    /// The database of the target.
    pub database: i64,
    /// The longest wait for the target in each step.
    pub timeout: Duration,
    /// The keys are not deleted.
    pub copies: bool,
    /// Keys of the target are overwritten.
    pub replaces: bool,
    /// The argument indices of the operands of AUTH or AUTH2.
    pub credentials: Range<usize>,
    /// The argument indices of the keys.
    pub keys: Range<usize>,
}

impl MigrateOptions {
    /// Parses a call with a valid arity.
    ///
    /// # Errors
    ///
    /// The error reply for the client.
    pub fn parse(args: &Args<'_>) -> Result<Self, &'static str> {
        let mut options = Self { keys: KEY_INDEX..KEY_INDEX + 1, ..Self::default() };
        for (name, operands) in options_and_operands(args) {
            if is_keyword(name, "copy") {
                options.copies = true;
            } else if is_keyword(name, "replace") {
                options.replaces = true;
            } else if is_keyword(name, "keys") {
                if !args.get(KEY_INDEX).is_empty() {
                    return Err(
                        "ERR When using MIGRATE KEYS option, the key argument must be set \
                        to the empty string",
                    );
                }
                options.keys = operands;
            } else if !operands.is_empty() && operands.end <= args.len() {
                options.credentials = operands;
            } else {
                return Err("ERR syntax error");
            }
        }
        let [Some(database), Some(millis)] = [4, 5].map(|at| number::parse_i64(args.get(at)))
        else {
            return Err("ERR value is not an integer or out of range");
        };
        let millis = if millis > 0 { millis as u64 } else { DEFAULT_TIMEOUT_MILLIS };
        let timeout = Duration::from_millis(millis).min(TIMEOUT_MAX);
        Ok(Self { host_and_port: parse_address(args), database, timeout, ..options })
    }
}

/// The argument indices of the keys; `None` if both KEYS and the key argument name some.
#[cold]
pub(crate) fn key_indices(args: &Args<'_>) -> Option<Range<usize>> {
    match options_and_operands(args).find(|(name, _)| is_keyword(name, "keys")) {
        Some((_, keys)) if !keys.is_empty() => args.get(KEY_INDEX).is_empty().then_some(keys),
        _ => Some(KEY_INDEX..KEY_INDEX + 1),
    }
}

/// The formats to try in turn if a target refuses the version of DUMP, which may be Valkey's.
pub const FALLBACK_FORMATS: [&str; 2] = [Format::Redis8.name(), Format::Redis7.name()];

/// `MIGRATE.READ key bytes_max [format]`: replies with the version, the expiry time or 0, and the
/// payload. Replies with null if the key is absent, and with its size if that exceeds `bytes_max`.
pub(crate) fn read(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let Some(entry) = call.keyspace.get_no_touch(call.key) else {
        call.reply.null();
        return Ok(());
    };
    let (version, expires) = (entry.version, entry.expires);
    // The zeros of a filter take no memory, but its payload has them.
    let filter = call.keyspace.peek(call.key).ok().flatten();
    let header =
        filter.filter(|it| it.collection_type() == CollectionType::Bloom).and_then(read_header);
    let stored_bytes = call.keyspace.entry_bytes(call.key).unwrap_or_default() as u64;
    let bytes = stored_bytes.max(header.map_or(0, |it| it.bitmap_bytes())) as i64;
    if bytes > parse_integer(call.args.get(2))? {
        call.reply.integer(bytes);
        return Ok(());
    }
    call.reply.array(3);
    call.reply.integer(version.packed().cast_signed());
    call.reply.integer(expires.map_or(0, |at| at.0.cast_signed()));
    dump::write_payload(call, dump::parse_format(call.args, 3)?)
}

/// `MIGRATE.DELETE key version`: deletes the key if it has this version. Replies 1 if it did, 0 for
/// another version, and -1 if the key is absent. Unlike WATCH, it notices consumer groups.
pub(crate) fn delete(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let Call { args, key, ref mut keyspace, ref mut reply } = *call;
    let version = parse_integer(args.get(2))?.cast_unsigned();
    let is_unchanged = keyspace.get_no_touch(key).map(|entry| entry.version.packed() == version);
    if is_unchanged == Some(true) && keyspace.remove(key) {
        events::notify(keyspace, b'g', "del", key);
    }
    reply.integer(is_unchanged.map_or(-1, i64::from));
    Ok(())
}

/// Each option with the argument indices of its operands, which may lie beyond the last argument.
fn options_and_operands<'a>(args: &Args<'a>) -> impl Iterator<Item = (&'a [u8], Range<usize>)> {
    let mut at = FIRST_OPTION_INDEX;
    std::iter::from_fn(move || {
        let (name, start) = ((at < args.len()).then(|| args.get(at))?, at + 1);
        let auth = AUTH_OPTIONS.iter().find(|(it, _)| is_keyword(name, it));
        at = if is_keyword(name, "keys") { args.len() } else { start + auth.map_or(0, |it| it.1) };
        Some((name, start..at))
    })
}

fn parse_address(args: &Args<'_>) -> Option<String> {
    let [host, port] = [1, 2].map(|at| str::from_utf8(args.get(at)).ok());
    let (host, port) = (host?, port?.parse::<u16>().ok()?);
    let is_valid =
        (1..=HOST_BYTES_MAX).contains(&host.len()) && host.bytes().all(|it| it.is_ascii_graphic());
    let (open, close) = if host.contains(':') { ("[", "]") } else { ("", "") };
    is_valid.then(|| format!("{open}{host}{close}:{port}"))
}
