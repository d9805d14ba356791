//! A row of the command table, the `commands!` macro for writing rows, and their numbering at
//! compile time.

use super::blocking::Syntax;
use super::combine::Combiner;
use super::cross_slot::CrossSlotPlan;
use super::events::Event;
use super::executor::Executor;
use super::order::Order;
use super::plain_read::AtFollower;
use super::spec::{Command, Flags};

/// Everything about a command: its row in the command table.
#[derive(Clone, Copy)]
pub(super) struct Row {
    /// The positional columns, without the number and the subcommands.
    pub(super) command: Command,
    /// The [feature bits](piccolo_schema::features) that all members need for the command.
    pub(super) requires: u64,
    /// The subcommands of a container.
    pub(super) subcommands: &'static [Row],
    /// The lines of a container's HELP.
    pub(super) help: &'static [&'static str],
    /// Executes the command on sources that may have been gathered from several slots.
    pub(super) combiner: Option<Combiner>,
    /// How the command runs in a transaction if its keys are in several slots.
    pub(super) cross_slot: Option<CrossSlotPlan>,
    /// Its order in a pipeline. By default a script is a barrier, and any other command is plain.
    pub(super) order: Order,
    /// What a follower checks before it executes the command. See [`AtFollower::default_for`].
    pub(super) at_follower: AtFollower,
    /// The syntax of a command that may block.
    pub(super) blocks: Option<Syntax>,
    /// The keyspace events of a change. For the default, see [`Event::default_for`].
    pub(super) event: Event,
    /// Whether an absent key causes a `keymiss` event; by default, for a read-only command. A
    /// combiner reports all its events itself, whatever these two columns say.
    pub(super) keymiss: bool,
    /// Whether the command runs while others get BUSY because of a script.
    pub(super) allows_busy: bool,
    /// The flags of each of Redis' key specifications, separated by spaces. The default is
    /// `RW access update` for a write, and otherwise `RO access`. Together with `categories`, they
    /// decide which users may run the command.
    pub(super) key_flags: &'static [&'static str],
    /// Redis' command tips. The default follows from the [`Merge`](super::Merge), if any.
    pub(super) tips: &'static [&'static str],
    /// Redis' ACL categories, separated by spaces. The default follows from the group and flags.
    pub(super) categories: &'static str,
    /// The arguments that are passwords: each keyword, and how many of them follow it.
    pub(super) secrets: &'static [(&'static str, usize)],
    /// The name of the whole-keyspace command that this internal command runs on one slot.
    pub(super) part_of: &'static str,
    /// The name of the native operation that this internal command implements.
    pub(super) native_op: &'static str,
    /// The note in `docs/reference/commands.md`, in Markdown.
    pub(super) note: &'static str,
}

impl Row {
    /// A row whose other named columns have their defaults.
    pub(super) const fn new(command: Command) -> Self {
        Self {
            command,
            requires: 0,
            subcommands: &[],
            help: &[],
            combiner: None,
            cross_slot: None,
            order: Order::default_for(&command),
            at_follower: AtFollower::default_for(&command),
            blocks: None,
            event: Event::default_for(&command),
            keymiss: command.flags.contains(Flags::READONLY),
            allows_busy: false,
            key_flags: &[],
            tips: &[],
            categories: "",
            secrets: &[],
            part_of: "",
            native_op: "",
            note: "",
        }
    }
}

/// Redis' command tips: how a cluster client may split a command and merge the replies, and whether
/// the output is nondeterministic.
pub(super) mod tip {
    pub(crate) const ALL_SHARDS: &str = "request_policy:all_shards";
    pub(crate) const ALL_NODES: &str = "request_policy:all_nodes";
    pub(crate) const MULTI_SHARD: &str = "request_policy:multi_shard";
    pub(crate) const SPECIAL_REQUEST: &str = "request_policy:special";
    pub(crate) const ALL_SUCCEEDED: &str = "response_policy:all_succeeded";
    pub(crate) const ONE_SUCCEEDED: &str = "response_policy:one_succeeded";
    pub(crate) const AGG_LOGICAL_AND: &str = "response_policy:agg_logical_and";
    pub(crate) const AGG_MIN: &str = "response_policy:agg_min";
    pub(crate) const AGG_SUM: &str = "response_policy:agg_sum";
    pub(crate) const SPECIAL_RESPONSE: &str = "response_policy:special";
    pub(crate) const NONDETERMINISTIC: &str = "nondeterministic_output";
    pub(crate) const UNORDERED: &str = "nondeterministic_output_order";
}

/// Builds a command table. The positional columns of a row: name, arity, flags, (first key, last
/// key, step) or (a constant of `KeySpec`), group, the Redis version that introduced the command,
/// its [`Executor`], and summary. Any other field of [`Row`] can follow as `name: value`.
macro_rules! commands {
    (@keys ($first:literal $last:literal $step:literal)) => {
        $crate::key_spec::KeySpec::fixed($first, $last, $step)
    };
    (@keys ($name:ident)) => { $crate::key_spec::KeySpec::$name };
    ($($name:literal $arity:literal [$($flag:ident)*] $keys:tt
        $group:ident $since:literal $executor:expr, $summary:literal
        $(, $column:ident: $value:expr)*;)*) => {
        &[$({
            let command = $crate::spec::Command {
                name: $name,
                number: 0,
                arity: $arity,
                flags: $crate::spec::Flags::empty()$(.union($crate::spec::Flags::$flag))*,
                keys: commands!(@keys $keys),
                group: $crate::group::Group::$group,
                since: $since,
                summary: $summary,
                executor: $executor,
            };
            $crate::row::Row {
                $($column: $value,)*
                ..$crate::row::Row::new(command)
            }
        }),*]
    };
}
pub(super) use commands;

/// The number of rows in `tables`, and the number of their subcommands.
pub(super) const fn count_rows_and_subcommands(mut tables: &[&[Row]]) -> (usize, usize) {
    let (mut rows, mut subcommands) = (0, 0);
    while let [table, other_tables @ ..] = tables {
        let mut table = *table;
        while let [row, other_rows @ ..] = table {
            (rows, subcommands, table) =
                (rows + 1, subcommands + row.subcommands.len(), other_rows);
        }
        tables = other_tables;
    }
    (rows, subcommands)
}

/// The rows of `tables` followed by those of their subcommands, `N` in total.
pub(super) const fn flatten<const N: usize>(mut tables: &[&[Row]]) -> [Row; N] {
    const fn append(rows: &mut [Row], end: usize, table: &[Row]) -> usize {
        rows.split_at_mut(end).1.split_at_mut(table.len()).0.copy_from_slice(table);
        end + table.len()
    }
    let (mut rows, mut end) = ([tables[0][0]; N], 0);
    while let [table, others @ ..] = tables {
        (end, tables) = (append(&mut rows, end, table), others);
    }
    let mut at = 0;
    while end < N {
        let subcommands = rows[at].subcommands;
        (end, at) = (append(&mut rows, end, subcommands), at + 1);
    }
    rows
}

/// The commands of `N` rows from index `first` on, each with its index as its number. The
/// containers among them take their subcommands, in order, from `subcommands`.
pub(super) const fn numbered_commands<const N: usize>(
    rows: &[Row],
    first: usize,
    mut subcommands: &'static [Command],
) -> [Command; N] {
    let (mut commands, mut at) = ([rows[0].command; N], 0);
    while at < N {
        let row = &rows[first + at];
        commands[at] = Command { number: (first + at) as u16, ..row.command };
        if let Executor::Container(_) = row.command.executor {
            let (own, others) = subcommands.split_at(row.subcommands.len());
            (commands[at].executor, subcommands) = (Executor::Container(own), others);
        }
        at += 1;
    }
    commands
}
