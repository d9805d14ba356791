//! A follower writes a slot that is larger than its WAL buffer, to a disk of a given speed.

mod diffs;
mod learners;
mod votes;

use std::collections::VecDeque;
use std::time::Duration;

use piccolo_gossip::Roster;
use piccolo_ring::group::ANY_RING;
use piccolo_schema::database::Database;
use piccolo_schema::ids::{ClusterId, Era, NodeId, Slot, Term, Version};
use piccolo_schema::key_slot::slot_of;
use piccolo_schema::slot_message::{
    Body, Change, ChangeKind, Changes, Config, DiskInfo, SlotMessage,
};
use piccolo_schema::time::Now;
use piccolo_store::records::{Patch, Record, Rename};
use piccolo_store::{Entry, KeyHasher};
use piccolo_wal::message::DiskFault;
use piccolo_wal::replay::{Replay, ReplayedSlot};
use piccolo_wal::simulated::Disk;
use piccolo_wal::{Block, Directory, SyncPolicy, WalLoader, Writer};

use crate::shard::testing::{add_wal, connect, send_line, single_shard};
use crate::shard::{Control, Shard};

const CLUSTER: ClusterId = ClusterId(7);
const HASHER: KeyHasher = KeyHasher::new(CLUSTER);
const ME: NodeId = NodeId(1);
const LEADER: NodeId = NodeId(2);
const TERM: Term = Term(1);

const UNSYNCED_BYTES_MAX: usize = 1 << 20;
const KEYS: usize = 400;
const VALUE_BYTES: usize = 10_000;
/// The total size of all values: about four times the bound of the WAL buffer.
const SLOT_BYTES: u64 = (KEYS * VALUE_BYTES) as u64;
const TICK: Duration = Duration::from_millis(50);
/// Bytes per tick of a disk that writes the slot in less than a second.
const FAST: u64 = 256 << 10;

fn slot() -> Slot {
    slot_of(b"k")
}

struct Follower {
    shard: Shard,
    /// The slot that receives the messages.
    slot: Slot,
    disk: Disk,
    writer: Writer<Disk>,
    /// Blocks queued for the writer, which takes `bytes_per_tick` of them.
    queue: VecDeque<Block>,
    bytes_per_tick: u64,
    /// How many bytes the writer may have taken by now.
    allowed_bytes: u64,
    /// The data size that the writer assumes. The WAL is rewritten at three times that size.
    data_bytes: Option<u64>,
    last: Version,
    now: Now,
}

impl Follower {
    /// A follower whose slot has one key, and is fully durable.
    fn new(sync: SyncPolicy) -> Self {
        let (now, disk) = (Now::default(), Disk::default());
        let mut shard = single_shard(ME, now);
        add_wal(&mut shard, sync, CLUSTER, UNSYNCED_BYTES_MAX);
        shard.control(Control::Enter { cluster: CLUSTER, create: false });
        let mut opening = WalLoader::new(disk.clone(), "a").unwrap();
        opening.segment_bytes = UNSYNCED_BYTES_MAX as u64;
        let mut writer = opening.into_writer(ME, SyncPolicy::Always, 1).unwrap();
        writer.push_roster(1, Roster { cluster: CLUSTER, ..Roster::default() });
        let mut follower = Self {
            shard,
            slot: slot(),
            disk,
            writer,
            queue: VecDeque::new(),
            bytes_per_tick: FAST,
            allowed_bytes: 0,
            data_bytes: None,
            last: Version { term: TERM, seq: 1 },
            now,
        };
        follower.install(1);
        follower.settle();
        follower
    }

    fn deliver(&mut self, body: Body) {
        let message = &mut SlotMessage { slot: self.slot, era: Era::FIRST, term: TERM, body };
        self.shard.slots.receive_message(&mut self.shard.env, LEADER, message, DiskInfo::None);
    }

    /// Returns records that set `keys` keys, spread over the slot, at the next version.
    fn records(&mut self, keys: usize, value_bytes: usize) -> Vec<u8> {
        self.last = self.last.next();
        let (mut records, value) = (Vec::new(), vec![self.last.seq as u8; value_bytes]);
        for number in 0..keys {
            let key = format!("{{k}}{}", (number + 7 * self.last.seq as usize) % KEYS);
            Record::Put(Entry::new(key.as_bytes(), &value, self.last)).write(&mut records);
        }
        records
    }

    fn install(&mut self, keys: usize) {
        let records = self.records(keys, VALUE_BYTES);
        self.install_records(records);
    }

    fn install_records(&mut self, records: Vec<u8>) {
        let config = Config { version: 1, voters: vec![LEADER, ME], learners: Vec::new() };
        self.install_with_config(records, config);
    }

    fn install_with_config(&mut self, records: Vec<u8>, config: Config) {
        let (last, snapshot, records) = (self.last, self.last.seq, records.into());
        self.deliver(Body::Open { snapshot, ring: ANY_RING });
        self.deliver(Body::Piece { snapshot, records });
        self.deliver(Body::Close { snapshot, last, committed: last, config });
    }

    fn change(&mut self, keys: usize, value_bytes: usize) {
        let prev = self.last;
        let kind = ChangeKind::Data(self.records(keys, value_bytes).into());
        let changes = Changes::from_iter([Change { version: self.last, kind }]);
        self.deliver(Body::Append { prev, committed: prev, changes });
    }

    fn apply(&mut self, record: &Record<'_>) {
        let mut records = Vec::new();
        record.write(&mut records);
        self.apply_records(records);
    }

    fn apply_records(&mut self, records: Vec<u8>) {
        let prev = self.last;
        self.last = prev.next();
        let kind = ChangeKind::Data(records.into());
        let changes = Changes::from_iter([Change { version: self.last, kind }]);
        self.deliver(Body::Append { prev, committed: prev, changes });
    }

    /// Renames the key with this number, then patches it, which needs the value under the new name.
    fn rename(&mut self, number: usize) {
        let [key, target] = ["", "new"].map(|name| format!("{{k}}{name}{number}").into_bytes());
        let (key, target, version) = (&key, &target, self.last.next());
        let (database, expires) = (Database::FIRST, None);
        self.apply(&Record::Rename(Rename { key, database, target, expires, version }));
        let version = self.last.next();
        self.apply(&Record::Patch(Patch { key: target, offset: 1, bytes: b"!", expires, version }));
    }

    fn is_checkpointing(&self) -> bool {
        self.shard.slots.feed.disk.as_ref().unwrap().wal.checkpoint_cursor(slot()).is_some()
    }

    /// Runs the WAL work of a few turns, and the disk's work of one tick.
    fn tick(&mut self) {
        self.now.moment = self.now.moment + TICK;
        self.shard.set_now(self.now);
        let Shard { slots, env, .. } = &mut self.shard;
        for _ in 0..4 {
            slots.feed.disk.as_mut().unwrap().begin_turn(self.now, &env.context.shared, 0);
            slots.write_wal(&env.context);
        }
        self.queue.extend(std::iter::from_fn(|| self.shard.take_block(false)));
        let taken =
            |writer: &Writer<Disk>| writer.stats.checkpoint_bytes + writer.stats.change_bytes;
        self.allowed_bytes = self.allowed_bytes.min(taken(&self.writer)) + self.bytes_per_tick;
        while taken(&self.writer) < self.allowed_bytes
            && let Some(block) = self.queue.pop_front()
        {
            self.writer.push(block);
        }
        self.writer.work(self.now, self.data_bytes).unwrap();
        self.shard.on_disk_status(self.writer.status(0));
    }

    /// Runs `ticks` ticks, each with a change of three keys.
    fn run(&mut self, ticks: usize) {
        for _ in 0..ticks {
            self.change(3, VALUE_BYTES);
            self.tick();
        }
    }

    /// Ticks without changes until everything is durable.
    fn settle(&mut self) {
        for _ in 0..2000 {
            self.tick();
            let wal = &self.shard.slots.feed.disk.as_ref().unwrap().wal;
            let is_idle = !wal.has_items() && !self.writer.is_rewriting();
            if is_idle && !wal.has_unlogged_slots() && wal.unsynced_bytes() == 0 {
                return;
            }
        }
        panic!("the WAL does not catch up");
    }

    /// How many checkpoints of the slot have been written, rounded.
    fn checkpoints(&self) -> u64 {
        (self.writer.stats.checkpoint_bytes + SLOT_BYTES / 2) / SLOT_BYTES
    }

    fn is_reported_slow(&self) -> bool {
        let gauges = &self.shard.env.context.own_shared_counters().wal;
        self.shard.slots.feed.disk.as_ref().unwrap().publish(gauges);
        gauges.fault_code.get() == DiskFault::Stalled.metric_value()
    }

    fn in_memory(&self) -> u64 {
        self.shard.probe().contents(slot())
    }

    /// The digest of the slot that a restart would replay now.
    fn on_disk(&self) -> u64 {
        self.replayed().table.expect("a complete checkpoint").digest(&HASHER)
    }

    fn replayed(&self) -> ReplayedSlot {
        let mut opening = WalLoader::new(self.disk.fork(), "a").unwrap();
        let mut replay = Replay::new(HASHER, |own| own == slot());
        while let Some(items) = opening.next_batch().unwrap() {
            replay.apply_batch(&items).unwrap();
        }
        replay.take(slot())
    }

    fn lead(&mut self) {
        let slot_index = self.shard.slots.slot_index(slot());
        self.shard.slots.recover_in_new_era(&mut self.shard.env, slot_index, (Era::FIRST, TERM));
    }
}

#[test]
fn a_large_snapshot_is_logged_once_within_the_bound_while_changes_follow() {
    for sync in [SyncPolicy::EverySecond, SyncPolicy::Always] {
        let mut follower = Follower::new(sync);
        follower.install(KEYS);
        for _ in 0..100 {
            follower.run(1);
            assert!(!follower.is_reported_slow());
            assert!(!follower.shard.slots.feed.disk.as_ref().unwrap().wal.is_over_unsynced_limit());
        }
        follower.settle();
        assert_eq!((follower.checkpoints(), follower.on_disk()), (1, follower.in_memory()));
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_crash_during_the_checkpoint_restores_a_state_that_the_slot_has_had() {
    let mut follower = Follower::new(SyncPolicy::EverySecond);
    let mut states = vec![follower.in_memory()];
    follower.install(KEYS);
    let mut found = Vec::new();
    for _ in 0..16 {
        for _ in 0..2 {
            follower.run(1);
            states.push(follower.in_memory());
        }
        let read = follower.on_disk();
        found.push(states.iter().position(|state| *state == read).expect("a state of the slot"));
    }
    assert!(found.is_sorted() && found[0] == 0 && found[15] > 0, "{found:?}");
}

#[test]
fn a_second_snapshot_during_the_checkpoint_leaves_nothing_of_the_first() {
    let mut follower = Follower::new(SyncPolicy::EverySecond);
    follower.install(KEYS);
    follower.run(4);
    follower.install(KEYS / 2);
    follower.run(4);
    follower.settle();
    assert_eq!(follower.on_disk(), follower.in_memory());
}

#[test]
fn a_node_that_stops_writes_the_rest_of_the_checkpoint() {
    let mut follower = Follower::new(SyncPolicy::EverySecond);
    follower.install(KEYS);
    follower.run(4);
    follower.queue.extend(std::iter::from_fn(|| follower.shard.take_block(true)));
    follower.queue.drain(..).for_each(|block| follower.writer.push(block));
    follower.writer.work(follower.now, None).unwrap();
    assert_eq!((follower.checkpoints(), follower.on_disk()), (1, follower.in_memory()));
}

#[test]
fn one_change_above_the_bound_causes_no_checkpoint() {
    let mut follower = Follower::new(SyncPolicy::EverySecond);
    follower.install(KEYS);
    follower.settle();
    follower.change(1, 2 * UNSYNCED_BYTES_MAX);
    follower.run(10);
    follower.settle();
    assert_eq!((follower.checkpoints(), follower.on_disk()), (1, follower.in_memory()));
}

/// The rewrite deletes the segments with the first chunks of a checkpoint that began before it.
#[test]
fn a_rewrite_that_begins_before_or_during_the_checkpoint_keeps_the_slot() {
    for ticks_before in [0, 8] {
        let mut follower = Follower::new(SyncPolicy::EverySecond);
        for _ in 0..4 {
            follower.change(1, UNSYNCED_BYTES_MAX);
            follower.settle();
        }
        follower.data_bytes = (ticks_before == 0).then_some(0);
        while ticks_before == 0 && !follower.writer.is_rewriting() {
            follower.tick();
        }
        follower.install(KEYS);
        follower.run(ticks_before);
        follower.data_bytes = Some(0);
        while !follower.writer.is_rewriting() {
            follower.run(1);
        }
        assert!(follower.shard.slots.feed.disk.as_ref().unwrap().wal.is_unlogged(slot()));
        follower.data_bytes = None;
        follower.run(20);
        follower.settle();
        assert_eq!(follower.on_disk(), follower.in_memory(), "{ticks_before}");
        assert_eq!(follower.checkpoints(), if ticks_before == 0 { 1 } else { 2 });
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_disk_slower_than_the_changes_pauses_between_checkpoints_and_catches_up_later() {
    let mut follower = Follower::new(SyncPolicy::EverySecond);
    follower.install(KEYS);
    follower.settle();
    follower.bytes_per_tick = FAST / 2;
    let mut idle_ticks = 0;
    for _ in 0..600 {
        follower.change(30, VALUE_BYTES);
        follower.tick();
        let unsynced = follower.shard.slots.feed.disk.as_ref().unwrap().wal.unsynced_bytes();
        assert!(unsynced < 3 * UNSYNCED_BYTES_MAX, "{unsynced}");
        idle_ticks += usize::from(unsynced == 0);
    }
    assert!(follower.is_reported_slow() && idle_ticks > 150, "{idle_ticks}");
    follower.settle();
    assert!(!follower.is_reported_slow());
    assert_eq!(follower.on_disk(), follower.in_memory());
}

#[test]
fn the_writes_of_an_only_voter_wait_for_the_checkpoint_of_its_snapshot() {
    let mut follower = Follower::new(SyncPolicy::EverySecond);
    follower.bytes_per_tick = FAST / 5;
    follower.install(KEYS);
    follower.run(2);
    follower.lead();
    let client = connect(&mut follower.shard);
    assert_eq!(send_line(&mut follower.shard, client, "SET {k}early 1"), "");
    (0..40).for_each(|_| follower.tick());
    assert!(follower.is_reported_slow());
    let mut output = send_line(&mut follower.shard, client, "SET {k}late 1");
    assert_eq!(output, "");
    follower.bytes_per_tick = FAST;
    follower.settle();
    for _ in 0..20 {
        output += &send_line(&mut follower.shard, client, "");
        follower.tick();
    }
    assert_eq!(output, "+OK\r\n+OK\r\n");
    follower.settle();
    assert_eq!((follower.checkpoints(), follower.on_disk()), (1, follower.in_memory()));
}

#[test]
fn a_rename_logs_no_value() {
    let mut follower = Follower::new(SyncPolicy::EverySecond);
    follower.install(KEYS);
    follower.settle();
    let logged = follower.writer.stats.change_bytes;
    follower.rename(5);
    follower.settle();
    assert!(follower.writer.stats.change_bytes - logged < 200);
    assert_eq!((follower.checkpoints(), follower.on_disk()), (1, follower.in_memory()));
}

#[test]
fn renames_across_the_cursor_of_a_checkpoint_neither_restart_it_nor_lose_a_value() {
    for is_rewrite in [false, true] {
        let mut follower = Follower::new(SyncPolicy::EverySecond);
        follower.install(KEYS);
        if is_rewrite {
            follower.settle();
            follower.data_bytes = Some(0);
        }
        while !follower.is_checkpointing() {
            follower.tick();
        }
        follower.data_bytes = None;
        let mut renames = 0;
        while follower.is_checkpointing() {
            follower.rename(renames);
            follower.rename(renames + 1);
            renames += 2;
            follower.tick();
        }
        follower.settle();
        assert!(renames > 20, "{renames}");
        let has_old_segments = follower.disk.open("0000000000000001.segment").is_ok();
        assert_eq!(
            (has_old_segments, follower.checkpoints()),
            (!is_rewrite, 1 + u64::from(is_rewrite))
        );
        assert_eq!(follower.on_disk(), follower.in_memory());
    }
}
