//! The keys whose last change a leader cannot acknowledge yet.
//!
//! A read normally waits for all earlier changes of its slot. With bad disks those may not commit
//! for hours, so a read then waits only for the changes of its own keys.

use std::collections::{BTreeMap, VecDeque};

use piccolo_command::Command;
use piccolo_command::footprint::Footprint;
use piccolo_command::run::any_command;
use piccolo_schema::ids::{Slot, Version};

use crate::shard::context::Context;
use crate::shard::protocol::Kind;
use crate::shard::replicas::Replicas;
use crate::shard::replicas::acknowledgement::acknowledgeable_version;
use crate::shard::replicas::observer::Observer;

/// The hash of a record that clears a database. It stands for every key.
const ALL_KEYS: u64 = 0;

/// The hashes of changed keys, with the versions of the changes. Its size follows the writes in
/// flight, which end once leaders know of a fault.
#[derive(Debug, Default)]
pub(super) struct PendingKeys {
    /// Oldest first. Nearly all leave this queue before they are indexed.
    recent: VecDeque<((Slot, u64), Version)>,
    indexed: BTreeMap<(Slot, u64), Version>,
}

impl PendingKeys {
    fn index(&mut self) {
        self.indexed.extend(self.recent.drain(..));
    }
}

impl<O: Observer> Replicas<O> {
    /// Records the keys of the change in the scratch buffer, before it is published.
    #[inline]
    pub(crate) fn record_pending_keys(&mut self, context: &Context, slot: Slot, version: Version) {
        let Some(disk) = &self.feed.disk else { return };
        let recent = disk.pending_keys.recent.iter();
        let done = recent.take_while(|((slot, _), it)| !self.is_pending(context, *slot, *it));
        let (done, changes) = (done.count(), &self.scratch.changes);
        let Some(disk) = &mut self.feed.disk else { return };
        let recent = &mut disk.pending_keys.recent;
        recent.drain(..done);
        if changes.too_long || changes.has_rename {
            recent.push_back(((slot, ALL_KEYS), version));
        } else {
            recent.extend(changes.spans.iter().map(|(hash, _)| ((slot, *hash), version)));
        }
    }

    /// Forgets the keys that are no longer pending. Call it periodically, after a turn's WAL write:
    /// before that, every key of a slot that the turn has changed counts as pending.
    pub(crate) fn trim_pending_keys(&mut self, context: &Context) {
        let Some(disk) = &mut self.feed.disk else { return };
        let mut keys = std::mem::take(&mut disk.pending_keys);
        keys.indexed.retain(|(slot, _), version| self.is_pending(context, *slot, *version));
        keys.recent.retain(|((slot, _), version)| self.is_pending(context, *slot, *version));
        // A burst of writes must not keep its memory.
        keys.recent.shrink_to(2 * keys.recent.len());
        if let Some(disk) = &mut self.feed.disk {
            disk.pending_keys = keys;
        }
    }

    /// Whether a request only reads, and need not wait for the changes that bad disks delay.
    #[inline]
    pub(crate) fn is_independent_read(
        &mut self,
        context: &Context,
        slot: Slot,
        (kind, body): (Kind, &[u8]),
    ) -> bool {
        if !self.knows_of_disk_trouble(context)
            || kind == Kind::Take
            || any_command(kind.into(), body, Command::is_write)
        {
            return false;
        }
        // The answer to an internal request, such as WATCH, may contain the slot's version.
        let footprint = kind.is_from_client().then(|| Footprint::of(kind.into(), body));
        !self.has_pending_change(context, slot, &footprint.unwrap_or(Footprint::WholeSlot))
    }

    /// Whether a change that cannot be acknowledged yet may have touched `footprint`.
    #[cold]
    pub(crate) fn has_pending_change(
        &mut self,
        context: &Context,
        slot: Slot,
        footprint: &Footprint<'_>,
    ) -> bool {
        self.feed.disk.iter_mut().for_each(|disk| disk.pending_keys.index());
        let Some(disk) = &self.feed.disk else { return true };
        let has_any = |first, last| {
            let mut changes = disk.pending_keys.indexed.range((slot, first)..=(slot, last));
            changes.any(|(_, version)| self.is_pending(context, slot, *version))
        };
        match footprint {
            Footprint::Keys(keys) if !keys.is_empty() => {
                let hashes = keys.iter().map(|key| context.hasher.hash(key));
                hashes.chain([ALL_KEYS]).any(|hash| has_any(hash, hash))
            }
            _ => has_any(0, u64::MAX),
        }
    }

    #[inline]
    fn is_pending(&self, context: &Context, slot: Slot, version: Version) -> bool {
        let (group, disk) = (self.group(slot), self.feed.disk.as_deref());
        // A version beyond the last belongs to an earlier era.
        version > acknowledgeable_version(slot, group, context.settings.acks, disk)
            && group.is_some_and(|group| version <= group.last())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::idle_shard;
    use crate::shard::context::TICK_INTERVAL;
    use crate::shard::testing::{connect, wait};

    #[test]
    fn stored_keys_are_forgotten_although_every_turn_writes_to_their_slot() {
        let mut shard = idle_shard();
        let client = connect(&mut shard);
        for key in 0..8 {
            shard.received(client, format!("SET {{k}}{key} v\r\n").as_bytes());
            wait(&mut shard, TICK_INTERVAL);
        }
        assert_eq!(shard.output(client), "+OK\r\n".repeat(8).as_bytes());
        let keys = &shard.slots.feed.disk.as_ref().unwrap().pending_keys;
        assert_eq!((keys.recent.len(), keys.indexed.len()), (0, 0));
    }
}
