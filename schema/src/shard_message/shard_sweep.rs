//! A read of a set of slots of one shard. Unlike a [`SlotQuery`](super::SlotQuery), neither the
//! request nor its answer has an item for each slot.

use super::slot_query::{read_slots, write_slots};
use crate::database::Database;
use crate::ids::Slot;
use crate::peer_capnp::{shard_sweep as wire, swept_slots};

/// What a [`ShardSweep`] reads.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SweepRead {
    /// The number of keys.
    Count,
    /// Nothing: the answer covers only slots without keys.
    FindEmpty,
    /// The keys that match this glob pattern.
    Keys(Vec<u8>),
}

/// The request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShardSweep {
    /// What is asked.
    pub read: SweepRead,
    /// The database of the keys.
    pub database: Database,
    /// A bitmap. The shard skips the slots that it does not lead, or cannot read at once.
    pub slots: Vec<u8>,
}

impl ShardSweep {
    pub(super) fn write(&self, mut to: wire::Builder<'_>) {
        match &self.read {
            SweepRead::Count => to.set_count(()),
            SweepRead::FindEmpty => to.set_find_empty(()),
            SweepRead::Keys(pattern) => to.set_keys(pattern),
        }
        to.set_database(self.database.number());
        to.set_slots(&self.slots);
    }

    pub(super) fn read(from: wire::Reader<'_>) -> Option<Self> {
        Some(Self {
            read: match from.which().ok()? {
                wire::Count(()) => SweepRead::Count,
                wire::FindEmpty(()) => SweepRead::FindEmpty,
                wire::Keys(pattern) => SweepRead::Keys(pattern.ok()?.to_vec()),
            },
            database: Database::new(from.get_database())?,
            slots: from.get_slots().ok()?.to_vec(),
        })
    }
}

/// The answer to a [`ShardSweep`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SweptSlots {
    /// A bitmap of the slots that need no further request.
    pub slots: Vec<u8>,
    /// The number of keys in those slots.
    pub key_count: u64,
    /// Each slot in which keys match the pattern, with those keys as a RESP array.
    pub matches: Vec<(Slot, Vec<u8>)>,
    /// The shard has stopped at its limit, and a further request would cover more slots.
    pub is_partial: bool,
}

impl SweptSlots {
    pub(super) fn write(&self, mut to: swept_slots::Builder<'_>) {
        to.set_slots(&self.slots);
        to.set_key_count(self.key_count);
        to.set_is_partial(self.is_partial);
        let slots: Vec<Slot> = self.matches.iter().map(|(slot, _)| *slot).collect();
        write_slots(&slots, to.reborrow().init_matching_slots(slots.len() as u32));
        let mut list = to.init_matching_keys(slots.len() as u32);
        (0..).zip(&self.matches).for_each(|(at, (_, keys))| list.set(at, keys));
    }

    pub(super) fn read(from: swept_slots::Reader<'_>) -> Option<Self> {
        let slots = read_slots(from.get_matching_slots().ok()?)?;
        let keys = from.get_matching_keys().ok().filter(|it| it.len() as usize == slots.len())?;
        let matches = slots.into_iter().zip(keys).map(|(slot, it)| Some((slot, it.ok()?.to_vec())));
        Some(Self {
            slots: from.get_slots().ok()?.to_vec(),
            key_count: from.get_key_count(),
            matches: matches.collect::<Option<_>>()?,
            is_partial: from.get_is_partial(),
        })
    }
}
