//! Runs a transaction at its coordinator, on copies of its keys, if it would otherwise transfer the
//! same few values between slots many times. That takes two rounds, not several for each command.

use std::collections::{BTreeMap, BTreeSet};

use piccolo_command::Executor;
use piccolo_command::cross_slot::{Copies, CrossSlotPlan};
use piccolo_command::spec::{Flags, Group};
use piccolo_schema::database::Database;
use piccolo_schema::locator::Locator;
use piccolo_store::keyspace::KeyEvent;

use super::attempt::RunOptions;
use super::attempt::{Attempt, AttemptError};
use super::executed::Executed;
use super::values;
use super::{Coordinator, REPLIES_TOO_LONG_ERROR};
use crate::shard::features::transactions::queue::QueuedCommand;
use crate::shard::protocol::failure::Cause;
use crate::shard::protocol::fields::List;
use crate::shard::protocol::internal::Internal;
use crate::shard::protocol::{SlotRequest, write_reply};
use crate::shard::runtime::wait;
use crate::simulation::Threshold;

/// Copies are used from this many commands that transfer values, for each key.
const TRANSFERS_PER_KEY_MIN: Threshold = Threshold { normal: 4, low: 1 };

/// The shard serves other clients after commands on values of this total size.
const TURN_BYTES_MAX: usize = 64 << 10;

/// Commands that can run on copies, and all their keys.
pub(crate) struct Plan<'a> {
    commands: &'a [&'a QueuedCommand],
    database: Database,
    keys: BTreeSet<Vec<u8>>,
}

impl<'a> Plan<'a> {
    /// `None` unless the commands use only keys whose values they transfer anyway, and often.
    pub(crate) fn of(commands: &'a [&'a QueuedCommand]) -> Option<Self> {
        let database = commands.first()?.database;
        let transfers = commands.iter().copied().filter(|queued| transfers_values(queued));
        let keys_max = transfers.clone().count() / TRANSFERS_PER_KEY_MIN.get();
        if keys_max == 0 {
            return None;
        }
        let keys: BTreeSet<_> = transfers.flat_map(keys_of).collect();
        let fits = |queued: &&QueuedCommand| {
            can_run_on_copies(queued, database)
                && keys_of(queued).iter().all(|key| keys.contains(key))
        };
        let is_worthwhile = keys.len() <= keys_max;
        (is_worthwhile && commands.iter().all(fits)).then_some(Self { commands, database, keys })
    }

    /// Locks and fetches the keys, runs the commands, and writes the keys that have changed.
    /// Returns the replies; or `None`, before any write, if values or events are too large.
    pub(super) async fn run(
        &self,
        coordinator: &Coordinator,
        attempt: &mut Attempt,
    ) -> Result<Option<Executed>, AttemptError> {
        let keys: Vec<&[u8]> = self.keys.iter().map(Vec::as_slice).collect();
        let Some(dumps) =
            values::fetch(attempt, &coordinator.locator, self.database, &keys).await?
        else {
            return Ok(None);
        };
        let mut copies = Copies::with_settings(coordinator.hasher, &coordinator.command_settings);
        for (key, dump) in &dumps {
            copies.insert(key, dump);
        }
        copies.begin_transaction_at(attempt.time());
        if coordinator.event_classes.publishes() {
            copies.collect_events(coordinator.event_classes);
        }

        // The commands change only the copies. Those may be large, so the shard serves other
        // clients in between.
        let (mut executed, mut written) = (Executed::default(), BTreeSet::new());
        let mut turn_bytes = 0;
        for queued in self.commands {
            attempt.begin_round().await?;
            executed.add(write_reply(coordinator.resp3, |reply| {
                queued.with_args(|args| copies.run(queued.command, args, reply));
            }));
            let keys = keys_of(queued);
            turn_bytes += keys.iter().map(|key| copies.entry_bytes(key)).sum::<usize>();
            if turn_bytes >= TURN_BYTES_MAX {
                turn_bytes = 0;
                wait::for_next_turn().await;
            }
            // A key that is created and deleted again counts as modified, for WATCH and tracking.
            written.extend(keys.into_iter().filter(|key| copies.has_changed(key, false)));
            if executed.reply_bytes > coordinator.reply_bytes_max {
                return Err(Cause::Command.with(REPLIES_TOO_LONG_ERROR).into());
            }
        }

        // One round writes back the changed keys, and reports the events of all commands.
        let needs_memory = self.commands.iter().any(|queued| queued.command.needs_memory());
        let mut writes = Vec::new();
        for (key, before) in dumps {
            if written.contains(key) || copies.has_changed(key, !before.is_empty()) {
                let Some(dump) = &copies.dump(key) else { return Ok(None) };
                let write = if needs_memory {
                    Internal::PutValue { key, dump, event: b"" }
                } else {
                    Internal::MoveValue { key, dump, event: b"" }
                };
                writes.push(write.to(coordinator.locator.slot(self.database, key), self.database));
            }
        }
        let Some(events) = copies.take_events() else { return Ok(None) };
        writes.extend(self.requests_to_report(&coordinator.locator, &events));
        attempt.write_all(writes, RunOptions::INTERNAL).await?;
        Ok(Some(executed))
    }

    /// One request for each slot with events, which publishes them in order when it commits.
    fn requests_to_report(
        &self,
        locator: &Locator,
        events: &[KeyEvent],
    ) -> Vec<SlotRequest<'static>> {
        let mut by_slot = BTreeMap::<_, List<_>>::new();
        for KeyEvent { name, key, .. } in events {
            by_slot
                .entry(locator.slot(self.database, key))
                .or_default()
                .push((&key[..], name.as_bytes()));
        }
        let request = |(slot, events)| Internal::Notify { events }.to(slot, self.database);
        by_slot.into_iter().map(request).collect()
    }
}

/// Whether the command sends whole values from one slot to another.
fn transfers_values(queued: &QueuedCommand) -> bool {
    use CrossSlotPlan::{Bitop, Copy, MergeHyperLogLogs, ReadCopies, Rename};
    let plan = queued.command.cross_slot().filter(|_| queued.slot.is_none());
    matches!(plan, Some(Rename { .. } | Copy | ReadCopies | Bitop | MergeHyperLogLogs))
}

/// Whether the command needs nothing but the values of the keys that it names, in `database`.
fn can_run_on_copies(queued: &QueuedCommand, database: Database) -> bool {
    let command = queued.command;
    let stays_in_database = || {
        // The copies are in a database of their own, so even the current one cannot be named.
        let is_option = |word: &[u8]| word.eq_ignore_ascii_case(b"db");
        command.cross_slot() == Some(CrossSlotPlan::Copy)
            && !queued.with_args(|args| args.iter().skip(3).any(is_option))
    };
    // OBJECT reads use counts, which a copy lacks.
    queued.database == database
        && !command.name.contains('|')
        && !command.flags.contains(Flags::MOVABLEKEYS)
        && matches!(command.group.layout(), Group::Generic | Group::String | Group::Bitmap)
        && (matches!(command.executor, Executor::Slot(_) | Executor::Split(..))
            || stays_in_database())
}

fn keys_of(queued: &QueuedCommand) -> Vec<Vec<u8>> {
    queued.with_args(|args| queued.command.keys(args).map(|at| args.get(at).to_vec()).collect())
}
