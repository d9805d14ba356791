mod formats;
mod instance;
mod passes;
mod preallocation;
mod shards;
mod unreadable;

use std::time::Duration;

use piccolo_gossip::{RosterEntry, RosterStatus};
use piccolo_schema::database::Database;
use piccolo_schema::ids::{ClusterId, NodeId, Slot, Version};
use piccolo_store::records::{Patch, Record, Rename};
use piccolo_store::{Entry, KeyHasher};
use proptest::prelude::*;

use super::backup::Backup;
use super::item::WalItem;
use super::message::{DiskFault, ReplayBatch};
use super::node_file::{NodeFile, frame_with_checksum};
use super::position::SlotPosition;
use super::replay::Replay;
use super::segment::{BLOCK_HEADER_BYTES, segment_name};
use super::simulated::{Disk, Rng};
use super::{Directory, DiskError, SyncPolicy, WalLoader};
use instance::{CLUSTER, Instance};

const POLICIES: [SyncPolicy; 3] = [SyncPolicy::Always, SyncPolicy::EverySecond, SyncPolicy::Never];
/// Enough turns for several segments and a complete rewrite.
const TURNS: usize = 40;

fn start(disk: &Disk) -> Result<Instance, DiskError> {
    Instance::start(disk, SyncPolicy::EverySecond, 99)
}

/// Runs one scenario once for each of its disk calls, with the fault that `at` injects there.
fn fail_at_each_call(at: impl Fn(&Disk, usize), then: impl Fn(&Disk, Option<Instance>) -> bool) {
    for policy in [SyncPolicy::Always, SyncPolicy::EverySecond] {
        let run_scenario = |call| {
            let disk = Disk::default();
            at(&disk, call);
            let mut instance = Instance::start(&disk, policy, 7).ok();
            if let Some(instance) = &mut instance {
                instance.run(&disk, TURNS);
            }
            (disk, instance)
        };
        let (mut undisturbed, _) = run_scenario(usize::MAX);
        assert!(undisturbed.open(&segment_name(1)).is_err(), "old segments have gone");
        for call in 0..undisturbed.0.borrow().mutating_call_count {
            let (disk, instance) = run_scenario(call);
            disk.0.borrow_mut().rng = Rng(call as u64);
            assert!(then(&disk, instance), "{policy}, call {call}");
        }
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_power_loss_at_any_call_loses_nothing_reported_durable() {
    fail_at_each_call(
        |disk, call| disk.0.borrow_mut().crash_call_index = Some(call),
        |disk, before| {
            disk.cut_power();
            let mut next = start(disk).unwrap();
            let has_recovered = before.is_none_or(|before| next.recovered_from(&before));
            // The new instance finishes any rewrite that was in progress.
            next.run(disk, 1);
            // The first round makes all changes durable, the second also ends the last fsync.
            let is_idle = next.settle() && next.settle();
            has_recovered && is_idle && start(disk).is_ok_and(|last| last.recovered_from(&next))
        },
    );
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_failure_of_any_call_loses_nothing_at_all() {
    fail_at_each_call(
        |disk, call| disk.0.borrow_mut().failing_call_index = Some(call),
        |disk, instance| {
            let Some(mut instance) = instance else { return start(disk).is_ok() };
            let recovers = instance.settle() && instance.writer.fault().is_none();
            disk.cut_power();
            recovers
                && instance.writer.stats.failure_count == 1
                && start(disk).is_ok_and(|next| next.recovered_from(&instance))
        },
    );
}

proptest! {
    /// Each of several consecutive instances is killed or loses power.
    #[test]
    #[ignore = "needs more time than `cargo test` has"]
    fn each_instance_recovers_the_durable_state_of_the_previous_one(
        seed: u64,
        instances in prop::collection::vec((0..3_usize, 0..160_usize, 0..400_usize, 0..2), 1..5),
    ) {
        let disk = Disk::default();
        disk.0.borrow_mut().rng = Rng(seed);
        let mut instance = start(&disk).unwrap();
        for (number, (policy, dies, fails, end)) in (0..).zip(instances) {
            let calls = disk.0.borrow().mutating_call_count;
            disk.0.borrow_mut().crash_call_index = Some(calls + dies);
            disk.0.borrow_mut().failing_call_index = Some(calls + fails);
            instance.run(&disk, TURNS);
            if end == 0 { disk.kill() } else { disk.cut_power() }
            let next = Instance::start(&disk, POLICIES[policy], seed ^ number).unwrap();
            prop_assert!(next.recovered_from(&instance), "life {number}");
            instance = next;
        }
    }

    #[test]
    fn items_of_any_bytes_are_applied_or_refused(
        rest in prop::collection::vec(prop_oneof![Just(0), 1..=7_u8], 0..200),
    ) {
        let mut replay = Replay::new(KeyHasher::new(CLUSTER), |slot| slot.index() == 0);
        let checkpoint_begin = [2, 0, 0, 0, 1];
        let items = [&checkpoint_begin[..], &rest].concat().into();
        let batch = ReplayBatch { items, of_rewrite: false };
        let refused = replay.apply_batch(&batch).is_err();
        prop_assert!(refused || rest.first() != Some(&0), "no item is of kind 0");
    }
}

/// The next instance of a node does not continue the checkpoint, so no chunk follows its renames.
#[test]
fn an_abandoned_checkpoint_is_dropped_before_it_misses_a_renamed_key() {
    let (database, expires, version) = (Database::FIRST, None, Version::ZERO);
    let (slot, mut items) = (Slot::default(), Vec::new());
    WalItem::CheckpointBegin { replaces_state: false }.write(slot, &mut items);
    WalItem::Chunk { cursor: u64::MAX, records: &[] }.write(slot, &mut items);
    for record in [
        Record::Rename(Rename { key: b"a", database, target: b"b", expires, version }),
        Record::Patch(Patch { key: b"b", offset: 0, bytes: b"!", expires, version }),
    ] {
        let mut records = Vec::new();
        record.write(&mut records);
        WalItem::Change { version, records: &records }.write(slot, &mut items);
    }
    let mut replay = Replay::new(KeyHasher::new(CLUSTER), |own| own == slot);
    assert_eq!(replay.apply_batch(&ReplayBatch { items: items.into(), of_rewrite: false }), Ok(()));
}

#[test]
fn the_parts_of_an_abandoned_diff_do_not_join_the_next_diff() {
    let (slot, position, mut items) = (Slot::default(), SlotPosition::default(), Vec::new());
    WalItem::CheckpointBegin { replaces_state: true }.write(slot, &mut items);
    WalItem::CheckpointEnd(position).write(slot, &mut items);
    for (key, is_first) in [(b"a", true), (b"b", true), (b"c", false)] {
        let mut records = Vec::new();
        Record::Put(Entry::new(key, b"", Version::ZERO)).write(&mut records);
        WalItem::DiffPart { is_first, records: &records }.write(slot, &mut items);
    }
    WalItem::DiffEnd(position).write(slot, &mut items);
    let hasher = KeyHasher::new(CLUSTER);
    let mut replay = Replay::new(hasher, |own| own == slot);
    replay.apply_batch(&ReplayBatch { items: items.into(), of_rewrite: false }).unwrap();
    let tables = replay.take(slot).table.unwrap();
    let exists = |key: &[u8; 1]| tables.selected.get(hasher.hash(key), key).is_some();
    assert_eq!([b"a", b"b", b"c"].map(exists), [false, true, true]);
}

#[test]
fn single_puts_keep_their_order_and_database_among_other_changes() {
    let (slot, mut items) = (Slot::default(), Vec::new());
    WalItem::CheckpointBegin { replaces_state: true }.write(slot, &mut items);
    WalItem::CheckpointEnd(SlotPosition::default()).write(slot, &mut items);
    let (first, second) = (Database::FIRST, Database::of_node(1).unwrap());
    let put = |key: &'static [u8]| Record::Put(Entry::new(key, b"", Version::ZERO));
    let changes = [
        (first, vec![put(b"a")]),
        (first, vec![put(b"b"), Record::Delete(b"a")]),
        (second, vec![put(b"c")]),
        (first, vec![put(b"d")]),
    ];
    for ((database, change), number) in changes.iter().cycle().zip(1..=100) {
        let mut records = Vec::new();
        for record in change {
            record.write_in(*database, &mut records);
        }
        let version = Version::unpacked(number);
        WalItem::Change { version, records: &records }.write(slot, &mut items);
    }
    let hasher = KeyHasher::new(CLUSTER);
    let mut replay = Replay::new(hasher, |own| own == slot);
    replay.apply_batch(&ReplayBatch { items: items.into(), of_rewrite: false }).unwrap();
    let (counted_bytes, replayed) = (replay.bytes(), replay.take(slot));
    let tables = replayed.table.unwrap();
    let databases = [b"a", b"b", b"c", b"d"].map(|key| {
        tables.iter().find_map(|(database, it)| it.get(hasher.hash(key), key).map(|_| database))
    });
    assert_eq!(databases, [None, Some(first), Some(second), Some(first)]);
    assert_eq!((counted_bytes, replayed.position.last), (tables.bytes(), Version::unpacked(100)));
}

/// A fully durable WAL from two instances, with short values.
fn short_wal() -> (Disk, Instance) {
    let disk = Disk::default();
    let [_, last] = [1, 2].map(|seed| {
        let mut instance = Instance::start(&disk, SyncPolicy::Always, seed).unwrap();
        instance.value_bytes = 1;
        instance.run(&disk, 2);
        assert!(instance.settle());
        instance
    });
    (disk, last)
}

#[test]
fn no_flipped_bit_is_served() {
    let (mut disk, instance) = short_wal();
    for name in disk.names().unwrap() {
        let bytes = disk.open(&name).unwrap() as usize;
        for at in (0..bytes).step_by(3) {
            let damaged = disk.fork();
            damaged.0.borrow_mut().file_bytes_mut(&name)[at] ^= 1 << (at % 8);
            let is_spare = name.starts_with("node")
                || name == segment_name(2) && at >= bytes - BLOCK_HEADER_BYTES;
            match start(&damaged) {
                Ok(next) => assert!(is_spare && next.recovered_from(&instance), "{name} at {at}"),
                Err(DiskError::Damaged { file, at: reported_at }) => {
                    assert!(!is_spare && file == name && reported_at <= at as u64);
                }
                Err(other) => panic!("{name} at {at}: {other}"),
            }
        }
    }
}

#[test]
fn missing_truncated_foreign_or_newer_files_are_reported_and_left_unchanged() {
    let error_after = |corrupt: &dyn Fn(&mut Disk) -> std::io::Result<()>| {
        let (mut disk, _) = short_wal();
        corrupt(&mut disk).unwrap();
        let calls = disk.0.borrow().mutating_call_count;
        let error = start(&disk).err().unwrap().to_string();
        assert_eq!(disk.0.borrow().mutating_call_count, calls);
        error
    };
    for name in [segment_name(1), segment_name(2)] {
        assert!(error_after(&|disk| disk.remove(&name)).starts_with(&format!("{name} is missing")));
    }
    assert!(
        error_after(&|disk| disk.truncate(&segment_name(1), 72)).contains("damaged at byte 72")
    );
    assert!(
        error_after(&|disk| disk.write("node", 0, &frame_with_checksum(99, b"?")))
            .starts_with("has format 99")
    );
    assert!(
        error_after(&|disk| disk.remove("node").and(disk.remove("node.copy"))).contains("`node`")
    );
    let other = |disk: &mut Disk| {
        let mut node = NodeFile::read(disk).unwrap().unwrap();
        node.roster.cluster = ClusterId(2);
        node.write(disk)
    };
    assert!(error_after(&other).contains("from another cluster"));
}

#[test]
fn a_backup_has_everything_before_the_damage() {
    let (mut disk, first) = short_wal();
    let mut second = start(&disk).unwrap();
    second.run(&disk, 2);
    assert!(second.settle());
    for (instance, is_damaged) in [(second, false), (first, true)] {
        disk.0.borrow_mut().file_bytes_mut(&segment_name(3))[80] ^= u8::from(is_damaged);
        let (mut backup, mut copy) = (Backup::verify(&mut disk).unwrap(), Disk::default());
        assert_eq!(backup.damage.is_some(), is_damaged);
        backup.copy(&mut disk, &mut copy).unwrap();
        copy.cut_power();
        assert!(start(&copy).unwrap().recovered_from(&instance));
    }
}

#[test]
fn an_id_follows_the_last_start_on_the_directory_even_if_the_disk_was_full() {
    let (mut disk, mut backup) = (short_wal().0, Disk::default());
    let start = |disk: &Disk, random| {
        let opening = WalLoader::new(disk.clone(), "node").unwrap();
        let id = opening.next_instance_id(NodeId(u128::wrapping_pow(random, 90)));
        drop(opening.into_writer(id, SyncPolicy::Never, 1).unwrap());
        disk.cut_power();
        id
    };
    let first = start(&disk, 3);
    Backup::verify(&mut disk).unwrap().copy(&mut disk, &mut backup).unwrap();
    disk.leave_free(Some(0));
    let (second, third) = (start(&disk, 5), start(&disk, 7));
    assert!(second.follows(first) && third.follows(second) && !third.follows(first));
    let bytes = disk.open("node").unwrap();
    disk.truncate("node", bytes - 1).unwrap();
    assert!(start(&disk, 13).follows(third), "the other copy has the id");
    assert!(!start(&backup, 11).follows(first), "a backup cannot know of later starts");
}

#[test]
fn only_a_node_without_other_members_starts_on_a_full_copy_on_write_disk() {
    let mut disk = short_wal().0;
    disk.0.borrow_mut().is_copy_on_write = true;
    disk.leave_free(Some(0));
    assert!(start(&disk).is_ok());

    disk.leave_free(None);
    let mut node = NodeFile::read(&mut disk).unwrap().unwrap();
    node.roster.members.push(RosterEntry {
        name: "b".to_owned(),
        id: NodeId(2),
        generation: 1,
        peer: ([127, 0, 0, 1], 7380).into(),
        features: 0,
        fate: RosterStatus::Expected,
    });
    node.write(&mut disk).unwrap();
    disk.leave_free(Some(0));
    let error = start(&disk).err().expect("an unrecorded process could lose its vote's writes");
    assert!(error.is_transient() && error.to_string().contains("free 1 MiB"), "{error}");
    disk.leave_free(None);
    assert!(start(&disk).is_ok());
}

#[test]
fn a_full_disk_accepts_writes_again_once_space_is_freed() {
    let disk = Disk::default();
    let mut instance = start(&disk).unwrap();
    instance.run(&disk, 5);
    let used = disk.0.borrow().used_bytes();
    disk.0.borrow_mut().capacity = Some(used + 1000);
    instance.run(&disk, 200);
    assert!(instance.wals[0].fault().is_some());
    assert!(disk.clone().names().unwrap().len() < 8, "tries leave no files");
    disk.0.borrow_mut().capacity = None;
    assert!(instance.settle() && instance.wals[0].fault().is_none());
    disk.cut_power();
    assert!(start(&disk).unwrap().recovered_from(&instance));
}

#[test]
fn with_a_stalled_disk_writes_wait_after_two_seconds_and_are_refused_after_seven() {
    let disk = Disk::default();
    let mut instance = start(&disk).unwrap();
    disk.0.borrow_mut().is_stuck = true;
    instance.turn(0);
    let mut after = |millis| {
        instance.turn(millis);
        (instance.wals[0].begin_turn(instance.now), instance.wals[0].fault())
    };
    assert_eq!([1999, 1, 4999].map(&mut after), [(false, None), (true, None), (true, None)]);
    assert_eq!(after(1), (false, Some(DiskFault::Stalled)));
    disk.0.borrow_mut().is_stuck = false;
    assert!(instance.settle());
    assert_eq!(
        (instance.wals[0].oldest_unsynced_age(), instance.wals[0].fault()),
        (Duration::ZERO, None)
    );
}

/// A rewrite that started over would need the space that its first checkpoints have taken.
#[test]
fn a_rewrite_resumes_after_a_restart_with_the_remaining_slots() {
    let disk = Disk::default();
    let mut instance = Instance::start(&disk, SyncPolicy::Always, 7).unwrap();
    while !instance.writer.is_rewriting() {
        instance.run(&disk, 1);
    }
    instance.turn(5);
    assert!(instance.writer.is_rewriting());
    let mut next = start(&disk).unwrap();
    assert!(next.writer.is_rewriting() && !next.wals[1].rewritten_slots.is_empty());
    assert!(next.settle() && !next.writer.is_rewriting() && next.writer.stats.rewrite_count == 1);
    assert!(start(&disk).unwrap().recovered_from(&instance));
}

#[test]
fn a_truncated_backup_or_wal_of_a_stopped_node_is_refused() {
    let ((mut stopped, instance), mut copy) = (short_wal(), Disk::default());
    Backup::verify(&mut stopped).unwrap().copy(&mut stopped, &mut copy).unwrap();
    instance.writer.close(instance.now).unwrap();
    for mut disk in [copy, stopped] {
        assert!(start(&disk.fork()).is_ok());
        for bytes in (0..disk.open(&segment_name(2)).unwrap()).rev() {
            disk.truncate(&segment_name(2), bytes).unwrap();
            assert!(matches!(start(&disk), Err(DiskError::Damaged { .. })), "at {bytes}");
        }
    }
}
