//! Generates `docs/guide/commands.md` from the command table, so that the page stays up to date.

use std::fmt::Write as _;

use super::combine::gathering::CrossSlotStrategy;
use super::missing::MISSING;
use super::registry::all;
use super::spec::{Command, Flags, Group, Place};

/// The notes column, by command name.
const NOTES: &[(&str, &str)] = &[
    ("setbit", "The offset must be below 2^29."),
    ("client|getredir", "Always -1."),
    (
        "client|kill",
        "Filters: `ID`, `ADDR`, `LADDR`, `USER`, `TYPE` and `SKIPME`. All clients have the type \
         `normal`.",
    ),
    ("client|list", "Filters: `ID` or `TYPE`. All clients have the type `normal`."),
    ("client|no-evict", "Accepted and ignored."),
    ("client|no-touch", "Accepted and ignored."),
    (
        "client|pause",
        "At most an hour. Does not pause other nodes' clients, expiry or rebalancing.",
    ),
    ("client|tracking", "`OFF` is accepted, anything else refused."),
    ("client|unblock", "Always 0: no command blocks."),
    ("cluster|getkeysinslot", "Reads incrementally, and returns one reply."),
    (
        "cluster|info",
        "The state is `fail` until any slot has a leader, then `ok`. Commands on a leaderless slot \
         wait in the node.",
    ),
    ("cluster|myshardid", "The same as `MYID`: each node appears as one Redis Cluster shard."),
    ("command|docs", "Summary, since, group and subcommands."),
    (
        "config|get",
        "Only settings that Redis also has; see [configuration](configuration.md) for the others.",
    ),
    ("config|resetstat", "Does not reset the Prometheus metrics."),
    ("config|rewrite", "Refused: edit the file instead."),
    (
        "config|set",
        "`maxmemory`, `maxmemory-policy`, `requirepass` (not empty if other machines can reach the \
         node), `slowlog-log-slower-than` (-1 or more), `slowlog-max-len` (up to 16384). \
         `hash-max-listpack-entries` and similar settings are accepted and ignored.",
    ),
    ("copy", "`DB` works only among databases 0 to 15."),
    ("eval", "See [scripts](scripts.md)."),
    ("move", "Only among databases 0 to 15."),
    ("script|kill", "Works only if it arrives on a shard that is not running a script."),
    ("script|load", "Inside MULTI, or if memory or disk is full, loads it only on this node."),
    ("dbsize", "Counts the whole cluster."),
    ("delex", "`IFEQ` and `IFNE`; conditions on digests are refused."),
    ("delifeq", "A Valkey command."),
    ("exec", "Atomic within each slot, not across slots."),
    ("flushall", "Flushes the whole cluster. `ASYNC` and `SYNC` behave the same."),
    ("flushdb", "Flushes the whole cluster. `ASYNC` and `SYNC` behave the same."),
    ("hello", "Versions 2 and 3; `AUTH` and `SETNAME`."),
    ("hrandfield", REPEATS),
    (
        "info",
        "Describes this node, but `keyspace` counts the same keys as `DBSIZE`. Commands are not \
         timed individually, so their `usec` is 0. `loading` is 1 until the node has joined a \
         cluster. Omits the fields for forks, files, replicas and lazy freeing.",
    ),
    ("keys", "Returns one reply of any length: use `SCAN` for many keys."),
    ("latency|doctor", "Reports that nothing is recorded."),
    ("latency|histogram", "Empty: nothing is recorded."),
    ("latency|history", "Empty: nothing is recorded."),
    ("latency|latest", "Empty: nothing is recorded."),
    ("latency|reset", "Always 0: nothing is recorded."),
    ("memory|usage", "The entry's size in bytes, as counted in `used_memory`."),
    (
        "object|encoding",
        "For a string, the encoding that `SET` would choose, even after `APPEND`. For a \
         collection, depends on whether it is [small](collections.md#differences-from-redis).",
    ),
    (
        "object|freq",
        "0 to 3: accesses since eviction last visited the key. Requires an `lfu` policy.",
    ),
    (
        "object|idletime",
        "Refused: access times are not tracked. The error text differs from Redis.",
    ),
    ("object|refcount", "Always 1; Redis shares small integers."),
    ("ping", "`-LOADING` until the node has joined a cluster."),
    ("scan", "A page holds at most about 256 KiB of keys, regardless of `COUNT`."),
    ("select", "0 to 31, or 0 to 15 on the cluster port: see [databases](databases.md)."),
    ("set", "With all options of Redis 7, and `IFEQ` and `IFNE`."),
    (
        "shutdown",
        "The same as SIGTERM: other nodes lead this node's slots until it restarts. `ABORT` is \
         refused, as is `SAVE` without `--data-dir`. `NOW` and `FORCE` are ignored.",
    ),
    (
        "slowlog|get",
        "An entry covers one event-loop turn of a shard and shows its last command: its first 8 \
         words, cut to 128 bytes, without passwords.",
    ),
    ("slowlog|len", "The sum over this node's shards, each of which has its own slow log."),
    (
        "sort",
        "Patterns of `BY` and `GET` must stay in the slot of the key. `ALPHA` compares bytes.",
    ),
    ("sort_ro", "As `SORT`."),
    ("srandmember", REPEATS),
    ("time", "This node's clock. A connection never gets the same microsecond twice."),
    (
        "wait",
        "Returns immediately: 1 with three replicas, because a majority has every \
         acknowledged write.",
    ),
    ("waitaof", "Returns immediately with `--sync always`, and is refused otherwise."),
    (
        "watch",
        "Protects a transaction within [one slot](databases.md). For an absent key or a stream, \
         `EXEC` may also abort after a failover, a slot migration, or [very many other watched \
         keys](limits.md).",
    ),
    ("xadd", "See [streams](streams.md)."),
    ("xinfo|stream", "`radix-tree-keys` and `radix-tree-nodes` are derived from the length."),
    ("xread", "`BLOCK` is refused."),
    ("xreadgroup", "`BLOCK` is refused."),
    ("xtrim", "`~` trims exactly, up to its `LIMIT`."),
    ("zrandmember", REPEATS),
];

const REPEATS: &str = "The count must be at least -1000000.";

const HEAD: &str = "\
# Commands

Generated from the command table by `cargo run -p piccolo-command --example command_page`. A test
fails if this page is out of date.

\"Since\" is the Redis version that introduced the command (the Valkey version, where noted).
Commands behave as in Redis 7 unless noted. The notes use these terms:

* **One slot**: all keys must be in one slot (give them the same `{hashtag}`), or the reply is
  `-CROSSSLOT`. The command is atomic.
* **Per slot**: the keys may be in any slots. The command is atomic within each slot, not across
  slots.
* **Gathered**: the keys may be in any slots. The command is atomic if they share a slot; otherwise
  it [reads each slot at a different time](collections.md#keys-in-several-slots).
* **Every slot**: the command visits the whole cluster slot by slot, and is not atomic.
* **This node**: the command applies only to the node that receives it.
* **Cluster port**: the client port refuses the command, like a standalone Redis.

On the cluster port, a key that another node leads gets `-MOVED`, keys in several slots always get
`-CROSSSLOT`, and \"every slot\" means the slots that the node leads.

In a single-slot database (16 to 31), all keys are in one slot.
";

/// The page as Markdown.
pub fn page() -> String {
    let mut text = HEAD.to_owned();
    let groups = [
        ("Strings", Group::String),
        ("Bitmaps", Group::Bitmap),
        ("Hashes", Group::Hash),
        ("Lists", Group::List),
        ("Sets", Group::Set),
        ("Sorted sets", Group::SortedSet),
        ("Streams", Group::Stream),
        ("Keys", Group::Generic),
        ("Transactions", Group::Transactions),
        ("Scripts", Group::Scripting),
        ("Connections", Group::Connection),
        ("Server", Group::Server),
        ("Cluster", Group::Cluster),
    ];
    for (title, group) in groups {
        line(&mut text, format_args!("\n## {title}\n"));
        line(&mut text, format_args!("| command | since | what it does | notes |"));
        line(&mut text, format_args!("|---|---|---|---|"));
        for command in all().iter().filter(|command| command.group == group) {
            for row in std::iter::once(command).chain(command.subcommands()) {
                write_row(row, &mut text);
            }
        }
    }
    text.push_str("\n## Not supported\n\nCommands of Redis 8.8 and Valkey 9.1, by group:\n\n");
    for (group, names, _) in MISSING {
        let names = names.to_uppercase().replace(' ', ", ");
        line(&mut text, format_args!("* {group}: {names}"));
    }
    let missing = "\nUnsupported subcommands: `CLIENT CACHING` and \
                   `TRACKINGINFO`, `CLUSTER BUMPEPOCH`,\n`LINKS`, `SAVECONFIG` and \
                   `SET-CONFIG-EPOCH`, `COMMAND GETKEYSANDFLAGS`, `LATENCY GRAPH`,\n\
                   `SCRIPT DEBUG`, and all `MEMORY` subcommands except `USAGE`.\n";
    text.push_str(missing);
    text
}

fn write_row(command: &Command, text: &mut String) {
    // HELP would only repeat this page, and a container does nothing itself.
    if !command.is_callable() || command.name.ends_with("|help") {
        return;
    }
    let name = command.name.to_uppercase().replace('|', " ");
    let note = NOTES.iter().find(|(noted, _)| *noted == command.name).map(|(_, note)| *note);
    // No note for commands that Redis also refuses inside MULTI.
    let multi_note = command.is_refused_in_multi() && !command.flags.contains(Flags::NO_MULTI);
    let multi_note = multi_note.then_some("Not inside MULTI.");
    let notes: Vec<&str> = scope_note(command).into_iter().chain(note).chain(multi_note).collect();
    let (since, summary) = (command.since, command.summary);
    line(text, format_args!("| `{name}` | {since} | {summary} | {} |", notes.join(" ")));
}

/// A note on which slots or nodes the command affects; `None` for a single-key command.
fn scope_note(command: &Command) -> Option<&'static str> {
    match command.place {
        _ if command.keys.is_single_key() => None,
        _ if CrossSlotStrategy::of(command) == Some(CrossSlotStrategy::KeyByKey) => {
            Some("Across slots, tries one key at a time.")
        }
        _ if CrossSlotStrategy::of(command) == Some(CrossSlotStrategy::Gathered) => {
            Some("Gathered.")
        }
        Place::Split(..) => Some("Per slot."),
        Place::Script(_) | Place::Slot(_) | Place::Across(_) => Some("One slot."),
        Place::Sweep(_) => Some("Every slot."),
        Place::Session(_) if command.name.starts_with("config|") => Some("This node."),
        Place::Session(_) if command.group == Group::Cluster => Some("Cluster port."),
        _ => None,
    }
}

fn line(text: &mut String, line: std::fmt::Arguments<'_>) {
    if writeln!(text, "{line}").is_err() {
        unreachable!("writing into a String does not fail");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{find_full, missing};

    #[test]
    fn every_note_is_about_a_command() {
        for (name, _) in NOTES {
            assert!(find_full(name.as_bytes()).is_some(), "{name}");
        }
        for name in missing() {
            assert!(find_full(name.as_bytes()).is_none(), "{name} is there");
        }
    }
}
