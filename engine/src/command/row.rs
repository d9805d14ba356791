//! How a row of a table of commands is written, and how it gets its number.

use super::spec::Command;
use crate::measures::calls;

/// Numbers from here on are not those of rows.
const NUMBERS: usize = calls::RESERVED as usize;

/// Where the numbers of subcommands begin, which cannot know how many commands there are.
pub(super) const SUBCOMMANDS: usize = 128;

/// One command per row, numbered as they stand: name, arity, flags, (first key, last key, step),
/// group, the version that had it first, place, summary.
macro_rules! commands {
    (numbers from $number:expr;
        $($name:literal $arity:literal [$($flag:ident)*]
            ($first:literal $last:literal $step:literal)
            $group:ident $since:literal $place:expr, $summary:literal;)*) => {
        &$crate::command::row::numbered($number, [$(Command {
            name: $name,
            number: 0,
            arity: $arity,
            flags: Flags(0 $(| Flags::$flag.0)*),
            keys: KeySpec { first: $first, last: $last, step: $step },
            group: Group::$group,
            since: $since,
            summary: $summary,
            place: $place,
        }),*])
    };
}
pub(super) use commands;

/// These commands with numbers from `first` on.
pub(super) const fn numbered<const N: usize>(
    first: usize,
    mut commands: [Command; N],
) -> [Command; N] {
    assert!(first + N <= NUMBERS);
    let mut at = 0;
    while at < N {
        commands[at].number = (first + at) as u8;
        at += 1;
    }
    commands
}

/// The number behind those of these commands.
pub(super) const fn behind(commands: &[Command]) -> usize {
    commands[commands.len() - 1].number as usize + 1
}
