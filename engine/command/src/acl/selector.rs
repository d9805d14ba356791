//! A selector: a set of commands, with the keys and channels on which they are allowed.

use std::sync::LazyLock;

use piccolo_resp::Args;

use super::command_rules::{CommandRules, CommandSet};
use super::key_access::{self, Access};
use super::{Denial, DenialReason, RuleDefaults, RuleError, equivalents, is_separator};
use crate::pubsub::{MessagingCommand, TopicKind};
use crate::spec::{Command, Flags};
use crate::{find, glob};

/// A glob pattern, and the access to the keys that it matches.
#[derive(Clone, PartialEq, Eq, Debug)]
struct KeyPattern {
    glob: Vec<u8>,
    access: Access,
}

/// The commands, keys and channels that a user may combine.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Selector {
    pub(super) commands: CommandRules,
    keys: Vec<KeyPattern>,
    /// The rule `~*` was given, after which Redis refuses further patterns.
    has_all_keys: bool,
    channels: Vec<Vec<u8>>,
}

/// A precomputed part of a selector, for the fast path: these commands are allowed if their first
/// argument, which is their only key, has this prefix.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct PrefixGrant {
    commands: CommandSet,
    prefix: Vec<u8>,
    /// The prefix as a little-endian number and its mask, if it has at most eight bytes. Otherwise
    /// a pair that matches no key, which saves the fast path a test.
    short_prefix: (u64, u64),
}

impl PrefixGrant {
    fn new(commands: CommandSet, prefix: &[u8]) -> Self {
        let push =
            |(word, mask): (u64, u64), byte: &u8| (word << 8 | u64::from(*byte), mask << 8 | 0xff);
        let short_prefix =
            if prefix.len() <= 8 { prefix.iter().rfold((0, 0), push) } else { (1, 0) };
        Self { commands, prefix: prefix.to_vec(), short_prefix }
    }

    #[inline]
    pub(super) fn allows(&self, command: &Command, key: &[u8]) -> bool {
        self.commands.contains(command) && key.starts_with(&self.prefix)
    }

    /// As [`Self::allows`], but false unless one comparison of eight bytes decides.
    #[inline]
    pub(super) fn allows_quickly(&self, command: &Command, key: &[u8]) -> bool {
        let ((prefix, mask), Some(start)) = (self.short_prefix, key.first_chunk()) else {
            return false;
        };
        u64::from_le_bytes(*start) & mask == prefix && self.commands.contains(command)
    }
}

impl Selector {
    /// A selector that allows no command and no key.
    pub(super) fn new(defaults: &RuleDefaults) -> Self {
        let channels = Vec::from_iter(defaults.allows_all_channels.then(|| b"*".to_vec()));
        Self { channels, ..Self::default() }
    }

    pub(super) fn apply(&mut self, rule: &[u8], defaults: &RuleDefaults) -> Result<(), RuleError> {
        match &rule.to_ascii_lowercase()[..] {
            b"allkeys" | b"~*" => {
                self.keys = vec![KeyPattern { glob: b"*".to_vec(), access: Access::all() }];
                self.has_all_keys = true;
            }
            b"resetkeys" => (self.keys, self.has_all_keys) = (Vec::new(), false),
            b"allchannels" | b"&*" => self.channels = vec![b"*".to_vec()],
            b"resetchannels" => self.channels.clear(),
            b"allcommands" => self.commands = CommandRules::uniform(true),
            b"nocommands" => self.commands = CommandRules::uniform(false),
            // Valkey writes this into every ACL file.
            b"alldbs" => {}
            [sign @ (b'+' | b'-'), name @ ..] => {
                self.commands.apply(*sign == b'+', name, defaults.keeps_unknown_commands)?;
            }
            _ if rule.iter().any(|byte| is_separator(*byte)) => return Err(RuleError::Syntax),
            [b'~' | b'%', ..] => self.add_key_pattern(rule)?,
            [b'&', ..] if self.has_all_channels() => {
                return Err(RuleError::PatternAfterAllChannels);
            }
            [b'&', ..] if self.channels.iter().any(|known| *known == rule[1..]) => {}
            [b'&', ..] => self.channels.push(rule[1..].to_vec()),
            _ => return Err(RuleError::Syntax),
        }
        Ok(())
    }

    /// Applies `~glob`, or `%R~glob` with the letters R, W or both.
    fn add_key_pattern(&mut self, rule: &[u8]) -> Result<(), RuleError> {
        if self.has_all_keys {
            return Err(RuleError::PatternAfterAllKeys);
        }
        let mut parts = rule.splitn(2, |byte| *byte == b'~');
        let access = match &parts.next().unwrap_or_default().to_ascii_uppercase()[..] {
            b"" | b"%RW" | b"%WR" => Access::all(),
            b"%R" => Access::READ,
            b"%W" => Access::WRITE,
            _ => return Err(RuleError::Syntax),
        };
        let glob = parts.next().unwrap_or_default();
        match self.keys.iter_mut().find(|known| known.glob == glob) {
            Some(known) => known.access |= access,
            None => self.keys.push(KeyPattern { glob: glob.to_vec(), access }),
        }
        Ok(())
    }

    pub(super) fn check<'a>(&self, command: &Command, args: &Args<'a>) -> Result<(), Denial<'a>> {
        self.check_command(command, args.iter().nth(1))?;
        if let Some(name) = equivalents::of_expiry(command, args)
            && self.commands.withholds(command.name, name)
        {
            return Err(Denial::new(DenialReason::Command, name.as_bytes()));
        }
        let deny = |reason, index| Err(Denial { reason, index, object: args.get(index) });
        if !self.has_all_keys {
            let is_denied =
                |&(at, access): &(usize, Access)| !self.allows_key(args.get(at), access);
            if let Some((index, _)) = key_access::of_keys(command, args).find(is_denied) {
                return deny(DenialReason::Key, index);
            }
            if let Some(option) = key_access::sort_option_with_pattern(command, args)
                && !self.may_read_prefix(b"")
            {
                return Err(Denial::new(DenialReason::SortOption, option.as_bytes()));
            }
            if let Some(access) = key_access::of_all_keys(command)
                && !self.keys.iter().any(|it| it.glob == b"*" && it.access.contains(access))
            {
                return Err(Denial::new(DenialReason::Key, b"*"));
            }
        }
        let (kind, mut channels) = match command.messaging() {
            Some(MessagingCommand::Publish(kind)) => (kind, 1..2),
            Some(MessagingCommand::Subscribe(kind)) => (kind, 1..args.len()),
            _ => return Ok(()),
        };
        let denied = channels.find(|index| !self.allows_topic(kind, args.get(*index)));
        denied.map_or(Ok(()), |index| deny(DenialReason::Channel, index))
    }

    pub(super) fn check_command(
        &self,
        command: &Command,
        first_argument: Option<&[u8]>,
    ) -> Result<(), Denial<'static>> {
        let denial = Denial::new(DenialReason::Command, command.name.as_bytes());
        self.commands.allow(command, first_argument).then_some(()).ok_or(denial)
    }

    pub(super) fn allows_key(&self, key: &[u8], access: Access) -> bool {
        self.keys.iter().any(|it| it.access.contains(access) && glob::matches(&it.glob, key))
    }

    /// Whether `command` may remove `key` whatever its type: as DEL, or by a grant of its name.
    pub(super) fn may_remove_key(&self, command: &Command, key: &[u8]) -> bool {
        let allows = |command| self.commands.allow(command, Some(key));
        let is_named = self.commands.has_rule(b'+', command.name) && allows(command);
        (is_named || find(b"del").is_some_and(allows)) && self.allows_key(key, Access::WRITE)
    }

    /// Whether one pattern allows reading every key that starts with `prefix`.
    pub(super) fn may_read_prefix(&self, prefix: &[u8]) -> bool {
        let mut readable = self.keys.iter().filter(|it| it.access.contains(Access::READ));
        readable.any(|it| glob::ends_with_wildcard(&it.glob) && glob::matches(&it.glob, prefix))
    }

    /// As in Redis, a subscription to a pattern needs a rule with exactly that pattern.
    pub(super) fn allows_topic(&self, kind: TopicKind, name: &[u8]) -> bool {
        let allows = |rule: &Vec<u8>| match kind {
            TopicKind::Pattern => rule == name,
            TopicKind::Channel | TopicKind::ShardChannel => glob::matches(rule, name),
        };
        self.has_all_channels() || self.channels.iter().any(allows)
    }

    pub(super) fn allows_everything(&self) -> bool {
        self.commands.allow_all() && self.has_all_keys && self.has_all_channels()
    }

    fn has_all_channels(&self) -> bool {
        self.channels == [b"*"]
    }

    /// A grant for each key pattern that is a literal prefix and a `*`.
    pub(super) fn prefix_grants(&self) -> impl Iterator<Item = PrefixGrant> {
        /// For each value of [`Access`], the single-key commands that never need more.
        static COMMANDS_BY_ACCESS: LazyLock<[CommandSet; 4]> = LazyLock::new(|| {
            [0, 1, 2, 3].map(Access::from_bits_retain).map(|access| {
                CommandSet::matching(|command| {
                    crate::is_resolved_by_name(command)
                        && !command.flags.contains(Flags::PUBSUB)
                        && !key_access::is_sort(command)
                        && !equivalents::depends_on_arguments(command)
                        && access.contains(key_access::upper_bound(command))
                })
            })
        });
        self.keys.iter().filter_map(|KeyPattern { glob, access }| {
            let is_literal = |prefix: &&[u8]| !prefix.iter().any(|byte| b"*?[\\".contains(byte));
            let prefix = glob.strip_suffix(b"*").filter(is_literal)?;
            let commands = COMMANDS_BY_ACCESS[usize::from(access.bits())];
            Some(PrefixGrant::new(commands.intersection(self.commands.allowed), prefix))
        })
    }

    /// The rules for keys, separated by spaces.
    pub(super) fn keys_text(&self) -> Vec<u8> {
        let rule = |KeyPattern { glob, access }: &KeyPattern| {
            let letters: &[u8] = match *access {
                Access::READ => b"%R",
                Access::WRITE => b"%W",
                // After `~*`, further patterns would not parse.
                _ if glob == b"*" && self.keys.len() > 1 => b"%RW",
                _ => b"",
            };
            [letters, b"~", glob].concat()
        };
        self.keys.iter().map(rule).collect::<Vec<_>>().join(&b' ')
    }

    /// The rules for channels, separated by spaces.
    pub(super) fn channels_text(&self) -> Vec<u8> {
        self.channels.iter().map(|glob| [b"&", &glob[..]].concat()).collect::<Vec<_>>().join(&b' ')
    }

    /// All rules, which recreate the selector under any [`RuleDefaults`].
    pub(super) fn text(&self) -> Vec<u8> {
        let reset = if self.has_all_channels() { Vec::new() } else { b"resetchannels".to_vec() };
        let mut parts = vec![self.keys_text(), reset, self.channels_text(), self.commands.text()];
        parts.retain(|part| !part.is_empty());
        parts.join(&b' ')
    }
}
