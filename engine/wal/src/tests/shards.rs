//! The WAL of a node with many shards.

use piccolo_gossip::Roster;
use piccolo_schema::time::{Moment, Now};

use super::*;
use crate::bytes::FieldReader;
use crate::replay::Splitter;
use crate::wal_buffer::WalBuffer;
use crate::{UnsyncedPool, Writer};

const NODE_BYTES_MAX: usize = 4 << 20;
const CHANGE_BYTES: usize = 1000;

/// Its clock stands still, so only the size of the blocks starts an fsync.
struct Node {
    disk: Disk,
    writer: Writer<Disk>,
    wals: Vec<WalBuffer>,
}

impl Node {
    fn new(shards: u16) -> Self {
        let (disk, pool, policy) = (Disk::default(), UnsyncedPool::default(), SyncPolicy::Never);
        let mut loader = WalLoader::new(disk.clone(), "a").unwrap();
        loader.segment_bytes = NODE_BYTES_MAX as u64;
        let mut writer = loader.into_writer(NodeId(1), policy, shards).unwrap();
        writer.push_roster(1, Roster { cluster: CLUSTER, ..Roster::default() });
        let wals = (0..shards).map(|shard| {
            let share = NODE_BYTES_MAX / usize::from(shards);
            let mut wal = WalBuffer::new(shard, policy, KeyHasher::new(CLUSTER), share);
            wal.join_pool(pool.clone(), shards);
            wal
        });
        let mut node = Self { disk, writer, wals: wals.collect() };
        node.write(0);
        node.work();
        node
    }

    /// Returns false if the write has to wait.
    fn write(&mut self, shard: usize) -> bool {
        let wal = &mut self.wals[shard];
        if wal.begin_turn(Now::default()) {
            return false;
        }
        wal.log_change(Slot::of_hash(shard as u16), Version::ZERO, &[0; CHANGE_BYTES]);
        wal.seal_if_not_empty();
        self.writer.push(wal.take_block().unwrap());
        true
    }

    /// Runs the writer until no fsync runs. Returns the shards that got a status.
    fn work(&mut self) -> Vec<usize> {
        let now = Now { moment: Moment(1), ..Now::default() };
        self.writer.work(now, None).unwrap();
        while self.writer.is_syncing() {
            self.writer.work(now, None).unwrap();
        }
        let statuses: Vec<_> = std::iter::from_fn(|| self.writer.next_changed_status()).collect();
        for (shard, status) in &statuses {
            self.wals[*shard].on_disk_status(*status);
        }
        statuses.into_iter().map(|(shard, _)| shard).collect()
    }
}

#[test]
fn fsyncs_do_not_grow_with_the_shard_count() {
    for (shards, busy_shards) in [(1, 1), (64, 64), (64, 1)] {
        let mut node = Node::new(shards);
        let fsyncs = (0..2000).filter(|at| {
            assert!(node.write(at % busy_shards));
            !node.work().is_empty()
        });
        assert_eq!(fsyncs.count(), 8, "{busy_shards} of {shards} shards");
    }
}

#[test]
fn one_shard_may_use_half_of_the_limit_and_all_shards_no_more_than_the_limit() {
    let mut node = Node::new(64);
    for busy in [5, 9] {
        while node.write(busy) {}
        assert!(node.wals[busy].unsynced_bytes() > NODE_BYTES_MAX / 2);
        for shard in (0..64).filter(|shard| *shard != busy) {
            while node.write(shard) {}
            assert!(node.wals[shard].unsynced_bytes() > NODE_BYTES_MAX / 128);
        }
        let bytes: usize = node.wals.iter().map(WalBuffer::unsynced_bytes).sum();
        assert!(bytes < NODE_BYTES_MAX + 64 * CHANGE_BYTES * 11 / 10, "{bytes}");
        node.work();
    }
}

#[test]
fn a_shard_at_its_limit_gets_an_fsync_although_a_sibling_has_not_returned_its_bytes() {
    let mut node = Node::new(64);
    while node.write(1) {}
    while node.writer.next_changed_status().is_none() {
        node.writer.work(Now::default(), None).unwrap();
    }
    while node.write(2) {}
    assert_eq!(node.work(), [2]);
    assert!(node.write(2));
}

#[test]
fn checkpoints_pause_only_once_an_fsync_is_due() {
    let mut node = Node::new(64);
    while node.wals[3].has_spare_capacity() {
        assert!(node.write(3));
    }
    assert_eq!(node.work(), [3]);
}

#[test]
fn small_blocks_of_many_shards_take_one_write() {
    let mut node = Node::new(16);
    let calls = node.disk.0.borrow().mutating_call_count;
    assert!((0..16).all(|shard| node.write(shard)));
    node.work();
    assert_eq!(node.disk.0.borrow().mutating_call_count, calls + 1);
    let batch = WalLoader::new(node.disk, "a").unwrap().next_batch().unwrap().unwrap();
    assert_eq!(items(&batch).count(), 17);
}

#[test]
fn idle_shards_learn_of_a_fault() {
    let mut node = Node::new(4);
    node.disk.leave_free(Some(0));
    node.write(0);
    assert!(node.writer.work(Now::default(), None).is_err());
    node.work();
    assert!(node.wals.iter().all(|wal| wal.fault() == Some(DiskFault::Exhausted)));
}

fn items(batch: &ReplayBatch) -> impl Iterator<Item = (Slot, WalItem<'_>, bool)> {
    let mut rest = FieldReader(&batch.items);
    std::iter::from_fn(move || WalItem::read(&mut rest))
        .map(|(slot, item)| (slot, item, batch.of_rewrite))
}

#[test]
fn each_shard_replays_exactly_its_own_items_whatever_the_earlier_shard_count() {
    let disk = Disk::default();
    let mut instance = Instance::start(&disk, SyncPolicy::Always, 7).unwrap();
    while !instance.writer.is_rewriting() {
        instance.run(&disk, 1);
    }
    instance.turn(5);
    let mut loader = WalLoader::new(disk, "a").unwrap();
    let all: Vec<_> = std::iter::from_fn(|| loader.next_batch().unwrap()).collect();
    assert!(!all[0].of_rewrite && all.last().unwrap().of_rewrite);
    for shards in [1, 2, 3, 191] {
        loader.rewind().unwrap();
        let mut splitter = Splitter::new(shards, |slot| slot.number() % shards);
        let mut batches = vec![Vec::new(); shards.into()];
        while let Some((shard, batch)) = loader.next_shard_batch(&mut splitter).unwrap() {
            batches[shard].push(batch);
        }
        for (shard, batches) in (0..).zip(&batches) {
            let own = all.iter().flat_map(items).filter(|it| it.0.number() % shards == shard);
            assert!(own.eq(batches.iter().flat_map(items)), "shard {shard} of {shards}");
        }
    }
}

#[test]
fn a_malformed_item_fails_the_replay_of_several_shards() {
    let mut block = Vec::new();
    WalItem::Config(b"cut short").write(Slot::of_hash(1), &mut block);
    let mut splitter = Splitter::new(2, |slot| slot.number() % 2);
    splitter.push_block(&block[..block.len() - 1], false);
    let (shard, batch) = splitter.batches.pop_front().unwrap();
    let mut replay = Replay::new(KeyHasher::new(CLUSTER), |slot| slot.index() % 2 == shard);
    assert!(replay.apply_batch(&batch).is_err());
}
