//! Generates `docs/reference/commands.md` from the command table, so that the page stays up to
//! date.

use std::fmt::Write as _;

use super::combine::gathering::CrossSlotStrategy;
use super::executor::Executor;
use super::key_spec::KeySpec;
use super::lookup::all;
use super::missing::ABSENT;
use super::spec::{Command, Flags, Group, SessionCommand};

const PAGE_INTRO: &str = "\
# Commands

This page lists every command, and is generated from the command table. A command behaves as in
Redis 7, or in the later version that introduced it, unless it has a note. `COMMAND DOCS name`
prints what a command does and which version introduced it.

A command with an asterisk (\\*) is refused inside `MULTI`. The notes use these terms:

* **Atomic**: the command is atomic, in whichever slots its keys are.
* **Per slot**: the command is atomic within each slot, not across slots.
* **Combined**: the command is atomic if its keys share a slot; otherwise it
  [reads each slot at a different time](../applications/data-types.md#keys-in-several-slots).
* **Every slot**: the command visits the whole cluster slot by slot, and is not atomic.
* **This node**: the command applies only to the node that receives it.
* **Cluster port**: the client port refuses the command, like a standalone Redis.

\"Per slot\" and \"combined\" commands are atomic across slots too inside `MULTI` or a script, or
with [`--atomicity all`](../applications/transactions.md#the-exception).

On the cluster port, a key that another node leads gets `-MOVED`, keys in several slots always get
`-CROSSSLOT`, and \"every slot\" means the slots that the node leads. While leaders are
[gathered](../operations/monitoring.md#gathered-leaders), each node still serves its slots on the
ring, and forwards their commands.

In a single-slot database (16 to 31), all keys are in one slot.
";

const ABSENT_INTRO: &str = "
## Not supported

These commands of Valkey 9.1, Redis 8.8 and Redis' bundled modules get an error that starts with
`ERR unknown command` or `ERR unknown subcommand`, and ends with the text below.

| commands | why, and what to use |
|---|---|
";

/// The commands whose summary the page shows, because Redis' documentation does not describe what
/// they do here.
const SUMMARIZED: &str = "\
    asking bgrewriteaof bgsave client|kill client|list client|pause cluster|addslots \
    cluster|addslotsrange cluster|count-failure-reports cluster|delslots cluster|delslotsrange \
    cluster|failover cluster|flushslots cluster|forget cluster|meet cluster|replicas \
    cluster|replicate cluster|reset cluster|setslot cluster|slaves config|set function|kill \
    lastsave monitor piccolo.backup piccolo.dump piccolo.getmeta piccolo.json.del piccolo.json.get \
    piccolo.json.merge piccolo.json.patch piccolo.json.set piccolo.restore piccolo.setwithmeta \
    readonly readwrite save script|flush script|kill script|load sentinel|ckquorum \
    sentinel|get-master-addr-by-name sentinel|master sentinel|masters sentinel|sentinels";

/// The page as Markdown.
pub fn page() -> String {
    let mut text = PAGE_INTRO.to_owned();
    let groups = [
        ("Strings", Group::String.name()),
        ("Bitmaps", Group::Bitmap.name()),
        ("Hashes", Group::Hash.name()),
        ("Lists", Group::List.name()),
        ("Sets", Group::Set.name()),
        ("Sorted sets", Group::SortedSet.name()),
        ("Streams", Group::Stream.name()),
        ("HyperLogLog", "hyperloglog"),
        ("Geo indexes", "geo"),
        ("JSON", "json"),
        ("Bloom filters", "bloom"),
        ("Pub/Sub", "pubsub"),
        ("Keys", Group::Generic.name()),
        ("Transactions", Group::Transactions.name()),
        ("Scripts", Group::Scripting.name()),
        ("Connections", Group::Connection.name()),
        ("Server", Group::Server.name()),
        ("Cluster", Group::Cluster.name()),
    ];
    for (title, group) in groups {
        line(&mut text, format_args!("\n## {title}"));
        write_group(group, &mut text);
    }
    text.push_str(ABSENT_INTRO);
    for row in ABSENT {
        let names = row.names.to_uppercase().replace(' ', "`, `").replace('|', " ");
        line(&mut text, format_args!("| `{names}` | {}. |", row.hint));
    }
    text
}

/// Appends the group's commands that have no notes, and then a table of the others, in which
/// commands with the same notes share a row.
fn write_group(group: &str, text: &mut String) {
    let listed = all()
        .iter()
        .filter(|command| command.group_name() == group)
        .flat_map(|command| std::iter::once(command).chain(command.subcommands()))
        .filter(|command| command.is_callable() && !command.flags.contains(Flags::UNLISTED));
    let mut plain = Vec::new();
    let mut rows: Vec<(Vec<String>, String)> = Vec::new();
    for command in listed {
        let (label, notes) = (label(command), notes(command));
        match rows.iter_mut().find(|(_, shared)| *shared == notes) {
            Some((labels, _)) => labels.push(label),
            None if notes.is_empty() => plain.push(label),
            None => rows.push((vec![label], notes)),
        }
    }
    if !plain.is_empty() {
        line(text, format_args!("\n{}", plain.join(", ")));
    }
    if !rows.is_empty() {
        line(text, format_args!("\n| commands | notes |\n|---|---|"));
    }
    for (labels, notes) in rows {
        line(text, format_args!("| {} | {notes} |", labels.join(", ")));
    }
}

fn label(command: &Command) -> String {
    // No asterisk for commands that Redis also refuses inside MULTI.
    let asterisk = if command.flags.contains(Flags::NOQUEUE) { "\\*" } else { "" };
    format!("`{}`{asterisk}", command.name.to_uppercase().replace('|', " "))
}

fn notes(command: &Command) -> String {
    let is_summarized = SUMMARIZED.split(' ').any(|name| name == command.name);
    let summary = is_summarized.then(|| format!("{}.", command.summary));
    let note = Some(command.row().note).filter(|note| !note.is_empty());
    let notes = [scope_note(command), summary.as_deref(), note];
    notes.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

/// A note on which slots or nodes the command affects; `None` for a single-key command.
fn scope_note(command: &Command) -> Option<&'static str> {
    match command.executor {
        _ if command.keys.is_single_key() || command.flags.contains(Flags::SWAPS_DATABASES) => None,
        _ if command.keys == KeySpec::STREAMS => Some("Atomic; per slot with `BLOCK`."),
        _ if command.is_atomic_across_slots() => Some("Atomic."),
        _ if CrossSlotStrategy::of(command) == Some(CrossSlotStrategy::KeyByKey) => {
            Some("Across slots, tries one key at a time.")
        }
        _ if CrossSlotStrategy::of(command) == Some(CrossSlotStrategy::Gathered) => {
            Some("Combined.")
        }
        Executor::Split(..) => Some("Per slot."),
        Executor::Script(_) => Some("Atomic."),
        Executor::Slot(_) | Executor::Across(_) => Some("Keys must share a slot."),
        Executor::Sweep(_) => Some("Every slot."),
        _ if command.name == "config|set" => None,
        Executor::Session(SessionCommand::Config | SessionCommand::Configure) => Some("This node."),
        Executor::Session(SessionCommand::Readonly | SessionCommand::Readwrite) => None,
        executor if executor.is_at_client() && command.group == Group::Cluster => {
            Some("Cluster port.")
        }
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
    use crate::{absent, find_full};

    #[test]
    fn every_summarized_command_exists() {
        for name in super::SUMMARIZED.split(' ') {
            assert!(find_full(name.as_bytes()).is_some(), "{name} is not there");
        }
    }

    #[test]
    fn no_supported_command_is_listed_as_missing() {
        for (name, _) in absent() {
            assert!(find_full(name.as_bytes()).is_none(), "{name} is there");
        }
    }
}
