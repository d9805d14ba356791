//! Replay in several passes.

use piccolo_store::Tables;

use super::*;

#[test]
fn several_passes_recover_every_durable_change() {
    for seed in 0..8 {
        let disk = Disk::default();
        let mut before = Instance::start(&disk, SyncPolicy::EverySecond, seed).unwrap();
        before.run(&disk, TURNS);
        disk.cut_power();
        let after = Instance::start_within(0, &disk, SyncPolicy::EverySecond, 99).unwrap();
        assert!(after.recovered_from(&before), "seed {seed}");
    }
}

#[test]
fn data_that_was_deleted_later_stays_within_the_limit() {
    const BYTES_MAX: usize = 150_000;
    let slots = || Slot::all().take(100);
    let batch = |slot, record: Record<'_>| {
        let (mut items, mut records) = (Vec::new(), Vec::new());
        record.write(&mut records);
        WalItem::CheckpointBegin { replaces_state: false }.write(slot, &mut items);
        WalItem::CheckpointEnd(SlotPosition::default()).write(slot, &mut items);
        WalItem::Change { version: Version::ZERO, records: &records }.write(slot, &mut items);
        ReplayBatch { items: items.into(), of_rewrite: false }
    };
    let put = |slot| batch(slot, Record::Put(Entry::new(b"k", &[0; 10_000], Version::ZERO)));
    let deletes = slots().take(97).map(|slot| batch(slot, Record::Delete(b"k")));
    let wal: Vec<_> = slots().map(put).chain(deletes).collect();
    let mut replay = Replay::new(KeyHasher::new(CLUSTER), |_| true);
    let is_complete = (0..10).any(|_| {
        for batch in &wal {
            replay.apply_batch(batch).unwrap();
            replay.defer_slots(replay.bytes().saturating_sub(BYTES_MAX), 0);
            assert!(replay.bytes() <= BYTES_MAX);
        }
        !replay.end_pass()
    });
    assert!(is_complete);
    let counted_bytes = replay.bytes();
    let tables: Vec<_> = slots().map(|slot| replay.take(slot).table.unwrap()).collect();
    assert_eq!(tables.iter().map(Tables::bytes).sum::<usize>(), counted_bytes);
    assert_eq!(tables.iter().map(Tables::len).sum::<usize>(), 3);
}
