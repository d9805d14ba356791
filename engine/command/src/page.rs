//! Generates `docs/reference/commands.md` from the command table, so that the page stays up to
//! date.

use std::fmt::Write as _;

use super::combine::gathering::CrossSlotStrategy;
use super::key_spec::KeySpec;
use super::lookup::all;
use super::missing::ABSENT;
use super::spec::{Command, Flags, Group, Place, SessionCommand};

const PAGE_INTRO: &str = "\
# Commands

Generated from the command table by `cargo run -p piccolo-command --example command_page`. A test
fails if this page is out of date.

\"Since\" is the Redis version that introduced the command (the Valkey version, where noted).
Commands behave as in Redis 7 unless noted. The notes use these terms:

* **Atomic**: the command is atomic, in whichever slots its keys are.
* **Per slot**: the command is atomic within each slot, not across slots.
* **Gathered**: the command is atomic if its keys share a slot; otherwise it
  [reads each slot at a different time](../applications/data-types.md#keys-in-several-slots).
* **Every slot**: the command visits the whole cluster slot by slot, and is not atomic.
* **This node**: the command applies only to the node that receives it.
* **Cluster port**: the client port refuses the command, like a standalone Redis.

Inside `MULTI` or a script, or with [`--atomicity all`](../applications/transactions.md#the-exception), \"per slot\"
and \"gathered\" commands are atomic across slots too.

On the cluster port, a key that another node leads gets `-MOVED`, keys in several slots always get
`-CROSSSLOT`, and \"every slot\" means the slots that the node leads.

In a single-slot database (16 to 31), all keys are in one slot.
";

const ABSENT_INTRO: &str = "
## Not supported

These commands of Valkey 9.1, Redis 8.8 and Redis' bundled modules get an error that starts with
`ERR unknown command` or `ERR unknown subcommand`, and ends with the text below.

| commands | why, and what to use |
|---|---|
";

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
        ("Pub/Sub", "pubsub"),
        ("Keys", Group::Generic.name()),
        ("Transactions", Group::Transactions.name()),
        ("Scripts", Group::Scripting.name()),
        ("Connections", Group::Connection.name()),
        ("Server", Group::Server.name()),
        ("Cluster", Group::Cluster.name()),
    ];
    for (title, group) in groups {
        line(&mut text, format_args!("\n## {title}\n"));
        line(&mut text, format_args!("| command | since | what it does | notes |"));
        line(&mut text, format_args!("|---|---|---|---|"));
        for command in all().iter().filter(|command| command.group_name() == group) {
            for row in std::iter::once(command).chain(command.subcommands()) {
                write_row(row, &mut text);
            }
        }
    }
    text.push_str(ABSENT_INTRO);
    for row in ABSENT {
        let names = row.names.to_uppercase().replace(' ', "`, `").replace('|', " ");
        line(&mut text, format_args!("| `{names}` | {}. |", row.hint));
    }
    text
}

/// Appends the command's Markdown table row, unless it is `UNLISTED` or needs a subcommand.
fn write_row(command: &Command, text: &mut String) {
    if !command.is_callable() || command.flags.contains(Flags::UNLISTED) {
        return;
    }
    let name = command.name.to_uppercase().replace('|', " ");
    let note = Some(command.row().note).filter(|note| !note.is_empty());
    // No note for commands that Redis also refuses inside MULTI.
    let multi_note = command.flags.contains(Flags::NOQUEUE);
    let multi_note = multi_note.then_some("Not inside MULTI.");
    let notes: Vec<&str> = scope_note(command).into_iter().chain(note).chain(multi_note).collect();
    let (since, summary) = (command.since, command.summary);
    line(text, format_args!("| `{name}` | {since} | {summary} | {} |", notes.join(" ")));
}

/// A note on which slots or nodes the command affects; `None` for a single-key command.
fn scope_note(command: &Command) -> Option<&'static str> {
    match command.place {
        _ if command.keys.is_single_key() => None,
        _ if command.keys == KeySpec::STREAMS => Some("Atomic; per slot with `BLOCK`."),
        _ if command.cross_slot().is_some() => Some("Atomic."),
        _ if CrossSlotStrategy::of(command) == Some(CrossSlotStrategy::KeyByKey) => {
            Some("Across slots, tries one key at a time.")
        }
        _ if CrossSlotStrategy::of(command) == Some(CrossSlotStrategy::Gathered) => {
            Some("Gathered.")
        }
        Place::Split(..) => Some("Per slot."),
        Place::Script(_) => Some("Atomic."),
        Place::Slot(_) | Place::Across(_) => Some("Keys must share a slot."),
        Place::Sweep(_) => Some("Every slot."),
        Place::Session(SessionCommand::Config | SessionCommand::Configure) => Some("This node."),
        Place::Session(SessionCommand::Readonly | SessionCommand::Readwrite) => None,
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
    use crate::{absent, find_full};

    #[test]
    fn no_supported_command_is_listed_as_missing() {
        for (name, _) in absent() {
            assert!(find_full(name.as_bytes()).is_none(), "{name} is there");
        }
    }
}
