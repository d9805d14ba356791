//! More scripts on one hot key than a cluster with 1 ms between its hosts can execute.

use std::time::Duration;

use piccolo_core::node::Persistence;
use piccolo_core::simulation::Switches;
use piccolo_schema::time::Moment;
use piccolo_sim::client::Expected;
use piccolo_sim::for_seeds;
use piccolo_sim::reply::{Value, line};
use piccolo_sim::world::{World, start_all};
use piccolo_wal::SyncPolicy;

use crate::SECOND;

const SCRIPT: &str = "return{redis.call('incr',KEYS[1]),redis.call('incr',KEYS[2])}";
const PAUSE_AFTER_BUSY: Duration = Duration::from_millis(50);
const WARM_UP: Duration = Duration::from_secs(2);
const MEASURED: Duration = Duration::from_secs(2);

/// A client that repeats one command.
struct Worker {
    client: usize,
    command: String,
    sent_at: Option<Moment>,
    due_at: Moment,
}

#[derive(Debug, Default)]
struct Outcomes {
    successes: usize,
    refusals: usize,
    wait_max: Duration,
}

impl Worker {
    fn new(world: &mut World, host: usize, command: String) -> Self {
        let client = world.add_scripted_client(host);
        Self { client, command, sent_at: None, due_at: world.time.now }
    }

    fn poll(&mut self, world: &mut World, outcomes: &mut Outcomes) {
        let (now, client) = (world.time.now, &mut world.clients[self.client]);
        outcomes.wait_max = outcomes.wait_max.max(now.since(self.sent_at.unwrap_or(now)));
        if let Some(reply) = client.replies.pop() {
            self.sent_at = None;
            if let Value::Error(text) = reply {
                assert!(text.starts_with("BUSY"), "{text}");
                outcomes.refusals += 1;
                self.due_at = now + PAUSE_AFTER_BUSY;
            } else {
                outcomes.successes += 1;
            }
        }
        if self.sent_at.is_none() && now >= self.due_at {
            self.sent_at = Some(now);
            client.script.push_back((line(&self.command), Expected::Recorded));
            world.schedule_client(self.client, 0);
        }
    }
}

fn cluster(seed: u64, switches: Switches) -> World {
    let mut world = World::with_replicas(seed, &[1, 1, 1], 3);
    for host in 0..3 {
        world.give_drive(host, Persistence::Keys, SyncPolicy::EverySecond);
    }
    world.hosts.iter_mut().for_each(|host| host.switches = switches);
    start_all(&mut world, 3);
    world.settle(60 * SECOND);
    world.checkers.allow_slow_replies = true;
    world.network.conditions.delay_micros = (500, 500);
    world
}

/// The outcomes of `count` workers on the hot key, and of one on another key of its slot.
fn run_load(world: &mut World, count: usize) -> [Outcomes; 2] {
    let script = |number| format!("EVAL {SCRIPT} 2 orders customer:{number}");
    let mut workers: Vec<_> = (0..count).map(|it| Worker::new(world, it % 3, script(it))).collect();
    let mut unrelated = Worker::new(world, 0, "INCR {orders}unrelated".to_owned());
    let [_, outcomes] = [WARM_UP, MEASURED].map(|time| {
        let (end, mut outcomes) = (world.time.now + time, <[Outcomes; 2]>::default());
        while world.time.now < end {
            for worker in &mut workers {
                worker.poll(world, &mut outcomes[0]);
            }
            unrelated.poll(world, &mut outcomes[1]);
            world.run(Duration::from_millis(1));
        }
        outcomes
    });
    world.drain_clients();
    outcomes
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn an_overloaded_key_keeps_its_rate_and_delays_no_other_key() {
    for_seeds("an_overloaded_key_keeps_its_rate_and_delays_no_other_key", 0..1, |seed| {
        // In a batch, the scripts would not enter the lock queue.
        let mut world = cluster(seed, Switches::NO_BATCHES);
        let [[few, _], [ordinary, _], [many, unrelated]] =
            [16, 60, 400].map(|count| run_load(&mut world, count));
        assert_eq!([few.refusals, ordinary.refusals, unrelated.refusals], [0; 3]);
        assert!(many.refusals > 0 && many.successes * 10 >= few.successes * 8, "{many:?}, {few:?}");
        assert!(many.wait_max < 2 * ordinary.wait_max, "{many:?}, {ordinary:?}");
        assert!(unrelated.wait_max < Duration::from_millis(250), "{unrelated:?}");
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn batches_take_more_scripts_than_the_lock_queue_and_delay_no_other_key() {
    let mut world = cluster(0, Switches::NONE);
    let [[few, _], [many, unrelated]] = [16, 400].map(|count| run_load(&mut world, count));
    assert_eq!([few.refusals, many.refusals, unrelated.refusals], [0; 3]);
    assert!(many.successes >= few.successes && many.wait_max < 2 * SECOND, "{many:?}, {few:?}");
    assert!(unrelated.wait_max < Duration::from_millis(250), "{unrelated:?}");
}
