//! How a replay treats each command. No I/O.

use piccolo_client::command::Restriction;
use serde::Serialize;

/// Why a line is not replayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Skip {
    /// A script has made the call, and makes it again.
    Lua,
    Flush,
    Administration,
    /// The command logs in or changes the protocol, which loadgen does itself.
    Connection,
    /// Piccolo shows a native or REST request under a name that RESP lacks.
    Native,
    /// The recording has stopped within its last line.
    IncompleteLastLine,
}

impl Skip {
    pub(crate) fn describe(self) -> &'static str {
        match self {
            Self::Lua => "calls by scripts",
            Self::Flush => "flushes",
            Self::Administration => "administration",
            Self::Connection => "logins and protocol changes",
            Self::Native => "native requests",
            Self::IncompleteLastLine => "incomplete last line",
        }
    }
}

/// What sending a command involves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Plain,
    /// It may wait for another client, or for its timeout.
    Blocking,
    /// It gets a confirmation for each channel.
    Subscription,
    /// It loads a script or a library, which the next commands of any client may need.
    Load,
    Select(u32),
    BeginTransaction,
    EndTransaction,
    /// `QUIT` or `RESET`. It is not sent, since a new connection has the same effect.
    Close,
}

/// A space separates names, and `|` a command from its subcommand.
const FLUSHES: &str = "flushall flushdb swapdb script|flush function|flush";
const ADMINISTRATION: &str = "acl bgrewriteaof bgsave cluster commandlog config debug failover \
    latency migrate module monitor pfdebug pfselftest piccolo.backup piccolo.restore psync \
    replconf replicaof save sentinel shutdown slaveof slowlog sync trimslots memory|purge \
    script|kill script|debug function|kill function|delete function|restore client|kill \
    client|pause client|unpause client|unblock client|no-evict client|no-touch";
const CONNECTION: &str = "auth hello asking readonly readwrite client|reply \
    client|tracking client|caching client|capa client|maint_notifications";
const SUBSCRIPTIONS: &str = "subscribe psubscribe ssubscribe unsubscribe punsubscribe sunsubscribe";

/// `name` is the first of the `words` in lowercase.
pub(super) fn classify(name: &str, words: &[Vec<u8>]) -> Result<Role, Skip> {
    let second = words.get(1).map_or(&[][..], Vec::as_slice);
    let is_in = |names: &str| {
        names.split(' ').any(|listed| match listed.split_once('|') {
            Some((first, sub)) => first == name && second.eq_ignore_ascii_case(sub.as_bytes()),
            None => listed == name,
        })
    };
    let blocks = || {
        let restriction = Restriction::of(name.as_bytes(), &words[1..]);
        matches!(restriction, Some(Restriction::Blocks | Restriction::HasBlockOption))
    };
    let database = || str::from_utf8(second).ok()?.parse().ok();
    match name {
        _ if is_in(FLUSHES) => Err(Skip::Flush),
        _ if is_in(ADMINISTRATION) => Err(Skip::Administration),
        _ if is_in(CONNECTION) => Err(Skip::Connection),
        _ if name.starts_with("n.") => Err(Skip::Native),
        _ if is_in(SUBSCRIPTIONS) => Ok(Role::Subscription),
        _ if is_in("script|load function|load") => Ok(Role::Load),
        _ if is_in("wait waitaof") || blocks() => Ok(Role::Blocking),
        "select" => Ok(database().map_or(Role::Plain, Role::Select)),
        "quit" | "reset" => Ok(Role::Close),
        "multi" => Ok(Role::BeginTransaction),
        "exec" | "discard" => Ok(Role::EndTransaction),
        _ => Ok(Role::Plain),
    }
}
