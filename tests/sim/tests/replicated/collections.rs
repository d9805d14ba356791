//! A large collection is modified while a snapshot or WAL checkpoint is partway through it.

use std::time::Duration;

use piccolo_core::node::Persistence;
use piccolo_schema::ids::{Slot, Version};
use piccolo_schema::key_slot::slot_of;
use piccolo_sim::client::Expected;
use piccolo_sim::cluster::StartMode;
use piccolo_sim::for_seeds;
use piccolo_sim::model::Model;
use piccolo_sim::reply::{Value, line};
use piccolo_sim::world::World;
use piccolo_store::collection::Kind;
use piccolo_wal::{Directory, SyncPolicy};

use crate::SECOND;

/// 12 MiB in total, or about 200 chunks. A checkpoint writes two chunks while one change waits for
/// the next of the simulator's small WAL segments.
const ELEMENTS: usize = 6 << 10;
const ELEMENT_BYTES: usize = 2048;

/// The number of element changes made during the transfer, before the operation on the whole key.
const CHANGES: usize = 60;

/// The polling interval, which is shorter than a command or a chunk takes.
const POLL_INTERVAL: Duration = Duration::from_micros(20);

/// The operation on the whole key.
#[derive(Clone, Copy)]
enum KeyOperation {
    Stays,
    Deleted,
    Renamed,
    Expires,
}

const KEY_OPERATIONS: [KeyOperation; 4] =
    [KeyOperation::Stays, KeyOperation::Deleted, KeyOperation::Renamed, KeyOperation::Expires];

/// One seed for each combination of collection kind and key operation.
const CASES: u64 = (Kind::PLAIN.len() * KEY_OPERATIONS.len()) as u64;

/// One node with a collection, and an unmodified twin in the same slot: under another key, or under
/// the same key in another database.
struct Fixture {
    world: World,
    client: usize,
    model: Model,
    key_operation: KeyOperation,
    twin: Model,
    twin_database: usize,
    /// The collection's original key.
    key: String,
}

impl Fixture {
    fn new(seed: u64, mut world: World) -> Self {
        let (kind, key_operation) =
            (Kind::PLAIN[seed as usize % 4], KEY_OPERATIONS[seed as usize / 4 % 4]);
        world.network.conditions.delay_micros = (30, 60);
        world.network.conditions.fragmentation = 0.0;
        world.start(0, &StartMode::Create);
        world.settle(60 * SECOND);
        let mut model = Model::new(kind, "large", ELEMENT_BYTES, seed);
        let mut commands = model.fill(ELEMENTS);
        let (key, mut twin, twin_database) =
            (model.key.clone(), model.clone(), world.time.random_below(2));
        twin.key += ["twin", ""][twin_database];
        commands.push(format!("COPY {key} {} DB {twin_database}", twin.key));
        let client = world.add_scripted_client(0);
        let mut fixture = Self { world, client, model, key_operation, twin, twin_database, key };
        for command in commands {
            fixture.call(&command);
        }
        fixture
    }

    fn slot(&self) -> Slot {
        slot_of(self.key.as_bytes())
    }

    fn is_half_sent(&mut self) -> bool {
        self.world.instance(0).shards[0].shard.probe().is_half_sent(self.key.as_bytes())
    }

    fn last(&mut self) -> Option<Version> {
        let slot = self.slot();
        self.world.instance(0).probe(slot).map(|probe| probe.last)
    }

    fn repeat_until(&mut self, what: &str, mut is_done: impl FnMut(&mut Self) -> bool) {
        let until = self.world.time.now + 60 * SECOND;
        while !is_done(self) {
            assert!(self.world.time.now < until, "never {what}\n{}", self.world.describe());
            self.world.run(POLL_INTERVAL);
        }
    }

    fn send(&mut self, command: &str) {
        self.world.clients[self.client].script.push_back((line(command), Expected::Recorded));
        self.world.schedule_client(self.client, 0);
    }

    fn reply(&mut self) -> Value {
        self.repeat_until("answered", |fixture| {
            !fixture.world.clients[fixture.client].replies.is_empty()
        });
        let reply = self.world.clients[self.client].replies.remove(0);
        assert!(!matches!(reply, Value::Error(_)), "{reply:?}");
        reply
    }

    fn call(&mut self, command: &str) -> Value {
        self.send(command);
        self.reply()
    }

    /// Executes a command, and asserts that the collection is still partly sent at that moment.
    fn call_mid_transfer(&mut self, command: &str) {
        let before = self.last();
        self.send(command);
        self.repeat_until("executed", |fixture| {
            let is_executed = fixture.last() != before
                || !fixture.world.clients[fixture.client].replies.is_empty();
            assert!(is_executed || fixture.is_half_sent(), "too late: {command:.60}");
            is_executed
        });
        self.reply();
    }

    /// Keeps changing the collection while it is being sent, and once more afterward.
    fn modify_during_transfer(&mut self) {
        for _ in 0..CHANGES {
            let command = self.model.change();
            self.call_mid_transfer(&command);
        }
        let command = match self.key_operation {
            KeyOperation::Stays => self.model.set_far_expiry(),
            KeyOperation::Deleted => self.model.delete(),
            KeyOperation::Renamed => self.model.rename(),
            KeyOperation::Expires => {
                self.call_mid_transfer(&format!("PEXPIRE {} 1", self.key));
                self.world.run(SECOND / 1000);
                self.model.delete();
                self.model.change()
            }
        };
        // The expiry sweep may have deleted the key, which ends its transfer.
        let slot = self.slot();
        if self.world.instance(0).probe(slot).is_some_and(|probe| probe.entries == 1) {
            self.call(&command);
        } else {
            self.call_mid_transfer(&command);
        }
        self.world.network.conditions.window_bytes = 64 << 10;
        self.repeat_until("sent", |fixture| {
            let command = fixture.model.change();
            fixture.call(&command);
            !fixture.is_half_sent()
        });
    }

    /// Asserts that a host has the expected contents of both collections, and nothing else in their
    /// slot.
    fn assert_contents_at(&mut self, host: usize) {
        self.world.network.conditions.window_bytes = 4 << 20;
        self.client = self.world.add_scripted_client(host);
        for (database, model) in [(0, self.model.clone()), (self.twin_database, self.twin.clone())]
        {
            self.call(&format!("SELECT {database}"));
            let Value::Array(Some(items)) = self.call(&model.read_command()) else {
                panic!("no array")
            };
            model.assert_matches(
                &items.iter().filter_map(Value::text).map(str::to_owned).collect::<Vec<_>>(),
            );
            assert_eq!(
                self.call(&format!("PEXPIRETIME {}", model.key)),
                Value::Integer(model.expires_at)
            );
        }
        let slot = self.slot();
        assert_eq!(self.world.instance(host).probe(slot).map(|probe| probe.entries), Some(2));
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_snapshot_partway_through_a_collection_misses_no_change() {
    for_seeds("a_snapshot_partway_through_a_collection_misses_no_change", 0..CASES, |seed| {
        let mut fixture = Fixture::new(seed, World::with_replicas(seed, &[1, 2], 2));
        fixture.world.network.conditions.window_bytes = 4 << 10;
        fixture.world.start(1, &StartMode::Join(vec![0]));
        fixture.repeat_until("begun", Fixture::is_half_sent);
        fixture.modify_during_transfer();
        fixture.world.settle(60 * SECOND);
        fixture.world.check_contents(fixture.slot());
        fixture.world.leave(0);
        fixture.world.drain(&[0]);
        fixture.assert_contents_at(1);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_checkpoint_partway_through_a_collection_misses_no_change() {
    for_seeds("a_checkpoint_partway_through_a_collection_misses_no_change", 0..CASES, |seed| {
        let mut world = World::new(seed, &[1]);
        world.give_drive(0, Persistence::Keys, SyncPolicy::EverySecond);
        let mut fixture = Fixture::new(seed, world);
        // The WAL is rewritten once it is three times the size of the data.
        fixture.world.run(SECOND);
        let data_bytes = fixture.world.instance(0).shared[0].bytes.get();
        let ballast: Vec<_> = (0..12).map(|number| format!("{{ballast}}{number}")).collect();
        for key in &ballast {
            fixture.call(&format!("SETRANGE {key} {} x", data_bytes / 4));
        }
        fixture.call(&format!("DEL {}", ballast.join(" ")));
        fixture.repeat_until("begun", Fixture::is_half_sent);
        let free_bytes =
            |world: &mut World| world.drive(0).disk.free_bytes().expect("a sound disk");
        let before = free_bytes(&mut fixture.world);
        fixture.modify_during_transfer();
        // Replay skips the checkpoint for as long as the old segments exist.
        fixture.world.run_until("the old segments are gone", 300 * SECOND, |world| {
            free_bytes(world) > before
        });
        fixture.world.run(3 * SECOND);
        fixture.world.cut_power(0);
        fixture.world.start(0, &StartMode::Create);
        fixture.world.settle(60 * SECOND);
        fixture.assert_contents_at(0);
    });
}
