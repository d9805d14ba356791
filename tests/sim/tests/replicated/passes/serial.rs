//! Compares concurrent operations across slots with a serial run in one slot.
//!
//! Each operation pushes its id to one list, which thus has the commit order. Clients block and
//! watch only between bursts of operations, so that their place in that order is known too.

use std::collections::BTreeMap;

use piccolo_core::node::Persistence;
use piccolo_core::simulation::{LowThresholds, WrongGuesses};
use piccolo_sim::for_seeds;
use piccolo_sim::reply::Value;
use piccolo_sim::world::World;
use piccolo_wal::SyncPolicy;

use super::programs::{KEYS_PER_TYPE, Programs, TYPES};
use super::{Cluster, PAUSE, Pipeline, numbers, replies, sum};

const BURSTS: usize = 5;

/// Both clusters have clients with these numbers.
const AUDITOR: usize = 0;
const SUBSCRIBER: usize = 1;
const WATCHERS: [usize; 2] = [2, 3];
const WORKERS: [usize; 6] = [4, 5, 6, 7, 8, 9];
const SENDERS: [usize; 8] = [10, 11, 12, 13, 14, 15, 16, 17];
const RESP3_CLIENTS: [usize; 4] = [3, 9, 16, 17];

const POPS: &str = "BLPOP l0 0; BLPOP l1 0; BRPOP l0 0; BLMPOP 0 1 l2 LEFT COUNT 2; BZPOPMAX z0 0";
const READS: [&str; 6] = [
    "GET ?",
    "LRANGE ? 0 -1",
    "HMGET ? 0 1 2 3 4 5",
    "SMISMEMBER ? 0 1 2 3 4 5",
    "ZRANGE ? 0 -1 WITHSCORES",
    "EXPIRETIME ?",
];

struct Operation {
    client: usize,
    commands: Pipeline,
    replies: Vec<Value>,
}

struct Comparison {
    spread: Cluster,
    serial: Cluster,
    programs: Programs,
}

impl Comparison {
    fn new(seed: u64) -> Self {
        let mut programs = Programs::new(seed, matches!(seed % 4, 0 | 3));
        let event_classes = match seed % 3 {
            // Keyspace events rule out the parallel commit.
            2 => "",
            _ if programs.has_transfers => "KAn",
            _ => "KAnm",
        };
        let shards: Vec<_> = (0..3 + seed % 2).map(|_| 1 + programs.below(2) as u16).collect();
        let mut world = World::with_replicas(seed, &shards, 3);
        for host in (0..shards.len()).filter(|_| seed % 4 >= 2) {
            world.give_drive(host, Persistence::Keys, SyncPolicy::EverySecond);
            world.drive(host).work_micros = 100..=500;
        }
        let start = |mut world: World, database: u8| {
            for host in &mut world.hosts {
                host.event_classes = event_classes;
            }
            let mut cluster = Cluster::start(world);
            let clients = cluster.connect(SENDERS[0] + SENDERS.len());
            cluster.call_all(&clients, &format!("SELECT {database}"));
            cluster.call_all(&RESP3_CLIENTS, "HELLO 3");
            cluster.listen(SUBSCRIBER, "PSUBSCRIBE *");
            cluster
        };
        Self { spread: start(world, 0), serial: start(World::new(seed, &[1]), 16), programs }
    }

    /// Asserts that an action has the same result in both clusters, and returns it.
    fn compare<T: PartialEq + std::fmt::Debug>(
        &mut self,
        subject: &str,
        action: impl Fn(&mut Cluster) -> T,
    ) -> T {
        let result = action(&mut self.spread);
        assert_eq!(result, action(&mut self.serial), "{subject}, across slots and in one slot");
        result
    }

    /// Sends a command that may block.
    fn send(&mut self, client: usize, templates: &str) {
        let command = [self.programs.expand(templates)];
        self.compare(&command[0], |it| {
            it.send(client, &command);
            it.world.run(2 * PAUSE);
            it.take_replies(client)
        });
    }

    fn prepare_burst(&mut self) {
        self.programs.replace_scripts(true);
        self.send(AUDITOR, "PEXPIRE $h 1; PEXPIRE $s 1; PEXPIRE $l 1");
        for worker in WORKERS {
            if self.spread.world.clients[worker].in_flight() == 0 {
                self.send(worker, POPS);
            }
        }
        for watcher in WATCHERS {
            // A change to another key of its slot can abort the watcher of an absent key.
            let key = self.programs.expand("$c");
            self.send(watcher, &format!("SET {key} 0 NX"));
            self.send(watcher, &format!("WATCH {key}"));
        }
    }

    /// Returns the operations, whose ids are their indexes.
    fn run_concurrently(&mut self) -> Vec<Operation> {
        let (mut operations, mut work) = (Vec::new(), Vec::new());
        for client in SENDERS.into_iter().chain(WATCHERS) {
            let (count, depth, generate): (_, _, fn(&mut Programs, usize) -> Pipeline) =
                match self.programs.below(3) {
                    _ if WATCHERS.contains(&client) => (1, 1, Programs::transaction),
                    0 => (2, 4, Programs::operation),
                    _ => (4, 1, Programs::operation),
                };
            let mut pipelines = vec![Pipeline::new(); count];
            for at in 0..count * depth {
                let commands = generate(&mut self.programs, operations.len());
                pipelines[at / depth].extend_from_slice(&commands);
                operations.push(Operation { client, commands, replies: Vec::new() });
            }
            work.push((client, pipelines));
        }
        let answers = self.spread.run(&work);
        let mut replies = replies(&answers).cloned();
        for operation in &mut operations {
            operation.replies.extend(replies.by_ref().take(operation.commands.len()));
        }
        operations
    }

    #[expect(clippy::print_stdout, reason = "a failed test shows its operations")]
    fn repeat_serially(&mut self, operations: &[Operation]) {
        let order = numbers(&self.spread.call(AUDITOR, "LPOP order 1000"));
        let mut order: Vec<_> = order.iter().map(|it| *it as usize).collect();
        // A transaction that WATCH has aborted must also abort after all others.
        order.extend((0..operations.len()).filter(|it| !order.contains(it)).collect::<Vec<_>>());
        let mut last_ids = BTreeMap::new();
        for id in order {
            let Operation { client, commands, replies } = &operations[id];
            println!("{id} of client {client}: {}\n{replies:?}", commands.join("; "));
            assert_eq!(*replies, self.serial.call_pipeline(*client, commands), "replies to {id}");
            assert!(last_ids.insert(client, id) < Some(id), "{id} was overtaken or repeated");
        }
        self.serial.call(AUDITOR, "LPOP order 1000");
    }

    /// One connection has a known order, so the members of its batches need not share a slot.
    fn compare_pipeline(&mut self) {
        self.programs.replace_scripts(false);
        let commands: Pipeline = (0..24).flat_map(|id| self.programs.operation(id)).collect();
        self.compare(&commands.join("; "), |it| it.call_pipeline(SENDERS[0], &commands));
    }

    fn compare_effects(&mut self) {
        self.compare("the pops of blocked clients", |it| {
            it.world.run(2 * PAUSE);
            WORKERS.map(|worker| it.take_replies(worker))
        });
        for key in TYPES.iter().flat_map(|it| (0..KEYS_PER_TYPE).map(move |at| format!("{it}{at}")))
        {
            let reads = READS.map(|it| it.replace('?', &key));
            self.compare(&key, |it| it.call_pipeline(AUDITOR, &reads));
        }
        let [spread, serial] = [&mut self.spread, &mut self.serial].map(messages_by_subject);
        for subject in spread.keys().chain(serial.keys()) {
            assert_eq!(spread.get(subject), serial.get(subject), "the messages about {subject}");
        }
    }
}

/// By key or channel, because the events of different slots have no order.
fn messages_by_subject(cluster: &mut Cluster) -> BTreeMap<String, Vec<String>> {
    cluster.world.run(PAUSE);
    let mut messages = BTreeMap::<_, Vec<_>>::new();
    for message in cluster.take_replies(SUBSCRIBER) {
        let [_, _, channel, payload] = message.words()[..] else { panic!("{message:?}") };
        let subject = channel.split_once(':').map_or(channel, |it| it.1);
        messages.entry(subject.to_owned()).or_default().push(payload.to_owned());
    }
    messages
}

fn compare_with_serial_run(seed: u64) {
    let _thresholds = (seed % 5 == 3).then(LowThresholds::enable);
    let mut comparison = Comparison::new(seed);
    for _ in 0..BURSTS {
        comparison.prepare_burst();
        let operations = comparison.run_concurrently();
        comparison.repeat_serially(&operations);
        comparison.compare_pipeline();
        comparison.compare_effects();
    }
    assert!(comparison.spread.total(|it| it.passes.get()) > 0);
    assert!(comparison.spread.total(|it| it.script_batches.batches.get()) > 0);
    assert_eq!(comparison.serial.rounds(), 0);
    if !comparison.programs.has_transfers {
        comparison.compare("hits and misses", |it| {
            let lines = it.info("stats");
            ["keyspace_hits:", "keyspace_misses:"].map(|name| sum(&lines, name))
        });
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn random_scripts_equal_a_serial_run() {
    for_seeds("random_scripts_equal_a_serial_run", 0..4, compare_with_serial_run);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn random_scripts_with_wrong_guesses_equal_a_serial_run() {
    let _guesses = WrongGuesses::enable();
    let name = "random_scripts_with_wrong_guesses_equal_a_serial_run";
    for_seeds(name, 4..8, compare_with_serial_run);
}
