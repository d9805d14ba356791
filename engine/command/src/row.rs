//! The `commands!` macro for writing command tables, and the compile-time numbering of commands.

use super::spec::Command;
use crate::number::{CommandNumber, KEYED_COMMAND_NUMBERS, RESERVED};

/// The first number of the subcommands. It is fixed because their tables cannot depend on the
/// length of the main table.
pub(super) const FIRST_SUBCOMMAND_NUMBER: usize = 232;

/// Builds a command table. One command per row: name, arity, flags, (first key, last key, step) or
/// (a constant of `KeySpec`), group, the Redis version that introduced it, where it executes,
/// summary. Without `numbers from`, rows get their numbers in [`concat_tables`].
macro_rules! commands {
    (@keys ($first:literal $last:literal $step:literal)) => {
        $crate::key_spec::KeySpec::fixed($first, $last, $step)
    };
    (@keys ($name:ident)) => { $crate::key_spec::KeySpec::$name };
    (numbers from $number:expr; $($rows:tt)*) => {
        &$crate::row::numbered($number, *commands!($($rows)*))
    };
    ($($name:literal $arity:literal [$($flag:ident)*] $keys:tt
        $group:ident $since:literal $place:expr, $summary:literal;)*) => {
        &[$($crate::spec::Command {
            name: $name,
            number: 0,
            arity: $arity,
            flags: $crate::spec::Flags(0 $(| $crate::spec::Flags::$flag.0)*),
            keys: commands!(@keys $keys),
            group: $crate::spec::Group::$group,
            since: $since,
            summary: $summary,
            place: $place,
        }),*]
    };
}
pub(super) use commands;

/// Numbers `commands` consecutively from `first`.
pub(super) const fn numbered<const N: usize>(
    first: usize,
    mut commands: [Command; N],
) -> [Command; N] {
    assert!(first + N <= RESERVED as usize);
    let mut at = 0;
    while at < N {
        assert!(commands[at].keys.first == 0 || first + at < KEYED_COMMAND_NUMBERS);
        commands[at].number = (first + at) as CommandNumber;
        at += 1;
    }
    commands
}

/// The first number after those of `commands`.
pub(super) const fn next_number_after(commands: &[Command]) -> usize {
    commands[commands.len() - 1].number as usize + 1
}

/// The total number of rows in `tables`.
pub(super) const fn count(tables: &[&[Command]]) -> usize {
    match tables {
        [] => 0,
        [first, others @ ..] => first.len() + count(others),
    }
}

/// Concatenates `tables`, which have `N` rows in total, and numbers the rows from zero.
pub(super) const fn concat_tables<const N: usize>(mut tables: &[&[Command]]) -> [Command; N] {
    let mut rows = [tables[0][0]; N];
    let mut unfilled = rows.as_mut_slice();
    while let [table, others @ ..] = tables {
        let (filled, left) = unfilled.split_at_mut(table.len());
        filled.copy_from_slice(table);
        (tables, unfilled) = (others, left);
    }
    numbered(0, rows)
}
