use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use piccolo_ring::group::{ANY_RING, Group};
use piccolo_schema::ids::{Era, NodeId, Slot, Term, Version};
use piccolo_schema::slot_message::{
    Body, Change, ChangeKind, Changes as Appended, Config, DiskInfo, SlotMessage,
};
use piccolo_schema::time::{Now, UnixMillis};
use piccolo_store::apply::apply;
use piccolo_store::records::Record;
use piccolo_store::{Entry, KeyHasher, Tables};

use super::{ChangeListener, Delta, SlotChange};
use crate::shard::Shard;
use crate::shard::context::TICK_INTERVAL;
use crate::shard::testing::{SecondShard, connect, exchange, pair, single_shard};

/// The entries and versions of every slot, rebuilt from the change feed alone.
#[derive(Clone, Debug)]
struct Mirror {
    hasher: KeyHasher,
    slots: Arc<Mutex<BTreeMap<Slot, MirroredSlot>>>,
}

#[derive(Debug, Default)]
struct MirroredSlot {
    table: Tables,
    versions: Vec<Version>,
}

impl ChangeListener for Mirror {
    fn changed(&mut self, change: &SlotChange<'_>) {
        let mut slots = self.slots.lock().unwrap();
        let MirroredSlot { table, versions } = slots.entry(change.slot).or_default();
        let records = match change.delta {
            Delta::Records(records) => records.to_vec(),
            Delta::Whole(_, whole) => {
                *table = Tables::new();
                self.records_of(whole).concat()
            }
        };
        apply(table, self.hasher, &records.into(), &mut Vec::new()).unwrap();
        versions.push(change.version);
    }
}

impl Mirror {
    fn of(shard: &mut Shard) -> Self {
        let mirror = Self { hasher: shard.env.context.hasher, slots: Arc::default() };
        shard.slots.feed.listeners.push(Box::new(mirror.clone()));
        shard.slots.update_has_consumers();
        mirror
    }

    fn records_of(&self, table: &Tables) -> Vec<Vec<u8>> {
        let mut records = Vec::new();
        table.selected.walk(&self.hasher, 0, |_, entry| {
            records.push(put(entry));
            true
        });
        records.sort();
        records
    }

    fn assert_matches_shard(&self, shard: &Shard) {
        let slots = self.slots.lock().unwrap();
        for (slot, MirroredSlot { table, versions }) in slots.iter() {
            let real = &shard.slots.local_slots[shard.slots.slot_index(*slot)].table;
            assert_eq!(self.records_of(table), self.records_of(real), "{slot}");
            assert_eq!(versions.last().copied(), shard.slots.group(*slot).map(Group::last));
        }
        let tally = &shard.env.context.counters.entry_and_byte_totals;
        let entries: usize = slots.values().map(|slot| slot.table.len()).sum();
        assert_eq!(entries, tally.led() + tally.followed());
    }
}

fn put(entry: Entry<'_>) -> Vec<u8> {
    let mut record = Vec::new();
    Record::Put(entry).write(&mut record);
    record
}

/// `k1` is in a slot of the first shard, `k` in a slot of the second.
#[test]
fn a_listener_gets_every_change_of_a_leader_whichever_shard_executes_it() {
    let mut now = Now::default();
    let mut shards = pair(now);
    let mirrors = shards.each_mut().map(Mirror::of);
    let client = connect(&mut shards[0]);
    let steps = [
        "SET k1 a\r\nSET k b\r\nAPPEND k c\r\nGET k",
        "MSET k 1 k1 2 other 3",
        "MULTI\r\nINCR k\r\nRENAME k {k}new\r\nEXEC",
        "PEXPIRE k1 1\r\nPEXPIRE {k}new 1",
        "CONFIG SET maxmemory-policy allkeys-random maxmemory 2",
        "CONFIG SET maxmemory 0",
        "SET k again",
        "FLUSHALL",
    ];
    for (step, keys) in steps.into_iter().zip([2, 3, 3, 1, 0, 0, 1, 0]) {
        shards[0].received(client, format!("{step}\r\n").as_bytes());
        let [first, second] = &mut shards;
        first.turn_with_siblings(&mut SecondShard::new(second));
        now = Now { moment: now.moment + TICK_INTERVAL, wall: UnixMillis(now.wall.0 + 50) };
        for _ in 0..200 {
            shards[0].set_now(now);
            shards[1].set_now(now);
            exchange(&mut shards);
        }
        let held =
            shards.iter().map(|shard| shard.env.context.counters.entry_and_byte_totals.led());
        assert_eq!(held.sum::<usize>(), keys, "{step}");
        mirrors.iter().zip(&shards).for_each(|(mirror, shard)| mirror.assert_matches_shard(shard));
    }
}

#[test]
fn a_listener_on_a_follower_gets_the_snapshot_each_change_and_the_discard() {
    let mut shard = single_shard(NodeId(1), Now::default());
    let mirror = Mirror::of(&mut shard);
    let (slot, term) = (Slot::default(), Term(1));
    let mut deliver = |body| {
        let message = &mut SlotMessage { slot, era: Era::FIRST, term, body };
        shard.slots.receive_message(&mut shard.env, NodeId(2), message, DiskInfo::None);
        mirror.assert_matches_shard(&shard);
    };
    let at = |seq| Version { term, seq };
    let set = |key, seq| put(Entry::new(key, b"v", at(seq)));
    let change =
        |seq, records: Vec<u8>| Change { version: at(seq), kind: ChangeKind::Data(records.into()) };
    let config = Config { version: 1, voters: vec![NodeId(2), NodeId(1)], learners: Vec::new() };
    deliver(Body::Open { snapshot: 1, ring: ANY_RING });
    deliver(Body::Piece { snapshot: 1, records: set(b"a", 4).into() });
    deliver(Body::Close { snapshot: 1, last: at(5), committed: at(5), config });
    let changes = Appended::from_iter([change(6, set(b"b", 6)), change(7, set(b"a", 7))]);
    deliver(Body::Append { prev: at(5), committed: at(5), changes });
    let changes = Appended::from_iter([change(8, b"?".to_vec())]);
    deliver(Body::Append { prev: at(7), committed: at(7), changes });
    assert_eq!(mirror.slots.lock().unwrap()[&slot].versions, [at(5), at(6), at(7), Version::ZERO]);
}
