//! Test harness for one instance of a node: a WAL, two shards with a few slots, random changes, and
//! the history of each slot's states.

use std::time::Duration;

use piccolo_gossip::Roster;
use piccolo_schema::database::Database;
use piccolo_schema::ids::{ClusterId, Era, NodeId, Slot, Term, Version};
use piccolo_schema::lender::Lender;
use piccolo_schema::time::Now;
use piccolo_store::apply::apply_one;
use piccolo_store::collection::{Editor, Kind, OwnedCollection};
use piccolo_store::records::{Alter, Patch, Record, Rename};
use piccolo_store::{Entry, KeyHasher, Tables};

use crate::bytes::checksum;
use crate::position::{SlotPosition, SlotSource, SlotState};
use crate::replay::{Replay, Splitter};
use crate::simulated::{Disk, Rng};
use crate::wal_buffer::WalBuffer;
use crate::{DiskError, SyncPolicy, WalLoader, Writer};

pub(super) const CLUSTER: ClusterId = ClusterId(1);
const HASHER: KeyHasher = KeyHasher::new(CLUSTER);
const SHARDS: usize = 2;
const SLOTS: usize = 4;
const SEGMENT_BYTES: usize = 192 << 10;
/// The keys that hold lists, where an operation that is applied twice is detectable.
const LISTS: [[u8; 1]; 2] = [[11], [15]];

pub(super) struct Instance {
    pub(super) writer: Writer<Disk>,
    pub(super) wals: [WalBuffer; SHARDS],
    pub(super) now: Now,
    /// The maximum value size. With long values a checkpoint takes several turns.
    pub(super) value_bytes: usize,
    slots: Vec<SlotHistory>,
    rng: Rng,
}

/// A slot, and each of its states since the last one that was reported durable.
struct SlotHistory {
    table: Tables,
    last: Version,
    /// For each state: its block sequence number and a digest.
    states: Vec<(u64, u64)>,
}

impl SlotHistory {
    fn state(&self, index: usize) -> SlotState<'_> {
        SlotState {
            slot: Slot::of_hash(index as u16),
            position: SlotPosition { era: Era::FIRST, last: self.last },
            table: &self.table,
        }
    }

    fn record_state(&mut self, block_seq: u64) {
        let mut digest = 0;
        for (database, table) in self.table.iter() {
            table.walk(&HASHER, 0, |hash, entry| {
                let salt = hash.rotate_left(database.number().into());
                let list = table.collection(hash, entry.key).ok().flatten();
                let strings = list.iter().flat_map(|list| list.iter().map(|element| element.name));
                let strings = strings.chain(list.is_none().then_some(entry.value));
                digest ^= strings
                    .fold(salt ^ entry.version.packed(), |sum, one| checksum(&one[..8], sum));
                true
            });
        }
        self.states.push((block_seq, digest));
    }
}

/// Operations that add two strings at the head of any list.
fn pushes(string: &[u8]) -> Vec<u8> {
    let (mut list, mut operations) = (OwnedCollection::new(Kind::List), Vec::new());
    let mut editor = Editor::new(&mut list, &HASHER, Some(&mut operations));
    editor.insert(0, b"passing");
    editor.insert(0, string);
    editor.insert(2, &string[..8]);
    editor.cut(1..2);
    operations
}

/// A shard's number, and the slots of all shards.
struct ShardSlots<'a>(usize, &'a [SlotHistory]);

impl SlotSource for ShardSlots<'_> {
    fn slot_at(&self, salt: usize) -> Option<Slot> {
        Slot::all().take(SLOTS).nth(salt * SHARDS + self.0)
    }

    fn state(&self, slot: Slot) -> Option<SlotState<'_>> {
        Some(self.1[slot.index()].state(slot.index()))
    }
}

impl Instance {
    pub(super) fn start(disk: &Disk, policy: SyncPolicy, seed: u64) -> Result<Self, DiskError> {
        Self::start_within(usize::MAX, disk, policy, seed)
    }

    /// As [`Self::start`], with a limit on the memory of replay.
    pub(super) fn start_within(
        bytes_max: usize,
        disk: &Disk,
        policy: SyncPolicy,
        seed: u64,
    ) -> Result<Self, DiskError> {
        let mut loader = WalLoader::new(disk.clone(), "a")?;
        let mut replay = Replay::new(HASHER, |slot| slot.index() < SLOTS);
        loop {
            let mut splitter = Splitter::new(3, |slot| slot.number() % 3);
            while let Some((_, batch)) = loader.next_shard_batch(&mut splitter)? {
                replay.apply_batch(&batch).map_err(|_| DiskError::Senseless)?;
                replay.defer_slots(replay.bytes().saturating_sub(bytes_max), 0);
            }
            if !replay.end_pass() {
                break;
            }
            loader.rewind()?;
        }
        loader.segment_bytes = SEGMENT_BYTES as u64;
        let mut writer = loader.into_writer(NodeId(seed.into()), policy, SHARDS as u16)?;
        writer.push_roster(1, Roster { cluster: CLUSTER, ..Roster::default() });
        let mut wals = [0, 1].map(|shard| WalBuffer::new(shard, policy, HASHER, SEGMENT_BYTES));
        let slots = (0..SLOTS).map(|index| {
            let read = replay.take(Slot::of_hash(index as u16));
            let (is_new, last) = (
                read.table.is_none(),
                Version { term: Term(read.position.last.term.0 + 1), seq: 0 },
            );
            let mut history =
                SlotHistory { table: read.table.unwrap_or_default(), last, states: Vec::new() };
            wals[index % SHARDS].rewritten_slots.set(history.state(index).slot, read.is_rewritten);
            if is_new {
                wals[index % SHARDS].write_checkpoint(&history.state(index));
            }
            history.record_state(0);
            history
        });
        let slots = slots.collect();
        Ok(Self { writer, wals, now: Now::default(), value_bytes: 40_000, slots, rng: Rng(seed) })
    }

    /// Changes one slot, unless its shard would not accept a write.
    pub(super) fn change(&mut self) {
        let index = self.rng.below(SLOTS + 4).saturating_sub(4);
        let (history, wal) = (&mut self.slots[index], &mut self.wals[index % SHARDS]);
        if wal.begin_turn(self.now) || wal.fault().is_some() {
            return;
        }
        history.last = history.last.next();
        let (version, key) =
            (history.last, &[self.rng.below(if index == 0 { 16 } else { 2 }) as u8]);
        let value = &vec![version.seq as u8; 8 + self.rng.below(self.value_bytes)];
        // Each key stays in one database, so that there are no more entries than keys.
        let database = Database::of_node([0, 5, 0, 32][usize::from(key[0] % 4)]).unwrap();
        let table = history.table.select(database);
        let operations;
        let target = &[key[0] ^ 4];
        let exists = table.get(HASHER.hash(key), key).is_some();
        let record = match self.rng.below(100) {
            0 => Record::Clear,
            1..10 => Record::Delete(key),
            80.. if exists && index == 0 => {
                Record::Rename(Rename { key, database, target, expires: None, version })
            }
            _ if LISTS.contains(key) => {
                operations = pushes(value);
                let (kind, operations) = (Kind::List.into(), &operations);
                Record::Alter(Alter { key, kind, operations, expires: None, version })
            }
            10..30 if exists => Record::Patch(Patch {
                key,
                offset: self.rng.below(8),
                bytes: &value[..1],
                expires: None,
                version,
            }),
            _ => Record::Put(Entry::new(key, value, version)),
        };
        apply_one(&mut history.table, HASHER, database, &record, &Lender::default()).unwrap();
        let mut records = Vec::new();
        record.write_in(database, &mut records);
        let slot = history.state(index).slot;
        match self.rng.below(40) {
            0 => drop(wal.write_checkpoint(&history.state(index))),
            1 => wal.suspend_logging(slot, history.table.bytes()),
            2 if history.table.bytes() > SEGMENT_BYTES / 2 => {
                wal.expect_snapshot(slot, history.table.bytes());
                wal.restart_checkpoint(slot);
            }
            3 if wal.queue_learner_snapshot(slot, history.table.bytes()) => {}
            _ if matches!(record, Record::Rename(_)) => {
                wal.log_change_with_rename(&history.state(index), &records);
            }
            _ => wal.log_change(slot, version, &records),
        }
        history.record_state(if wal.is_unlogged(slot) {
            u64::MAX
        } else {
            wal.last_nonempty_block_seq()
        });
    }

    /// Advances the clock, and runs one turn of the shards and the writer.
    pub(super) fn turn(&mut self, millis: u64) {
        self.now.moment = self.now.moment + Duration::from_millis(millis);
        for (shard, wal) in self.wals.iter_mut().enumerate() {
            wal.end_turn(self.now, &ShardSlots(shard, &self.slots));
            std::iter::from_fn(|| wal.take_block()).for_each(|block| self.writer.push(block));
        }
        let data: usize = self.slots.iter().map(|history| history.table.bytes()).sum();
        // Tests that inject a failure check its consequences instead.
        drop(self.writer.work(self.now, Some(data as u64)));
        for (index, history) in self.slots.iter_mut().enumerate() {
            let wal = &mut self.wals[index % SHARDS];
            if !wal.is_unlogged(history.state(index).slot) {
                history.states.iter_mut().for_each(|(block_seq, _)| {
                    *block_seq = wal.last_nonempty_block_seq().min(*block_seq);
                });
            }
            let synced = wal.on_disk_status(self.writer.status(index % SHARDS));
            let durable_count =
                history.states.partition_point(|(block_seq, _)| *block_seq <= synced);
            history.states.drain(..durable_count - 1);
        }
    }

    /// Runs `turns` turns with changes, or fewer if the process dies.
    pub(super) fn run(&mut self, disk: &Disk, turns: usize) {
        for _ in (0..turns).take_while(|_| !disk.0.borrow().is_dead()) {
            (0..3).for_each(|_| self.change());
            let millis = [1, 5, 300][self.rng.below(3)];
            self.turn(millis);
        }
    }

    /// Runs turns without changes. Returns whether everything is then reported durable.
    pub(super) fn settle(&mut self) -> bool {
        (0..40).for_each(|_| self.turn(300));
        self.slots.iter().all(|history| history.states.len() == 1)
    }

    /// Whether each slot recovered to a state that it had in `before`, with all durable changes.
    pub(super) fn recovered_from(&self, before: &Self) -> bool {
        let mut slots = self.slots.iter().zip(&before.slots);
        slots.all(|(now, history)| {
            history.states.iter().any(|(_, digest)| *digest == now.states[0].1)
        })
    }
}
