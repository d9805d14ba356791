//! Many hash fields that expire at once. `PICCOLO_ELEMENTS` sets their number.

use std::env;
use std::time::Duration;

use piccolo_schema::key_slot::slot_of;

use super::models::call_line;
use crate::harness::process::{folder, show};
use crate::harness::wait::sleep_for;
use crate::harness::{Client, Cluster, HANG_TIMEOUT, Node, Reply, Stopwatch, cpu, until};

/// What a node may hold when only a few fields are left.
const REMAINING_BYTES_MAX: u64 = 32 << 10;

/// Fields that expire together.
struct Case {
    name: &'static str,
    fields_per_hash: usize,
    /// Whether the first hash also has a field that does not expire.
    has_lasting_field: bool,
}

const CASES: [Case; 3] = [
    Case { name: "all-but-one-of-a-hash", fields_per_hash: usize::MAX, has_lasting_field: true },
    Case { name: "all-of-a-hash", fields_per_hash: usize::MAX, has_lasting_field: false },
    Case { name: "ten-in-each-hash", fields_per_hash: 10, has_lasting_field: false },
];

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn fields_that_expire_at_once_leave_all_replicas_after_a_failover_and_a_restart() {
    let _cpu = cpu::reserve();
    let count: usize = env::var("PICCOLO_ELEMENTS").map_or(5000, |count| count.parse().unwrap());
    let root = folder("field-expiry-data");
    let mut cluster = Cluster::start_with("field-expiry", 3, &[], |node| {
        let data = root.join(&node.name);
        node.add_flags(["--data-dir", data.to_str().unwrap()]);
    });
    let (mut client, watch) = (cluster.nodes[0].connect(), Stopwatch::start());
    for case in &CASES {
        case.write(&mut client, count, Duration::from_secs(1 << 32));
    }
    // If the fields expire during the failover, only the printed waits lose their meaning.
    let period = Duration::from_micros(100_000 + 5 * count as u64);
    let first = unix_time(&mut client) + 2 * watch.elapsed() + 5 * period + Duration::from_secs(3);
    let times = [0, 1, 2].map(|number| first + number * period);
    CASES.iter().zip(times).for_each(|(case, at)| case.write(&mut client, count, at));

    let key = CASES[0].key(0);
    let name = &cluster.settle()[slot_of(key.as_bytes()).index()];
    let leader = cluster.nodes.iter().position(|node| node.name == *name).unwrap();
    cluster.nodes[leader].kill();
    let mut client = cluster.nodes[(leader + 1) % 3].connect();
    assert_eq!(client.call_retrying(&["EXISTS", &key]), Reply::Integer(1));
    cluster.nodes[leader].start();
    cluster.settle();

    sleep_for(first.saturating_sub(period).saturating_sub(unix_time(&mut client)));
    show(&format!("nothing expires: {}\n", CASES[0].probe(&cluster, first, first)));
    for (case, at) in CASES.iter().zip(times) {
        show(&format!(
            "{count} fields, {}: {}\n",
            case.name,
            case.probe(&cluster, at, at + period)
        ));
    }
    assert_all_gone(&cluster);
    cluster.kill_all();
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.settle();
    assert_all_gone(&cluster);
}

impl Case {
    fn key(&self, field: usize) -> String {
        format!("{}:{}", self.name, field / self.fields_per_hash)
    }

    fn write(&self, client: &mut Client, count: usize, expiry: Duration) {
        let command = |first: usize| {
            let head = format!("HSETEX {} PXAT {} FIELDS 10", self.key(first), expiry.as_millis());
            let pairs = (first..first + 10).flat_map(|at| [format!("field:{at}"), "v".repeat(16)]);
            let words: Vec<_> = head.split(' ').map(str::to_owned).chain(pairs).collect();
            <[String; 26]>::try_from(words).unwrap()
        };
        let commands: Vec<_> = (0..count).step_by(10).map(command).collect();
        for (command, reply) in commands.iter().zip(client.call_all(&commands)) {
            let set = Reply::Integer(1);
            assert!(reply == set || client.call_retrying(command) == set);
        }
        if self.has_lasting_field {
            assert_eq!(client.call_retrying(&["HSET", &self.key(0), "lasting", "v"]).error(), None);
        }
    }

    /// Until the time `end`, reads the first hash and writes to its slot through every node.
    /// Describes the longest wait.
    fn probe(&self, cluster: &Cluster, expiry: Duration, end: Duration) -> String {
        let mut clients: Vec<_> = cluster.live().map(Node::connect).collect();
        let (key, mut waits) = (self.key(0), Vec::new());
        let other = format!("{{{key}}}other");
        for turn in 0.. {
            let client = &mut clients[turn % 3];
            sleep_for(Duration::from_micros(500));
            let watch = Stopwatch::start();
            let now = unix_time(client);
            waits.push(watch.elapsed());
            let mut call = |command: &[&str]| {
                let (watch, reply) = (Stopwatch::start(), client.call_retrying(command));
                waits.push(watch.elapsed());
                reply
            };
            call(&["SET", &other, "v"]);
            if now >= end {
                break;
            }
            // Another shard may have begun its turn, and read the clock, before the expiry.
            if now >= expiry && call(&["HLEN", &key]) == self.length() {
                assert_eq!(call(&["HRANDFIELD", &key, "5"]), self.lasting_fields());
                assert_eq!(call(&["HKEYS", &key]), self.lasting_fields());
            }
        }
        format!("the longest of {} waits took {:.1?}", waits.len(), waits.iter().max().unwrap())
    }

    fn length(&self) -> Reply {
        Reply::Integer(self.has_lasting_field.into())
    }

    fn lasting_fields(&self) -> Reply {
        Reply::Array(Vec::from_iter(self.has_lasting_field.then(|| Reply::bulk(b"lasting"))))
    }
}

/// Followers serve no reads, so their memory shows what they hold.
fn assert_all_gone(cluster: &Cluster) {
    for node in cluster.live() {
        until(HANG_TIMEOUT, "the replicas have deleted the fields", || {
            let bytes = node.admin.metric("piccolo_memory_used_bytes")?;
            (bytes < REMAINING_BYTES_MAX).then_some(()).ok_or(format!("{}: {bytes}", node.name))
        });
        for case in &CASES {
            let fields = node.connect().call_retrying(&["HKEYS", &case.key(0)]);
            assert_eq!(fields, case.lasting_fields());
        }
    }
}

fn unix_time(client: &mut Client) -> Duration {
    let Reply::Array(parts) = call_line(client, "TIME") else { panic!("TIME failed") };
    let [seconds, micros] = [0, 1].map(|at| parts[at].text().parse().unwrap());
    Duration::from_secs(seconds) + Duration::from_micros(micros)
}
