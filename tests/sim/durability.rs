//! The invariant that whatever a durable voter takes for durable is in its WAL.
//!
//! Histories rarely show a violation: the other voters must lose the same change at the same time.

use piccolo_schema::ids::{Slot, Term, Version};
use piccolo_store::KeyHasher;
use piccolo_wal::WalLoader;
use piccolo_wal::replay::Replay;
use piccolo_wal::simulated::Disk;

use crate::cluster::Host;

impl Host {
    /// Panics if a power cut now would lose a term or change that a replica takes for durable.
    pub(crate) fn check_durable_states(&self) {
        let (Some(instance), Some(drive)) = (&self.instance, &self.drive) else { return };
        if !instance.wal.as_ref().is_some_and(|wal| wal.writer.stores_votes()) {
            return;
        }
        let mut replay = replay_after_power_cut(&drive.disk);
        for slot in Slot::all() {
            let shard = instance.shards[slot.index() % instance.shards.len()].shard.probe();
            let Some((replica, (term, last))) = shard.slot(slot).zip(shard.durable_state(slot))
            else {
                continue;
            };
            let stored = replay.take(slot);
            let position = stored.table.and(stored.config).map(|_| stored.position);
            let stored_term = stored.era_and_term.max(stored.position.era_and_term());
            let has_term = term == Term(0) || stored_term >= (replica.era, term);
            let has_changes = last == Version::ZERO
                || position.is_some_and(|it| (it.era, it.last) >= (replica.era, last));
            assert!(
                has_term && has_changes,
                "host {} takes {term:?} and {last:?} of slot {slot} for durable, but its WAL has \
                 {stored_term:?} and {position:?}: {replica:?}",
                self.index
            );
        }
    }
}

/// Replays a copy of a disk that has lost its power.
fn replay_after_power_cut(disk: &Disk) -> Replay {
    let copy = disk.fork();
    copy.cut_power();
    let mut loader = WalLoader::new(copy, "node").expect("a directory opens");
    let mut replay = Replay::new(KeyHasher::new(loader.roster().cluster), |_| true);
    while let Some(batch) = loader.next_batch().expect("a log is whole") {
        replay.apply_batch(&batch).expect("a log makes sense");
    }
    replay
}
