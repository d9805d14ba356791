//! Passes a slot's WATCH records on in a leader transfer, so that it aborts no transaction.
//!
//! The records are true at the last change of the resigned term. They become valid only in the next
//! term, whose leader starts from exactly that change. If they are lost or late, EXEC aborts.

use piccolo_ring::group::Lane;
use piccolo_schema::database::Database;
use piccolo_schema::ids::{NodeId, Slot, Version};
use piccolo_schema::link::Validity;
use piccolo_schema::shard_message::{ShardMessage, WatchedKeys};

use super::Replicas;
use super::observer::Observer;
use crate::shard::env::{ShardEnv, UNANSWERED_ID};

impl<O: Observer> Replicas<O> {
    /// Call when this replica has resigned after the change `last`, before it sends `TimeoutNow`.
    #[cold]
    pub(super) fn send_watch_records(
        &mut self,
        env: &mut ShardEnv,
        slot: Slot,
        to: NodeId,
        last: Version,
    ) {
        let local_slot = &mut self.local_slots[self.partition.slot_index(slot)];
        let Some(watches) = local_slot.table.watches_mut().take() else { return };
        let keys = WatchedKeys { era: local_slot.era(), last, records: watches.export(last.term) };
        if !keys.records.is_empty() {
            let body = ShardMessage::WatchedKeys(keys).encode();
            let work = env.direct_request(slot, Database::FIRST, &body);
            env.send_request(to, Lane::Ordinary, UNANSWERED_ID, &work, Validity::default());
        }
    }

    /// Adopts the previous leader's records, unless an entry may have changed since it resigned.
    pub(crate) fn receive_watch_records(&mut self, slot_index: usize, keys: &WatchedKeys) {
        let (local_slot, term) = (&mut self.local_slots[slot_index], keys.last.term.next());
        // `TimeoutNow` may overtake the records. The first change of a term writes no entry.
        let unchanged = [keys.last, Version { term, ..keys.last.next() }];
        let group = local_slot.group.as_ref();
        if group.is_some_and(|it| it.era() == keys.era && unchanged.contains(&it.last())) {
            local_slot.table.watches_mut().get_or_insert_default().import(term, &keys.records);
        }
    }
}
