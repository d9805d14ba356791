//! The round trips that each kind of operation takes on three nodes with disks.

mod many_slots;

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_schema::limits::OFFERED_BYTES_MIN;
use piccolo_schema::locator::LocatorRequest;
use piccolo_sim::client::Expected;
use piccolo_sim::for_seeds;
use piccolo_sim::reply::Value;
use piccolo_sim::world::World;

use crate::SECOND;
use crate::fixture::Fixture;

/// Between any two hosts, including the client's. All turns and fsyncs of an operation together
/// take less than half of it.
const ROUND_TRIP: Duration = Duration::from_millis(80);

/// With the `few-slots` feature, most replies count as long: another node has to fetch them.
const FETCH: u32 = (OFFERED_BYTES_MIN < 100) as u32;

/// What a client of host 0 sends, and the round trips until its last reply, including its own.
///
/// Commands are pipelined, except that the client awaits its replies at `|`. Host 0 leads the key
/// `$local`, host 1 `$a` and the key group `$group`, and host 2 `$b`.
const OPERATIONS: [(&str, u32); 19] = [
    ("GET $local", 1),
    ("GET $a", 2),
    ("SET $local 1", 2),
    ("SET $a 1", 3),
    ("MGET $a $b", 2),
    ("MSET $a 1 $b 1", 3),
    ("MULTI; INCR $local; INCR $local; EXEC", 2),
    ("MULTI; INCR $a; INCR $a; EXEC", 3 + FETCH),
    ("MULTI; GET $a; GET $b; EXEC", 3 + FETCH),
    ("MULTI; INCR $a; INCR $b; EXEC", 4 + FETCH),
    ("MULTI; $increments_in_100_slots; EXEC", 4 + FETCH),
    ("WATCH $a", 2 + FETCH),
    ("WATCH $a | MULTI; INCR $a; EXEC", 2 + 3 + FETCH),
    ("WATCH $a | MULTI; INCR $a; INCR $b; EXEC", 2 + 4 + 2 * FETCH),
    ("EVAL $two_increments 2 $group:x $group:y", 3 + FETCH),
    ("EVAL $two_increments 2 $a $b", 4 + FETCH),
    ("RPUSH {$local}list x | BLPOP {$local}list 0", 2 + 2),
    ("RPUSH {$a}list x | BLPOP {$a}list 0", 3 + 3 + FETCH),
    ("PUBLISH unused$run x", 2),
];

/// Transactions, and the round trips that they take longer if followers hold read permits.
const PERMIT_COSTS: [(&str, f64); 7] = [
    ("MULTI; INCR $a; INCR $a; EXEC", 0.0),
    ("MULTI; GET $a; GET $b; EXEC", 0.0),
    ("MULTI; GET $a; INCR $b; EXEC", 1.0),
    ("MULTI; INCR $a; INCR $b; EXEC", 1.0),
    ("MULTI; $increments_in_100_slots; EXEC", 1.0),
    ("WATCH $a | MULTI; INCR $a; INCR $b; EXEC", 1.0),
    ("EVAL $two_increments 2 $a $b", 1.0),
];

/// What a client of host 2 waits with, what a client of host 0 then sends, and the round trips
/// until the first client hears of it, without one [`FETCH`].
const DELIVERIES: [(&str, &str, f64); 2] = [
    ("BLPOP {$a}jobs 0", "RPUSH {$a}jobs x", 4.0),
    ("SUBSCRIBE news$run", "PUBLISH news$run x", 2.5),
];

/// The slowest of this many runs counts. They differ in the client's shard, and `$run` puts their
/// channels into different parts of the directory.
const RUNS: usize = 8;

const TWO_INCREMENTS: &str = "return{redis.call('incr',KEYS[1]),redis.call('incr',KEYS[2])}";

struct Cluster {
    world: World,
    /// The text of each `$name`.
    variables: [(&'static str, String); 6],
    run: usize,
}

impl Cluster {
    fn new(seed: u64) -> Self {
        let (mut world, request) =
            (World::with_replicas(seed, &[1 + seed as u16 % 2; 3], 3), LocatorRequest::default());
        world.give_drives(None);
        world.hosts.iter_mut().for_each(|host| host.locator_request = Some(request.clone()));
        world.form_cluster();
        let delay = ROUND_TRIP.as_micros() as u64 / 2;
        world.set_links((delay, delay), 1 << 20);
        world.run(5 * SECOND);

        let (leaders, locator) = (world.served_by(), request.with_defaults());
        let slot = |key: &str| locator.spread_slot(key.as_bytes());
        let led_by = |host, prefix: &str, suffix: &str| {
            let is_led =
                |it: &String| leaders[slot(&format!("{it}{suffix}")).index()] == Some(host);
            (0..1000).map(|number| format!("{prefix}{number}")).find(is_led).expect("a key")
        };
        let keys = (0..1000).map(|number| format!("counter{number}"));
        let by_slot: BTreeMap<_, _> = keys.map(|it| (slot(&it), format!("INCR {it}"))).collect();
        // The decision slot is the lowest, and would save a round trip at host 0.
        let increments =
            by_slot.into_iter().skip_while(|(slot, _)| leaders[slot.index()] == Some(0));
        let increments: Vec<_> = increments.map(|(_, command)| command).collect();
        let variables = [
            ("$local", led_by(0, "key", "")),
            ("$a", led_by(1, "key", "")),
            ("$b", led_by(2, "key", "")),
            ("$group", led_by(1, "bull:queue", ":x")),
            ("$increments_in_100_slots", increments[..100].join("; ")),
            ("$two_increments", TWO_INCREMENTS.to_owned()),
        ];
        Self { world, variables, run: 0 }
    }

    /// Connects a client, and lets the earlier operations finish their background work.
    fn connect(&mut self, host: usize) -> usize {
        let client = self.world.add_scripted_client(host);
        self.world.clients[client].workload.pipeline_depth = 1 << 20;
        self.call(client, "PING");
        self.world.run(6 * ROUND_TRIP);
        client
    }

    /// Returns the number of commands.
    fn send(&mut self, client: usize, pipeline: &str) -> usize {
        let expand = |text: String, (name, value): &(&str, String)| text.replace(name, value);
        let text =
            self.variables.iter().fold(pipeline.replace("$run", &self.run.to_string()), expand);
        self.world.send_commands(client, &text)
    }

    /// Waits for successful replies. Returns the round trips until then, rounded down to a half.
    fn receive(&mut self, client: usize, count: usize) -> f64 {
        let started_at = self.world.time.now;
        self.world.await_replies(client, count, ROUND_TRIP / 100, 5 * SECOND);
        for reply in self.world.clients[client].replies.drain(..) {
            assert!(!matches!(reply, Value::Error(_) | Value::Array(None)), "{reply:?}");
        }
        self.world.time.now.since(started_at).div_duration_f64(ROUND_TRIP / 2).floor() / 2.0
    }

    fn call(&mut self, client: usize, pipeline: &str) -> f64 {
        let count = self.send(client, pipeline);
        self.receive(client, count)
    }

    fn time_operation(&mut self, operation: &str) -> f64 {
        let client = self.connect(0);
        operation.split(" | ").map(|pipeline| self.call(client, pipeline)).sum()
    }

    fn time_delivery(&mut self, wait: &str, operation: &str) -> f64 {
        let waiter = self.connect(2);
        self.send(waiter, wait);
        let sender = self.connect(0);
        if self.world.clients[waiter].replies.pop().is_some() {
            // A subscriber's message answers no command.
            self.world.clients[waiter].script.push_back((Vec::new(), Expected::Recorded));
            self.world.schedule_client(waiter, 0);
        }
        self.send(sender, operation);
        self.receive(waiter, 1)
    }

    fn slowest_run(&mut self, time: impl Fn(&mut Self) -> f64) -> f64 {
        (0..RUNS).fold(0.0, |slowest, run| {
            self.run = run;
            time(self).max(slowest)
        })
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn no_kind_of_operation_takes_more_round_trips_than_listed() {
    for_seeds("no_kind_of_operation_takes_more_round_trips_than_listed", 0..2, |seed| {
        let (mut cluster, mut rows) = (Cluster::new(seed), Vec::new());
        for (operation, expected) in OPERATIONS {
            let taken = cluster.slowest_run(|it| it.time_operation(operation));
            rows.push((operation, taken, f64::from(expected)));
        }
        for (wait, operation, expected) in DELIVERIES {
            let taken = cluster.slowest_run(|it| it.time_delivery(wait, operation));
            rows.push((wait, taken, expected + f64::from(FETCH)));
        }
        rows.retain(|(_, taken, expected)| taken > expected);
        assert!(rows.is_empty(), "operations with their actual and expected round trips: {rows:?}");
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn read_permits_cost_a_transaction_one_round_trip_for_each_round_of_writes() {
    let mut cluster = Cluster::new(0);
    let without = PERMIT_COSTS.map(|(operation, _)| cluster.time_operation(operation));
    let readers = [0, 1, 2].map(|host| cluster.connect(host));
    for reader in readers {
        cluster.call(reader, "CONFIG SET local-reads yes");
    }
    let reads = cluster.variables[4].1.replace("INCR", "GET") + "; GET $a; GET $b";
    for ((operation, cost), without) in PERMIT_COSTS.into_iter().zip(without) {
        for reader in readers {
            cluster.call(reader, &reads);
        }
        let with = cluster.time_operation(operation);
        assert!((with - without - cost).abs() < 0.5, "{operation}: {with} instead of {without}");
    }
}
