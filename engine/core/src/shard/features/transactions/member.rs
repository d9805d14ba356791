//! A transaction as a member of a batch: which transactions qualify, and the limits of a batch.

use piccolo_command::Place;
use piccolo_command::spec::Flags;
use piccolo_resp::Args;
use piccolo_resp::parse::{Limits, Parsed, Parser};
use piccolo_schema::database::Database;
use piccolo_schema::ids::{Slot, Version};
use piccolo_schema::locator::Locator;

use super::coordinator::only_slot;
use super::queue::{QueuedCommand, WatchedKey};
use crate::shard::protocol::internal::Internal;

/// The limits of a batch, all of whose members wait for the last one.
pub(super) const BATCH_MEMBERS_MAX: usize = 256;
pub(super) const BATCH_BYTES_MAX: usize = 1 << 20;
/// A larger transaction or script runs alone.
pub(super) const MEMBER_BYTES_MAX: usize = BATCH_BYTES_MAX / 4;

/// A transaction or a script in one database. Each of its commands has a slot.
#[derive(Debug, Default)]
pub(super) struct Member {
    pub(super) commands: Vec<QueuedCommand>,
    pub(super) watched: Vec<WatchedKey>,
}

impl Member {
    /// Reads the body of a [`unit_request`](super::exec::unit_request); `None` unless it qualifies.
    pub(super) fn decode(locator: &Locator, database: Database, mut body: &[u8]) -> Option<Self> {
        let (mut member, mut spans) = (Self::default(), Vec::new());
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
        qualifies(locator, member.commands.iter(), &member.watched).then_some(member)
    }

    /// The slots of its commands and watched keys, with repetitions.
    pub(super) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.commands.iter().filter_map(|it| it.slot).chain(self.watched.iter().map(|it| it.slot))
    }

    pub(super) fn written_slots(&self) -> impl Iterator<Item = Slot> {
        self.commands.iter().filter(|it| it.command.is_write()).filter_map(|it| it.slot)
    }

    pub(super) fn writes(&self) -> bool {
        self.written_slots().next().is_some()
    }

    /// Its slot, unless it has several.
    pub(super) fn slot(&self) -> Option<Slot> {
        self.slots().next().filter(|first| self.slots().all(|slot| slot == *first))
    }

    pub(super) fn script(&self) -> Option<&QueuedCommand> {
        self.commands.first().filter(|it| matches!(it.command.place, Place::Script(_)))
    }

    pub(super) fn bytes(&self) -> usize {
        self.commands.iter().map(|it| it.encoded_resp.len()).sum()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes() + self.commands.len() * size_of::<QueuedCommand>()
    }
}

/// Whether a transaction can be a member: it is small, uses one database, publishes nothing, and
/// all its commands run in one round.
pub(super) fn qualifies<'a>(
    locator: &Locator,
    mut commands: impl Iterator<Item = &'a QueuedCommand> + Clone,
    watched: &[WatchedKey],
) -> bool {
    let Some(database) = commands.clone().next().map(|first| first.database) else { return false };
    let lengths = commands.clone().map(|it| it.encoded_resp.len());
    lengths.chain(watched.iter().map(|it| it.key.len())).sum::<usize>() <= MEMBER_BYTES_MAX
        && watched.iter().all(|key| key.database == database)
        && commands.all(|it| {
            matches!(it.command.place, Place::Slot(_) | Place::Split(..))
                && !it.command.flags.contains(Flags::PUBSUB)
                && it.database == database
                && it.precomputed_reply.is_empty()
                && only_slot(locator, it).is_some()
        })
}

fn decode_command(
    locator: &Locator,
    database: Database,
    bytes: &[u8],
    args: &Args<'_>,
) -> Option<QueuedCommand> {
    let command = piccolo_command::resolve(args).ok()?;
    let mut slots = command.keys(args).map(|at| locator.slot(database, args.get(at)));
    let slot = slots.next().filter(|first| slots.all(|slot| slot == *first));
    let encoded_resp = bytes.to_vec();
    Some(QueuedCommand { command, slot, encoded_resp, database, precomputed_reply: Vec::new() })
}
