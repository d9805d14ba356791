//! A transaction as a member of a batch: which transactions qualify, and the limits of a batch.

use piccolo_command::pubsub::MessagingCommand;
use piccolo_command::script::forwarded_keys;
use piccolo_command::spec::Flags;
use piccolo_command::{Command, Executor};
use piccolo_resp::Args;
use piccolo_resp::parse::{Limits, Parsed, Parser};
use piccolo_schema::database::Database;
use piccolo_schema::ids::{Slot, Version};
use piccolo_schema::link::RequestKind;
use piccolo_schema::locator::Locator;

use super::coordinator::only_slot;
use super::queue::{QueuedCommand, WatchedKey};
use crate::shard::protocol::internal::Internal;

/// The limits of a batch, all of whose members wait for the last one.
pub(super) const BATCH_MEMBERS_MAX: usize = 256;
pub(super) const BATCH_BYTES_MAX: usize = 1 << 20;
/// A larger transaction or script runs alone.
pub(super) const MEMBER_BYTES_MAX: usize = BATCH_BYTES_MAX / 4;

/// A transaction or a script in one database.
#[derive(Debug, Default)]
pub(crate) struct Member {
    pub(super) commands: Vec<QueuedCommand>,
    pub(super) watched: Vec<WatchedKey>,
    /// It was submitted as one command or script, without MULTI.
    pub(super) is_bare: bool,
    /// It is a script that probably needs other slots than that of its declared keys.
    pub(super) leaves_slot: bool,
}

impl Member {
    /// Reads the commands of a `Submit` step; `None` unless they [can be sent](can_be_submitted).
    pub(crate) fn decode(
        locator: &Locator,
        database: Database,
        kind: RequestKind,
        mut body: &[u8],
    ) -> Option<Self> {
        let is_bare = kind == RequestKind::Command;
        let (mut member, mut spans) = (Self { is_bare, ..Self::default() }, Vec::new());
        while !body.is_empty() {
            spans.clear();
            let parsed = Parser::new(Limits::default()).next(body, 0, &mut spans);
            let Ok(Parsed::Command { end, .. }) = parsed else { return None };
            let bytes = body.split_off(..end)?;
            if let Some(queued) =
                decode_command(locator, database, bytes, &Args::new(bytes, &spans))
            {
                member.commands.push(queued);
                continue;
            }
            let Internal::Expect { key, version } = Internal::decode(bytes)? else { return None };
            let (slot, version) = (locator.slot(database, key), Version::unpacked(version));
            member.watched.push(WatchedKey { key: key.to_vec(), database, slot, version });
        }
        can_be_submitted(member.commands.iter(), &member.watched).then_some(member)
    }

    /// Whether all its commands run in one round.
    pub(super) fn is_simple(&self, locator: &Locator) -> bool {
        self.commands.iter().all(|queued| is_simple(locator, queued))
    }

    /// The slots of its single-slot commands and watched keys, with repetitions.
    pub(super) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.commands
            .iter()
            .filter_map(|queued| queued.slot)
            .chain(self.watched.iter().map(|key| key.slot))
    }

    pub(super) fn written_slots(&self) -> impl Iterator<Item = Slot> {
        self.commands
            .iter()
            .filter(|queued| queued.command.is_write())
            .filter_map(|queued| queued.slot)
    }

    pub(super) fn writes(&self) -> bool {
        self.commands.iter().any(|queued| queued.command.is_write())
    }

    /// Its slot, unless it has several.
    pub(super) fn slot(&self) -> Option<Slot> {
        if self.leaves_slot || self.commands.iter().any(|queued| queued.slot.is_none()) {
            return None;
        }
        self.slots().next().filter(|first| self.slots().all(|slot| slot == *first))
    }

    pub(super) fn script(&self) -> Option<&QueuedCommand> {
        self.commands.first().filter(|queued| queued.is_script())
    }

    pub(super) fn bytes(&self) -> usize {
        self.commands.iter().map(|queued| queued.encoded_resp.len()).sum()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes() + self.commands.len() * size_of::<QueuedCommand>()
    }
}

/// Whether a transaction is small and simple, so that it can join any batch of any release.
pub(super) fn qualifies<'a>(
    locator: &Locator,
    mut commands: impl Iterator<Item = &'a QueuedCommand> + Clone,
    watched: &[WatchedKey],
) -> bool {
    size(commands.clone(), watched) <= MEMBER_BYTES_MAX
        && can_be_submitted(commands.clone(), watched)
        && commands.all(|queued| is_simple(locator, queued))
}

pub(super) fn is_simple(locator: &Locator, queued: &QueuedCommand) -> bool {
    matches!(queued.command.executor, Executor::Slot(_) | Executor::Split(..))
        && only_slot(locator, queued).is_some()
}

/// Whether another shard can run a transaction: it has scripts, PUBLISH, and commands on one
/// database's keys.
pub(super) fn can_be_submitted<'a>(
    mut commands: impl Iterator<Item = &'a QueuedCommand> + Clone,
    watched: &[WatchedKey],
) -> bool {
    use Executor::{Across, Script, Slot, Split};
    let Some(database) = commands.clone().next().map(|first| first.database) else { return false };
    watched.iter().all(|key| key.database == database)
        && commands.all(|queued| {
            (matches!(queued.command.executor, Slot(_) | Split(..) | Across(_) | Script(_))
                || is_publish(queued.command))
                && queued.database == database
                && !queued.command.flags.contains(Flags::SWAPS_DATABASES)
                && queued.precomputed_reply.is_empty()
        })
}

pub(super) fn is_publish(command: &Command) -> bool {
    matches!(command.messaging(), Some(MessagingCommand::Publish(_)))
}

/// The bytes of a transaction's commands and watched keys.
pub(super) fn size<'a>(
    commands: impl Iterator<Item = &'a QueuedCommand>,
    watched: &[WatchedKey],
) -> usize {
    commands
        .map(|queued| queued.encoded_resp.len())
        .chain(watched.iter().map(|key| key.key.len()))
        .sum()
}

/// The slots of the keys that a transaction names, in their order and with repetitions.
pub(super) fn known_slots<'a>(
    locator: &Locator,
    commands: impl Iterator<Item = &'a QueuedCommand>,
    watched: &[WatchedKey],
) -> Vec<Slot> {
    let mut slots = Vec::new();
    for queued in commands {
        match queued.slot {
            Some(slot) => slots.push(slot),
            None => queued.with_args(|args| {
                slots.extend(slots_of_keys(locator, queued.database, queued.command, args));
            }),
        }
    }
    slots.extend(watched.iter().map(|key| key.slot));
    slots
}

fn slots_of_keys(
    locator: &Locator,
    database: Database,
    command: &'static Command,
    args: &Args<'_>,
) -> Vec<Slot> {
    let slot = |at| locator.slot(database, args.get(at));
    match command.executor {
        Executor::Script(_) => forwarded_keys(args).unwrap_or_default().map(slot).collect(),
        _ => command.keys(args).map(slot).collect(),
    }
}

fn decode_command(
    locator: &Locator,
    database: Database,
    bytes: &[u8],
    args: &Args<'_>,
) -> Option<QueuedCommand> {
    let command = piccolo_command::resolve(args).ok()?;
    let mut slots = slots_of_keys(locator, database, command, args).into_iter();
    let slot = slots.next().filter(|first| slots.all(|slot| slot == *first));
    let encoded_resp = bytes.to_vec();
    Some(QueuedCommand { command, slot, encoded_resp, database, precomputed_reply: Vec::new() })
}
