//! The rules of a selector that allow and deny commands, such as `+@read -keys +select|0`.

use std::sync::LazyLock;

use super::equivalents::EQUIVALENTS;
use super::{RuleError, is_separator};
use crate::modules::MODULES;
use crate::number::COMMAND_NUMBER_COUNT;
use crate::spec::{Command, Flags};
use crate::{docs, find, find_full, lookup, missing};

/// Redis' categories, in the order of ACL CAT.
pub(super) const CATEGORIES: &str = "keyspace read write set sortedset list hash string bitmap \
    hyperloglog geo stream pubsub admin fast slow blocking dangerous connection transaction \
    scripting json bloom";

/// The categories of Redis 8 and its modules of which Piccolo has no command.
const EMPTY_CATEGORIES: &str = "@array @cms @cuckoo @search @tdigest @timeseries @topk";

/// A set of commands, as one bit for each command number.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct CommandSet([u64; COMMAND_NUMBER_COUNT.div_ceil(64)]);

impl CommandSet {
    const ALL: Self = Self([u64::MAX; _]);

    /// The commands and subcommands for which `is_member` holds.
    pub(super) fn matching(is_member: impl Fn(&Command) -> bool) -> Self {
        Self::of(lookup::all_with_subcommands().filter(|command| is_member(command)))
    }

    /// The commands of a category, given in lowercase and without `@`.
    pub(super) fn of_category(name: &[u8]) -> Option<Self> {
        static MEMBERS: LazyLock<Vec<CommandSet>> = LazyLock::new(|| {
            let members = |name: &str| CommandSet::matching(|it| docs::is_in(it, name.as_bytes()));
            CATEGORIES.split(' ').map(members).collect()
        });
        CATEGORIES.split(' ').position(|it| it.as_bytes() == name).map(|index| MEMBERS[index])
    }

    fn of<'a>(commands: impl Iterator<Item = &'a Command>) -> Self {
        let mut set = Self::default();
        commands.for_each(|it| set.0[usize::from(it.number / 64)] |= 1 << (it.number % 64));
        set
    }

    #[inline]
    pub(super) fn contains(&self, command: &Command) -> bool {
        let word = self.0.get(usize::from(command.number / 64));
        word.is_some_and(|word| word >> (command.number % 64) & 1 == 1)
    }

    pub(super) fn intersection(self, other: Self) -> Self {
        Self(std::array::from_fn(|at| self.0[at] & other.0[at]))
    }

    fn set(&mut self, commands: Self, is_member: bool) {
        for (word, bits) in self.0.iter_mut().zip(commands.0) {
            *word = if is_member { *word | bits } else { *word & !bits };
        }
    }
}

/// The commands that a selector allows.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct CommandRules {
    /// The rules follow `+@all`, not `-@all`.
    starts_with_all: bool,
    /// The rules as text, without those that a later rule overrides. Nodes exchange the text, since
    /// another version may have more commands in a category.
    rules: Vec<Vec<u8>>,
    /// The commands whose last rule has a `+`.
    granted: CommandSet,
    /// The commands whose last rule has a `-`, other than `-@all`.
    denied: CommandSet,
    /// `granted`, without Piccolo's commands that stand for a denied one.
    pub(super) allowed: CommandSet,
    /// The commands that are allowed only with a certain first argument.
    first_arguments: Vec<(&'static str, Vec<u8>)>,
}

impl CommandRules {
    /// Allows every command, or none.
    pub(super) fn uniform(allows: bool) -> Self {
        let allowed = if allows { CommandSet::ALL } else { CommandSet::default() };
        Self { starts_with_all: allows, granted: allowed, allowed, ..Self::default() }
    }

    /// Applies `+name` or `-name`. The name is in lowercase.
    pub(super) fn apply(
        &mut self,
        allows: bool,
        name: &[u8],
        keeps_unknown: bool,
    ) -> Result<(), RuleError> {
        if name == b"@all" {
            *self = Self::uniform(allows);
            return Ok(());
        }
        match resolve(name, allows) {
            Ok(Target::Commands(commands)) => {
                self.granted.set(commands, allows);
                self.denied.set(commands, !allows);
                let is_covered = |name: &str| find(name.as_bytes()).map(|it| commands.contains(it));
                self.first_arguments.retain(|(name, _)| is_covered(name) != Some(true));
            }
            Ok(Target::FirstArgument(command, argument)) => {
                self.first_arguments.retain(|it| (it.0, &it.1[..]) != (command.name, argument));
                self.first_arguments.push((command.name, argument.to_vec()));
            }
            Ok(Target::Unsupported) => {}
            Err(_) if keeps_unknown => {}
            Err(error) => return Err(error),
        }
        self.rules.retain(|rule| !matches!(rule[1..].strip_prefix(name), Some([] | [b'|', ..])));
        self.rules.push([if allows { b"+" } else { b"-" }, name].concat());
        let withheld = EQUIVALENTS
            .iter()
            .filter(|(own, equivalents)| equivalents.iter().any(|it| self.withholds(own, it)));
        let withheld = CommandSet::of(withheld.filter_map(|(own, _)| find(own.as_bytes())));
        self.allowed = self.granted;
        self.allowed.set(withheld, false);
        Ok(())
    }

    /// Whether a rule denies the Redis command `equivalent`, and none grants `own` by name.
    pub(super) fn withholds(&self, own: &str, equivalent: &str) -> bool {
        let is_denied = find(equivalent.as_bytes()).is_some_and(|it| self.denied.contains(it));
        is_denied && !self.has_rule(b'+', own)
    }

    pub(super) fn has_rule(&self, sign: u8, name: &str) -> bool {
        self.rules.iter().any(|rule| rule.split_first() == Some((&sign, name.as_bytes())))
    }

    pub(super) fn allow(&self, command: &Command, first_argument: Option<&[u8]>) -> bool {
        let matches = |(name, argument): &(&str, Vec<u8>)| {
            *name == command.name
                && first_argument.is_some_and(|given| given.eq_ignore_ascii_case(argument))
        };
        self.allowed.contains(command)
            || command.flags.contains(Flags::NO_AUTH)
            || self.first_arguments.iter().any(matches)
    }

    pub(super) fn allow_all(&self) -> bool {
        self.starts_with_all && self.rules.is_empty()
    }

    /// The rules, separated by spaces.
    pub(super) fn text(&self) -> Vec<u8> {
        let first = if self.starts_with_all { b"+@all" } else { b"-@all" };
        [&[first.to_vec()], &self.rules[..]].concat().join(&b' ')
    }
}

/// What the name in a rule stands for.
enum Target<'a> {
    Commands(CommandSet),
    FirstArgument(&'static Command, &'a [u8]),
    /// A command or category that Piccolo lacks. Rules that were written for Redis may name it.
    Unsupported,
}

fn resolve(name: &[u8], allows: bool) -> Result<Target<'_>, RuleError> {
    if name.iter().any(|byte| is_separator(*byte)) {
        return Err(RuleError::Syntax);
    }
    if let Some(commands) = name.strip_prefix(b"@").and_then(CommandSet::of_category) {
        return Ok(Target::Commands(commands));
    }
    if let Some(command) = find_full(name) {
        let commands = std::iter::once(command).chain(command.subcommands());
        return Ok(Target::Commands(CommandSet::of(commands)));
    }
    if missing::is_unsupported(name) || EMPTY_CATEGORIES.split(' ').any(|it| it.as_bytes() == name)
    {
        return Ok(Target::Unsupported);
    }
    let bar = name.iter().rposition(|byte| *byte == b'|').filter(|_| allows);
    match bar.and_then(|bar| Some((find_full(&name[..bar])?, &name[bar + 1..]))) {
        Some((command, _)) if command.name.contains('|') => Err(RuleError::ArgumentOfSubcommand),
        Some((_, [])) => Err(RuleError::Syntax),
        Some((command, argument)) if command.subcommands().is_empty() => {
            Ok(Target::FirstArgument(command, argument))
        }
        // Other servers' modules have further commands, such as Valkey's BF.LOAD.
        _ if MODULES.iter().any(|it| name.starts_with(it.prefix)) => Ok(Target::Unsupported),
        _ => Err(RuleError::UnknownCommand),
    }
}
