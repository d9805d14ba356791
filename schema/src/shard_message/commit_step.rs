//! The steps of a parallel commit, and others that run under an attempt's locks.
//! `docs/internals/two-phase-commit.md` explains the protocol.

use super::channel_name::{self, ChannelName};
use crate::database::Database;
use crate::ids::{Era, Slot};
use crate::peer_capnp::commit_step as wire;

/// The id of one attempt of a transaction.
pub type AttemptBytes = [u8; 26];

/// A request for the leader of one of a transaction's slots.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CommitStep {
    /// Stores the attempt's writes as an intent, even if there are none. It is never repeated.
    Stage {
        /// How many earlier steps of the attempt the slot must have executed.
        step_count: u32,
        /// The slot that will store the outcome.
        decision_slot: Slot,
        /// For the decision slot: all other slots of the attempt.
        other_slots: Vec<Slot>,
    },
    /// Asks whether the slot has the intent, and waits until that is durable.
    Check,
    /// Commits at the decision slot, once the other slots' intents are durable.
    Decide,
    /// Aborts at the decision slot, unless the attempt has committed.
    Cancel,
    /// Applies the writes and unlocks, once all intents are durable. An empty intent stays.
    Install,
    /// In a cache: asks the decision slot whether it is still in this era, and so has lost nothing.
    CheckEra(Era),
    /// In a cache: deletes an intent whose outcome is unknown, and the keys that it would change.
    DeleteKeys,
    /// Adds a page to a hidden key, which the commit renames. It is never repeated.
    WritePage(ValuePage),
    /// Keeps the locks until the attempt has published its messages, which are for these channels.
    KeepLocks(Vec<ChannelName>),
    /// Releases those locks although the messages may be lost, which the slot then reports.
    ReleaseUnconfirmed,
}

/// A page of the new value of a key that the attempt has just deleted.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ValuePage {
    /// How many earlier steps of the attempt the slot must have executed. Pages do not count.
    pub step_count: u32,
    /// The database of the key.
    pub database: Database,
    /// The key that gets the value.
    pub key: Vec<u8>,
    /// About how much memory the whole value takes.
    pub value_bytes: usize,
    /// The length of the earlier pages' records.
    pub offset: usize,
    /// Records without keys. They are empty after the last page, which completes the value.
    pub records: Vec<u8>,
}

impl CommitStep {
    pub(super) fn write(&self, attempt: &AttemptBytes, mut to: wire::Builder<'_>) {
        to.set_attempt(attempt);
        match self {
            Self::Stage { step_count, decision_slot, other_slots } => {
                let mut to = to.init_stage();
                to.set_step_count(*step_count);
                to.set_decision_slot(decision_slot.number());
                let mut list = to.init_other_slots(other_slots.len() as u32);
                (0..).zip(other_slots).for_each(|(at, slot)| list.set(at, slot.number()));
            }
            Self::Check => to.set_check(()),
            Self::Decide => to.set_decide(()),
            Self::Cancel => to.set_cancel(()),
            Self::Install => to.set_install(()),
            Self::CheckEra(era) => to.set_check_era(era.0),
            Self::DeleteKeys => to.set_delete_keys(()),
            Self::KeepLocks(channels) => {
                channel_name::write(channels, to.init_keep_locks(channels.len() as u32));
            }
            Self::ReleaseUnconfirmed => to.set_release_unconfirmed(()),
            Self::WritePage(page) => {
                let mut to = to.init_write_page();
                to.set_step_count(page.step_count);
                to.set_database(page.database.number());
                to.set_key(&page.key);
                to.set_value_bytes(page.value_bytes as u64);
                to.set_offset(page.offset as u64);
                to.set_records(&page.records);
            }
        }
    }

    pub(super) fn read(from: wire::Reader<'_>) -> Option<(AttemptBytes, Self)> {
        let step = match from.which().ok()? {
            wire::Stage(it) => Self::Stage {
                step_count: it.get_step_count(),
                decision_slot: Slot::new(it.get_decision_slot())?,
                other_slots: it
                    .get_other_slots()
                    .ok()?
                    .iter()
                    .map(Slot::new)
                    .collect::<Option<_>>()?,
            },
            wire::Check(()) => Self::Check,
            wire::Decide(()) => Self::Decide,
            wire::Cancel(()) => Self::Cancel,
            wire::Install(()) => Self::Install,
            wire::CheckEra(era) => Self::CheckEra(Era(era)),
            wire::DeleteKeys(()) => Self::DeleteKeys,
            wire::KeepLocks(list) => Self::KeepLocks(channel_name::read(list.ok()?)?),
            wire::ReleaseUnconfirmed(()) => Self::ReleaseUnconfirmed,
            wire::WritePage(it) => Self::WritePage(ValuePage {
                step_count: it.get_step_count(),
                database: Database::new(it.get_database())?,
                key: it.get_key().ok()?.to_vec(),
                value_bytes: it.get_value_bytes() as usize,
                offset: it.get_offset() as usize,
                records: it.get_records().ok()?.to_vec(),
            }),
        };
        Some((from.get_attempt().ok()?.try_into().ok()?, step))
    }
}
