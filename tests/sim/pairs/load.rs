//! The clients that run throughout a case, and the checks of their histories.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use clap::ValueEnum;
use piccolo_schema::ids::Slot;
use piccolo_schema::key_slot::slot_of;

use super::plan::Setup;
use crate::client::Expected;
use crate::messaging::{self, Clients, Role};
use crate::reply::line;
use crate::transactions::{Kind, Options};
use crate::world::World;

/// More than fits into one packet.
pub(super) const LARGE_VALUE_BYTES: usize = 2000;

/// One slot in this many gets large writes. Most slots get no writes from the load.
const LARGE_SLOT_STEP: usize = Slot::COUNT as usize / 16 + 1;

/// Per tick and hot slot. Many keys make a node busy with few commands.
const HOT_COMMANDS: usize = 6;
const HOT_KEYS_PER_COMMAND: usize = 256;

/// How far cluster time may be off at a node whose clock is wrong.
const CLOCK_ERROR_MILLIS: u64 = 1000;

pub(super) const LOGIN: &str = "AUTH app secret";

const ROLES: [(Role, usize); 6] = [
    (Role::Auditor, 4),
    (Role::Producer, 1),
    (Role::Waiter, 2),
    (Role::Publisher, 1),
    (Role::Subscriber, 2),
    (Role::Transactions, 2),
];

/// A key of this name in a slot.
pub(super) fn key(slot: Slot, name: &str) -> String {
    static TAGS: LazyLock<BTreeMap<Slot, u32>> = LazyLock::new(|| {
        let tags = (0..u32::from(Slot::COUNT) * 32).rev();
        tags.map(|tag| (slot_of(tag.to_string().as_bytes()), tag)).collect()
    });
    format!("{{{}}}{name}", TAGS[&slot])
}

/// A large write, whose key may be evicted.
pub(super) fn large_write(slot: Slot) -> String {
    format!("SET {} {} EX 1000000", key(slot, "large"), "x".repeat(LARGE_VALUE_BYTES))
}

#[derive(Default)]
pub(super) struct Load {
    /// One client at each host, for large writes and hot slots.
    writers: Vec<usize>,
    /// With the host whose client sends their load.
    hot_slots: Vec<(usize, Slot)>,
}

impl Load {
    /// Creates the users and the initial keys.
    pub(super) fn prepare(world: &mut World, setup: &Setup, fills_memory: bool) {
        // The oracle must know all slots in use, and `Values` also writes that of the functions.
        let kinds =
            Kind::value_variants().iter().copied().filter(|it| *it != Kind::Values).collect();
        world.add_transaction_clients(&Options { kinds, ..Options::default() });
        world.messaging = Clients::new(&ROLES, 0, &mut world.time);
        if setup.has_users {
            world.add_user();
        }
        world.prepare_messaging();
        world.create_tokens();
        if fills_memory {
            let client = world.open_pipeline(0, &Slot::all().map(large_write).collect::<Vec<_>>());
            world.finish_script(client);
            world.close_pipeline(client);
        }
    }

    pub(super) fn start(&mut self, world: &mut World, may_evict: bool) {
        let (hosts, first) = ((0..world.hosts.len()).collect::<Vec<_>>(), world.clients.len());
        world.shared_keys.clock_error_millis = CLOCK_ERROR_MILLIS;
        // Some shared keys have a TTL, and their model knows no eviction.
        if !may_evict {
            world.shared_keys.has_collections = world.time.chance(0.5);
            world.add_shared_key_clients(3, &hosts, 4);
        }
        for client in &mut world.clients[first..] {
            client.workload.think_micros = (1000, 800_000);
        }
        self.writers = hosts.iter().map(|host| world.add_scripted_client(*host)).collect();
        world.resume_messaging();
    }

    pub(super) fn add_hot_slots(&mut self, world: &World, host: usize) {
        let led = Slot::all().filter(|slot| world.server_of(*slot) == Some(host));
        self.hot_slots.extend(led.chain(Slot::all()).take(2).map(|slot| (host, slot)));
    }

    pub(super) fn remove_hot_slots(&mut self, host: usize) {
        self.hot_slots.retain(|it| it.0 != host);
    }

    pub(super) fn tick(&self, world: &mut World) {
        let large_slots: Vec<Slot> = Slot::all().step_by(LARGE_SLOT_STEP).collect();
        for (host, writer) in self.writers.iter().copied().enumerate() {
            let client = &world.clients[writer];
            if client.in_flight() > 0 || !client.script.is_empty() {
                continue;
            }
            let mut commands = vec![large_write(world.pick(&large_slots))];
            // Through the next host, so that the load outlasts a crash of the first leader.
            for (_, slot) in self.hot_slots.iter().filter(|it| (it.0 + 1) % 3 == host) {
                let key = format!(" {}", key(*slot, "hot"));
                commands.push(format!("INCR{key}"));
                let read = format!("EXISTS{}", key.repeat(HOT_KEYS_PER_COMMAND));
                commands.extend(std::iter::repeat_n(read, HOT_COMMANDS));
            }
            if world.hosts[host].instance.as_ref().is_some_and(|it| !it.node.leaving()) {
                let script = &mut world.clients[writer].script;
                script.extend(commands.iter().map(|it| (line(it), Expected::Any)));
                world.schedule_client(writer, 0);
            }
        }
    }

    /// The slots in which the load may have a write in flight.
    pub(super) fn written_slots(&self, world: &World) -> BTreeSet<Slot> {
        let mut slots: BTreeSet<Slot> = Slot::all().step_by(LARGE_SLOT_STEP).collect();
        slots.extend(self.hot_slots.iter().map(|it| it.1));
        slots.extend(world.transactions.slots());
        slots.extend(world.local_reads.registers.slots());
        slots.extend((0..world.shared_keys.keys()).map(|key| world.shared_keys.slot(key)));
        slots.extend(messaging::written_keys().iter().map(|key| slot_of(key.as_bytes())));
        slots
    }

    pub(super) fn stop(&mut self, world: &mut World) {
        for writer in self.writers.drain(..) {
            world.clients[writer].script.clear();
        }
        world.clients.iter_mut().for_each(|client| client.workload.is_active = false);
        world.messaging.is_paused = true;
        world.stop_local_reads();
    }

    /// Checks all histories in a healed cluster, and returns their violations.
    pub(super) fn audit(world: &mut World) -> Vec<String> {
        world.drain_clients();
        world.read_shared_keys();
        world.audit_messaging();
        world.finish_messaging();
        world.audit_transactions();
        Slot::all().for_each(|slot| world.check_contents(slot));
        let mut violations = std::mem::take(&mut world.messaging.findings.violations);
        violations.extend(world.shared_keys.check().err());
        violations.extend(world.local_reads.registers.violation());
        violations
    }
}
