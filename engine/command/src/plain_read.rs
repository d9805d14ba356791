//! Plain reads: the commands that a follower with its leader's entries can answer as the leader
//! would, without changing anything.

use piccolo_resp::Args;
use piccolo_schema::time::UnixMillis;
use piccolo_store::{KeyHasher, SlotTable};

use crate::executor::Executor;
use crate::hyperloglog::has_stale_count;
use crate::number::CommandNumber;
use crate::spec::{Command, Flags, Group};
use crate::table::ROWS;

/// Which entries decide whether a follower can execute a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AtFollower {
    /// The command writes, or needs the leader's unreplicated state.
    Never,
    Keys,
    /// The command contains another, whose keys it does not declare.
    AnyArgument,
    /// The key, and all that a pattern may name.
    WithPatterns,
    /// The keys. A single one must have its count cached.
    WithCachedCount,
}

impl AtFollower {
    /// `Keys` for a client's read in one slot. Subcommands such as OBJECT FREQ and XINFO CONSUMERS
    /// describe the leader's replica.
    pub(crate) const fn default_for(command: &Command) -> Self {
        let mut name = command.name.as_bytes();
        while let [first, rest @ ..] = name
            && *first != b'|'
        {
            name = rest;
        }
        let is_plain = name.is_empty()
            && command.flags.contains(Flags::READONLY)
            && !command.flags.contains(Flags::MAY_WRITE)
            && matches!(command.executor, Executor::Slot(_) | Executor::Split(..))
            && !matches!(command.group, Group::Internal);
        if is_plain { Self::Keys } else { Self::Never }
    }
}

/// Whether the command with this number is a plain read.
#[inline]
pub fn is_plain_read(number: CommandNumber) -> bool {
    ROWS.get(usize::from(number)).is_some_and(|row| row.at_follower != AtFollower::Never)
}

/// A follower's table, as a plain read finds it.
#[derive(Debug)]
pub struct FollowerTable<'a> {
    table: &'a SlotTable,
    hasher: &'a KeyHasher,
    leader_time_max: UnixMillis,
    reports_misses: bool,
}

impl<'a> FollowerTable<'a> {
    /// What expires by `leader_time_max` is left to the leader. So are absent keys, if it
    /// `reports_misses` as events.
    #[inline]
    pub fn new(
        table: &'a SlotTable,
        hasher: &'a KeyHasher,
        leader_time_max: UnixMillis,
        reports_misses: bool,
    ) -> Self {
        Self { table, hasher, leader_time_max, reports_misses }
    }

    /// Whether the command would change nothing, and get the leader's reply.
    #[inline]
    pub fn can_answer(&self, command: &Command, args: &Args<'_>) -> bool {
        let rule = command.row().at_follower;
        rule == AtFollower::Keys && self.can_read_all() || self.check_entries(rule, command, args)
    }

    /// Whether a lookup of this key would change nothing, and find what the leader finds.
    #[inline]
    pub fn can_read(&self, hash: u64, key: &[u8]) -> bool {
        self.can_read_all()
            || self.table.get(hash, key).map_or(!self.reports_misses, |entry| {
                self.table.first_expiry_of(hash, &entry).is_none_or(|at| at > self.leader_time_max)
            })
    }

    #[inline]
    fn can_read_all(&self) -> bool {
        !self.reports_misses && self.table.first_expiry().is_none_or(|at| at > self.leader_time_max)
    }

    fn check_entries(&self, rule: AtFollower, command: &Command, args: &Args<'_>) -> bool {
        let hash = |index| args.key(index, |bytes| self.hasher.hash(bytes)).hash;
        let can_read = |index| self.can_read(hash(index), args.get(index));
        let first_entry = || self.table.get(hash(1), args.get(1));
        match rule {
            AtFollower::Never => false,
            AtFollower::AnyArgument => self.can_read_all() || (1..args.len()).all(can_read),
            AtFollower::WithPatterns if args.iter().skip(2).any(|it| it.contains(&b'*')) => {
                self.can_read_all()
            }
            AtFollower::WithCachedCount if args.len() == 2 => {
                can_read(1) && !first_entry().is_some_and(|it| has_stale_count(it.value))
            }
            _ => command.keys(args).all(can_read),
        }
    }
}

impl Command {
    /// The arguments that a plain read may use as keys in the sense of eviction. EXISTS, TYPE and
    /// the like use none.
    pub fn used_keys(&self, args: &Args<'_>) -> impl Iterator<Item = usize> + use<> {
        let rule = self.row().at_follower;
        let reads_values = self.group != Group::Generic || rule == AtFollower::WithPatterns;
        let undeclared = 1..if rule == AtFollower::AnyArgument { args.len() } else { 1 };
        self.keys(args).filter(move |_| reads_values).chain(undeclared)
    }
}
