//! The Redis commands that Piccolo's own commands stand for. Rules that were written for Redis
//! cannot name the latter, so a rule that denies the former covers both.

use piccolo_resp::Args;

use crate::arguments::is_keyword;
use crate::spec::{Command, Flags};

/// Each of Piccolo's commands, and the Redis commands with its effect. SYNC and PSYNC do not count,
/// because a server that disables replication still needs backups.
pub(super) const EQUIVALENTS: [(&str, &[&str]); 10] = [
    ("piccolo.backup", &["dump"]),
    ("piccolo.dump", &["dump"]),
    ("piccolo.getmeta", &["get"]),
    ("piccolo.json.del", &["json.del"]),
    ("piccolo.json.get", &["json.get"]),
    ("piccolo.json.merge", &["json.merge"]),
    ("piccolo.json.patch", &["json.set"]),
    ("piccolo.json.set", &["json.set"]),
    ("piccolo.restore", &["restore"]),
    ("piccolo.setwithmeta", &["set"]),
];

/// The options of a write at a JSON Pointer, and the Redis commands with their effects.
const EXPIRY_OPTIONS: [(&str, &str); 5] = [
    ("ex", "expire"),
    ("exat", "expireat"),
    ("persist", "persist"),
    ("px", "pexpire"),
    ("pxat", "pexpireat"),
];

/// Whether the command, with an empty pointer, removes a key that is no document, as DEL would.
#[inline]
pub fn ignores_type(command: &Command) -> bool {
    matches!(command.name, "piccolo.json.del" | "piccolo.json.set")
}

/// Whether a call can stand for further Redis commands, depending on its arguments.
pub fn depends_on_arguments(command: &Command) -> bool {
    command.flags.contains(Flags::WRITE) && command.name.starts_with("piccolo.json.")
}

/// The Redis command that changes the key's TTL as this call does.
pub(super) fn of_expiry(command: &Command, args: &Args<'_>) -> Option<&'static str> {
    let mut options = depends_on_arguments(command).then(|| args.iter().skip(4))?;
    let (_, name) =
        options.find_map(|word| EXPIRY_OPTIONS.iter().find(|it| is_keyword(word, it.0)))?;
    // As with SET, replacing the whole value may remove its TTL.
    let replaces = ignores_type(command) && args.get(2).is_empty();
    (*name != "persist" || !replaces).then_some(*name)
}
