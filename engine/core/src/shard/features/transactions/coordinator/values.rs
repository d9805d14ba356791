//! Transfers values between their slots and the coordinator, under the locks of an attempt.

mod differences;
mod new_value;
mod part;
mod reads;
mod writes;

use std::collections::BTreeMap;

use piccolo_command::combine::packed::TransferSize;
use piccolo_resp::value;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::locator::Locator;
use piccolo_schema::shard_message::{ShardMessage, Transfer};
use piccolo_store::KeyHasher;
use piccolo_store::collection::{Editor, OwnedCollection, PACKED_BYTES_MAX};

use super::Coordinator;
use super::attempt::RunOptions;
use super::attempt::{Attempt, AttemptError};
use crate::shard::protocol::SlotRequest;
use crate::shard::protocol::failure::{Cause, Failure, Reason};
use crate::shard::protocol::internal::{self, Internal};
use crate::shard::protocol::slot_request::is_error;
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::{task, wait};
use crate::simulation::Threshold;
pub(super) use part::Value;
pub(super) use reads::{Lookup, Pages, pack_names};
pub(super) use writes::{NEW_KEY, STRING_SET};

/// Each slot may answer with as much as all of them together may transfer.
const SLOTS_AT_ONCE: usize = 32;

/// A collection up to this size is read along with its type and length.
pub(super) const SMALL_COLLECTION_BYTES: Threshold =
    Threshold { normal: PACKED_BYTES_MAX, low: 24 };
/// The size of a page of elements. With one more element of any size, it still fits in a frame.
pub(super) const PAGE_BYTES: Threshold = Threshold { normal: 192 << 10, low: 32 };
/// The size of a page of a string, and of a value that is moved in one message.
pub(super) const MESSAGE_BYTES: Threshold = Threshold { normal: 2 << 20, low: 32 };

/// The shard serves other clients after a command has processed this much.
const TURN_BYTES: usize = 128 << 10;
/// A command may hold this much at its coordinator, however low the memory limit is.
const HELD_BYTES_ALLOWED: usize = 128 << 20;
const HELD_BYTES_ERROR: &str = "OOM this command needs more than 'maxmemory' to combine keys of \
    several slots. Nothing was changed; raise 'maxmemory', or use fewer keys at once.";

/// One command's access to values in any slots.
pub(super) struct Values<'a> {
    coordinator: &'a Coordinator,
    attempt: &'a mut Attempt,
    database: Database,
    /// The database of all writes, which only COPY can choose.
    pub(super) destination_database: Database,
    options: RunOptions,
    /// A full node refuses the next page that is written.
    pub(super) needs_memory: bool,
    /// The bytes processed since it last waited for a turn.
    turn_bytes: usize,
    /// The size of the copies and results at the coordinator.
    held_bytes: usize,
}

impl<'a> Values<'a> {
    pub(super) fn new(
        coordinator: &'a Coordinator,
        attempt: &'a mut Attempt,
        database: Database,
        options: RunOptions,
    ) -> Self {
        Self {
            coordinator,
            attempt,
            database,
            destination_database: database,
            options,
            needs_memory: true,
            turn_bytes: 0,
            held_bytes: 0,
        }
    }

    pub(super) fn hasher(&self) -> &'a KeyHasher {
        &self.coordinator.hasher
    }

    /// Edits a collection at the coordinator. Fails if the command then holds too much memory.
    pub(super) fn edit(
        &mut self,
        collection: &mut OwnedCollection,
        edit: impl FnOnce(&mut Editor<'_>),
    ) -> Result<(), AttemptError> {
        let bytes_before = collection.read().bytes();
        edit(&mut Editor::new(collection, self.hasher(), None));
        self.hold(collection.read().bytes().saturating_sub(bytes_before))
    }

    /// Counts work. After enough of it, lets the shard serve other clients, and renews the locks.
    pub(super) async fn spend(&mut self, bytes: usize) -> Result<(), AttemptError> {
        self.turn_bytes += bytes;
        if self.turn_bytes < TURN_BYTES {
            return Ok(());
        }
        self.turn_bytes = 0;
        task::drop_answers();
        wait::for_next_turn().await;
        self.attempt.begin_round().await
    }

    fn can_hold(&self, more_bytes: usize) -> bool {
        let bytes = self.held_bytes + more_bytes;
        bytes <= HELD_BYTES_ALLOWED || bytes <= with_shard(|shard| shard.env.context.memory.limit())
    }

    fn hold(&mut self, bytes: usize) -> Result<(), AttemptError> {
        if !self.can_hold(bytes) {
            return Err(Cause::Refused(Reason::Memory).with(HELD_BYTES_ERROR).into());
        }
        self.held_bytes += bytes;
        Ok(())
    }

    /// The same access, for reads in the destination's database. What they hold is not added here.
    fn at_destination(&mut self) -> Values<'_> {
        Values { attempt: self.attempt, database: self.destination_database, ..*self }
    }

    fn slot_of(&self, key: &[u8]) -> Slot {
        self.coordinator.locator.slot(self.database, key)
    }

    fn request(&self, slot: Slot, transfer: Transfer) -> SlotRequest<'static> {
        let message = ShardMessage::Transfer(transfer);
        internal::request(slot, self.database, message.writes(), message.encode())
    }
}

/// Each key with its dump, which is empty if the key is absent. `None` if they are too large, or
/// one has a module type.
pub(super) async fn fetch<'k>(
    attempt: &mut Attempt,
    locator: &Locator,
    database: Database,
    keys: &[&'k [u8]],
) -> Result<Option<Vec<(&'k [u8], Vec<u8>)>>, AttemptError> {
    let (mut dumps, mut bytes) = (Vec::new(), 0);
    for groups in group_by_slot(locator, database, keys.iter().copied()).chunks(SLOTS_AT_ONCE) {
        let request = |keys: &Vec<&[u8]>| {
            Internal::GetValues { keys: keys[..].into() }
                .to(locator.slot(database, keys[0]), database)
        };
        let answers =
            attempt.run(groups.iter().map(request).collect(), RunOptions::INTERNAL).await?;
        for (keys, answer) in groups.iter().zip(answers) {
            if is_error(&answer) {
                return Err(Failure::of_command(answer).into());
            }
            let Some(items) = value::array_items(&answer) else { return Ok(None) };
            for (key, dump) in keys.iter().zip(items.filter_map(value::bulk)) {
                bytes += dump.len();
                dumps.push((*key, dump.to_vec()));
            }
        }
        if bytes > TransferSize::MAX.bytes {
            return Ok(None);
        }
    }
    Ok(Some(dumps))
}

/// The keys of each slot that has any.
pub(super) fn group_by_slot<'k>(
    locator: &Locator,
    database: Database,
    keys: impl Iterator<Item = &'k [u8]>,
) -> Vec<Vec<&'k [u8]>> {
    let mut by_slot = BTreeMap::<Slot, Vec<&[u8]>>::new();
    keys.for_each(|key| by_slot.entry(locator.slot(database, key)).or_default().push(key));
    by_slot.into_values().collect()
}
