//! Commands on many slots send their requests to shards, so the number of keys does not matter.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use piccolo_schema::arena::Arena;
use piccolo_schema::framing::frame_bytes;
use piccolo_schema::key_slot::slot_of;
use piccolo_schema::link::{self, Item};
use piccolo_sim::reply::Value;
use piccolo_sim::world::World;

use crate::SECOND;
use crate::fixture::Fixture;

/// Of the six shards, those on other nodes than the client's.
const PEER_SHARDS: usize = 4;
const KEYS: usize = 100;
/// Long enough for a command to block.
const PAUSE: Duration = Duration::from_millis(20);

struct Cluster {
    world: World,
    client: usize,
}

/// The text for each number below `count`, which replaces `#`.
fn each(text: &str, count: usize, separator: &str) -> String {
    (0..count).map(|it| text.replace('#', &it.to_string())).collect::<Vec<_>>().join(separator)
}

impl Cluster {
    fn new() -> Self {
        let mut world = World::with_replicas(1, &[2; 3], 3);
        world.form_cluster();
        world.set_links((200, 300), 1 << 24);
        let client = world.add_scripted_client(0);
        world.run(SECOND);
        Self { world, client }
    }

    /// Connects clients to the first `hosts` hosts.
    fn workers(&mut self, count: usize, hosts: usize) -> Vec<usize> {
        let workers: Vec<_> =
            (0..count).map(|it| self.world.add_scripted_client(it % hosts)).collect();
        self.call_all(&workers, "PING");
        workers
    }

    fn send(&mut self, clients: &[usize], commands: &str) {
        for client in clients {
            self.world.send_commands(*client, commands);
        }
    }

    fn receive(&mut self, client: usize) -> Value {
        self.world.await_replies(client, 1, Duration::from_micros(200), 10 * SECOND);
        let reply = self.world.clients[client].replies.remove(0);
        assert!(!matches!(reply, Value::Error(_)), "{reply:?}");
        reply
    }

    fn call_all(&mut self, clients: &[usize], command: &str) -> Vec<Value> {
        self.send(clients, command);
        clients.iter().map(|client| self.receive(*client)).collect()
    }

    /// Returns the last reply.
    fn call(&mut self, commands: &str) -> Value {
        self.send(&[self.client], commands);
        let mut replies: Vec<_> = commands.split("; ").map(|_| self.receive(self.client)).collect();
        replies.pop().expect("a command")
    }

    /// Asserts that nodes send each other at most so many requests for `action`, apart from pings.
    #[expect(clippy::print_stdout, reason = "--nocapture shows the counts")]
    fn within<R>(&mut self, requests_max: usize, action: impl FnOnce(&mut Self) -> R) -> R {
        self.world.run(PAUSE);
        self.world.network.capture = Some(BTreeMap::new());
        let result = action(self);
        self.world.run(PAUSE);
        let mut requests = BTreeMap::<String, usize>::new();
        for stream in self.world.network.capture.take().expect("it was set").values() {
            let mut rest = &stream[..];
            while let Some(frame) =
                frame_bytes(rest).expect("frames").and_then(|it| rest.split_off(..it))
            {
                link::read(frame, &mut Arena::default(), |item| {
                    if let Item::Request { request, .. } = item
                        && !request.body.ends_with(b"PING\r\n")
                    {
                        let start =
                            request.body.iter().take(22).filter(|it| it.is_ascii_alphabetic());
                        *requests.entry(start.map(|it| char::from(*it)).collect()).or_default() +=
                            1;
                    }
                })
                .expect("a valid frame");
            }
        }
        let count: usize = requests.values().sum();
        println!("{count} requests: {requests:?}");
        assert!((1..=requests_max).contains(&count), "{count} > {requests_max}: {requests:?}");
        result
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn counting_and_listing_keys_asks_shards() {
    let mut cluster = Cluster::new();
    cluster.call(&format!("MSET {}", each("key# 1", 1000, " ")));
    assert_eq!(cluster.within(PEER_SHARDS, |it| it.call("DBSIZE")), Value::Integer(1000));
    for (command, words) in [("KEYS *", 1000), ("SCAN 0 COUNT 5000", 1001), ("KEYS key1?", 10)] {
        let reply = cluster.within(4 * PEER_SHARDS, |it| it.call(command));
        assert_eq!(BTreeSet::from_iter(reply.words()).len(), words, "{command}");
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_job_in_one_of_many_keys_costs_a_few_requests_per_shard() {
    let mut cluster = Cluster::new();
    let [lists, sets, streams, new] = ["q#", "z#", "s#", ">"].map(|it| each(it, KEYS, " "));
    let group = |options| format!("XREADGROUP GROUP g c {options} STREAMS {streams} {new}");
    cluster.call(&each("XGROUP CREATE s# g 0 MKSTREAM", KEYS, "; "));
    cluster.call(&group("BLOCK 1"));
    for (push, pop) in [
        ("XADD s90 * f job", group("BLOCK 0")),
        ("XADD s90 * f job", group("COUNT 1")),
        ("XADD s90 * f job", format!("XREAD STREAMS {streams} {}", each("0", KEYS, " "))),
        ("LPUSH q90 job", format!("BRPOP {lists} 0")),
        ("LPUSH q90 job", format!("LMPOP {KEYS} {lists} LEFT")),
        ("ZADD z90 1 job", format!("BZMPOP 0 {KEYS} {sets} MIN")),
        ("ZADD z90 1 job", format!("ZMPOP {KEYS} {sets} MIN")),
    ] {
        cluster.call(push);
        let reply = cluster.within(5 * PEER_SHARDS, |it| it.call(&pop));
        assert!(reply.words().contains(&"job"), "{reply:?} for {pop}");
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_reader_of_many_streams_gets_only_the_entries_after_its_start() {
    let mut cluster = Cluster::new();
    let reader = cluster.workers(1, 1);
    cluster.call(&each("XADD s# 1 f old", KEYS, "; "));
    let [streams, ids] = ["s#", "$"].map(|it| each(it, KEYS, " "));
    let reply = cluster.within(6 * PEER_SHARDS, |it| {
        it.send(&reader, &format!("XREAD BLOCK 0 STREAMS {streams} {ids}"));
        it.world.run(PAUSE);
        it.call("XADD s50 2 f new");
        it.receive(reader[0])
    });
    assert_eq!(reply.words(), ["s50", "2-0", "f", "new"]);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn workers_that_start_together_take_the_first_jobs_without_trying_each() {
    let mut cluster = Cluster::new();
    let workers = cluster.workers(KEYS, 3);
    cluster.call(&each("LPUSH q# #", 2 * KEYS, "; "));
    let pop = format!("BRPOP {} 0", each("q#", 2 * KEYS, " "));
    let replies = cluster.within(KEYS * PEER_SHARDS, |it| it.call_all(&workers, &pop));
    let jobs: BTreeSet<usize> = replies.iter().map(|it| it.words()[1].parse().unwrap()).collect();
    assert_eq!(jobs, (0..KEYS).collect());
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_push_wakes_only_the_oldest_worker_of_many_queues_also_at_new_leaders() {
    for has_failover in [false, true] {
        let mut cluster = Cluster::new();
        let workers = cluster.workers(20, 2);
        for worker in &workers {
            let pop = format!("BRPOP {} 0", each("q#", KEYS, " "));
            cluster.within(3 * PEER_SHARDS, |it| it.send(&[*worker], &pop));
        }
        if has_failover {
            cluster.world.kill(2);
            cluster.world.run(5 * SECOND);
        }
        for (queue, worker) in (0..KEYS).rev().zip(workers) {
            cluster.within(5 * PEER_SHARDS, |it| it.call(&format!("LPUSH q{queue} job")));
            assert_eq!(cluster.receive(worker).words(), [&format!("q{queue}"), "job"]);
        }
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn only_a_mover_that_gets_an_element_runs_a_transaction() {
    let mut cluster = Cluster::new();
    let workers = cluster.workers(200, 3);
    cluster.call("LPUSH jobs first");
    cluster.within(3 * workers.len(), |it| {
        it.send(&workers, "BLMOVE jobs busy RIGHT LEFT 0");
        it.world.run(5 * PAUSE);
    });
    cluster.within(16, |it| it.call("LPUSH jobs second"));
    assert_eq!(cluster.call("LRANGE busy 0 -1").words(), ["second", "first"]);
}

/// One of the lists has an element at every instant.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_pop_that_locks_no_empty_key_finds_an_element_that_moves_between_its_keys() {
    let mut cluster = Cluster::new();
    let mover = cluster.workers(2, 2)[1];
    for round in 0..60 {
        let (from, to) = (round % 12, (round + 5) % 12);
        cluster.call(&format!("LPUSH q{from} job"));
        cluster.send(&[cluster.client], &format!("LMPOP 12 {} LEFT", each("q#", 12, " ")));
        cluster.world.run(Duration::from_micros(round * 10));
        cluster.call_all(&[mover], &format!("LMOVE q{from} q{to} LEFT LEFT"));
        let reply = cluster.receive(cluster.client);
        assert!(reply.words().contains(&"job"), "{reply:?} in round {round}");
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn workers_skip_no_key_that_was_never_empty() {
    let mut cluster = Cluster::new();
    let (workers, pusher) = (cluster.workers(8, 1), cluster.workers(2, 2)[1]);
    for round in 0..200 {
        let urgent = format!("urgent{round}");
        cluster.call(&format!("RPUSH {urgent} a; RPUSH mail {}", each("#", 8, " ")));
        cluster.send(&workers, &format!("BLPOP empty {urgent} mail 0"));
        cluster.world.run(Duration::from_micros(round * 10));
        let length = cluster.call_all(&[pusher], &format!("RPUSH {urgent} {}", each("#", 8, " ")));
        for worker in &workers {
            let reply = cluster.receive(*worker);
            let was_empty = length[0] == Value::Integer(8);
            assert!(was_empty || reply.words()[0] == urgent, "{reply:?} in round {round}");
        }
    }
}

/// The push comes at every stage of the rounds.
#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn workers_that_pop_in_parallel_skip_no_key_that_was_never_empty() {
    let mut cluster = Cluster::new();
    let (workers, pusher) = (cluster.workers(12, 1), cluster.workers(2, 2)[1]);
    let mut lengths = BTreeSet::new();
    for round in 0..200 {
        let (queue, urgent) = (format!("q{round}:#"), format!("q{round}:2"));
        cluster.call(&each(&format!("RPUSH {queue} #"), 12, "; "));
        cluster.send(&workers, &format!("BLPOP empty {} 0", each(&queue, 12, " ")));
        cluster.world.run(Duration::from_micros(round * 30));
        let length = cluster.call_all(&[pusher], &format!("RPUSH {urgent} {}", each("2", 12, " ")));
        let was_empty = length[0] == Value::Integer(12);
        lengths.insert(was_empty);
        for worker in &workers {
            let reply = cluster.receive(*worker);
            let is_early = ["0", "1", "2"].contains(&reply.words()[1]);
            assert!(was_empty || is_early, "{reply:?} in round {round}");
        }
    }
    assert_eq!(lengths.len(), 2, "pushes must come before and after the pops");
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn workers_with_different_keys_and_counts_share_rounds() {
    let mut cluster = Cluster::new();
    let workers = cluster.workers(KEYS, 3);
    cluster.call(&each("ZADD z# 1 a 2 b", KEYS, "; "));
    let keys: BTreeSet<_> = cluster.within(2 * KEYS * PEER_SHARDS, |it| {
        for (at, worker) in workers.iter().enumerate() {
            let keys: Vec<_> = (0..KEYS).map(|key| format!("z{}", (key + at % 7) % KEYS)).collect();
            let (keys, count) = (keys.join(" "), 2 + at % 3);
            it.send(&[*worker], &format!("BZMPOP 0 {} own{at} {keys} MIN COUNT {count}", KEYS + 1));
        }
        workers.iter().map(|worker| it.receive(*worker).words()[0].to_string()).collect()
    });
    assert_eq!(keys.len(), KEYS);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_node_that_dies_during_a_round_leaves_no_key_held() {
    for delay_micros in (1500..6000).step_by(750) {
        let mut cluster = Cluster::new();
        let workers = cluster.workers(60, 3);
        cluster.call(&each("LPUSH q# #", KEYS, "; "));
        cluster.send(&workers, &format!("BRPOP {} 0", each("q#", KEYS, " ")));
        cluster.world.run(Duration::from_micros(delay_micros));
        cluster.world.kill(2);
        let survivors = workers.chunks(3).flat_map(|it| &it[..2]);
        let jobs: BTreeSet<_> = survivors.map(|it| cluster.receive(*it).words().concat()).collect();
        assert_eq!(jobs.len(), 40, "after {delay_micros} microseconds");
        cluster.world.run(3 * SECOND);
        let start = cluster.world.time.now;
        cluster.call(&each("LPUSH q# #", KEYS, "; "));
        assert!(cluster.world.time.now < start + SECOND / 2, "the pushes have waited");
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_skipped_stream_counts_as_read() {
    let mut cluster = Cluster::new();
    let nodes = cluster.workers(3, 3);
    let [streams, new, first] = ["s#", ">", "0"].map(|it| each(it, KEYS, " "));
    cluster.call(&each("XGROUP CREATE s# g 0 MKSTREAM", KEYS, "; "));
    let hits = |cluster: &mut Cluster| -> usize {
        cluster.world.run(SECOND);
        let pages = cluster.call_all(&nodes, "INFO stats");
        let lines = pages.iter().flat_map(|it| it.words()[0].lines());
        lines.filter_map(|it| it.strip_prefix("keyspace_hits:")?.parse::<usize>().ok()).sum()
    };
    for option in ["BLOCK 1", "COUNT 1"] {
        let before = hits(&mut cluster);
        cluster.call(&format!("XREAD {option} STREAMS {streams} {first}"));
        assert_eq!(hits(&mut cluster) - before, KEYS, "{option}");
        let read = format!("XREADGROUP GROUP g c {option} STREAMS {streams} {new}");
        cluster.call(&read);
        cluster.world.run(SECOND / 2);
        cluster.within(5 * PEER_SHARDS, |it| it.call(&read));
        let Value::Array(Some(all)) = cluster.call("XINFO CONSUMERS s50 g") else { panic!() };
        let Value::Array(Some(fields)) = &all[0] else { panic!("{all:?}") };
        assert!(matches!(fields[5], Value::Integer(..100)), "{fields:?} after {option}");
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_woken_move_does_not_fill_a_key_that_a_round_skips() {
    let mut cluster = Cluster::new();
    let (workers, mut outcomes) = (cluster.workers(12, 1), BTreeSet::new());
    let others = cluster.workers(6, 3);
    for round in 0..200 {
        let (mover, pusher) = (others[round % 3], others[3 + round % 3]);
        let (queue, urgent) = (format!("q{round}:#"), format!("q{round}:2"));
        cluster.send(&[mover], &format!("BLMOVE {{{urgent}}}x {urgent} LEFT RIGHT 0"));
        cluster.call(&each(&format!("RPUSH {queue} #"), 12, "; "));
        cluster.send(&workers, &format!("BLPOP empty {} 0", each(&queue, 12, " ")));
        cluster.world.run(Duration::from_micros(round as u64 * 30));
        cluster.send(&[pusher], &format!("RPUSH {{{urgent}}}x 2"));
        cluster.send(&[pusher], &format!("LLEN {urgent}"));
        let [.., length] = [mover, pusher, pusher].map(|it| cluster.receive(it));
        let had_two = length == Value::Integer(2);
        outcomes.insert(had_two);
        for worker in &workers {
            let is_last = cluster.receive(*worker).words()[1] == "11";
            assert!(!(had_two && is_last), "an urgent job was skipped in round {round}");
        }
    }
    assert_eq!(outcomes.len(), 2, "moves must come before and after the pops");
}

/// Workers at `host` compete for two jobs per queue. After `delay`, the first queue's leader dies.
/// Returns the keys, the workers, and two idle clients of the third host.
fn kill_during_pops(
    worker_count: usize,
    host: usize,
    delay: Duration,
) -> (Cluster, [String; 9], Vec<usize>, [usize; 2]) {
    let mut cluster = Cluster::new();
    let clients = cluster.workers(2 * worker_count, 2);
    let workers: Vec<_> = clients.chunks(2).map(|it| it[host]).collect();
    let mut names = (0..1000).map(|it| format!("q{it}"));
    let keys = [0, 2, 1, 0, 2, 1, 0, 1, 2].map(|leader| {
        let fits = |key: &String| cluster.world.server_of(slot_of(key.as_bytes())) == Some(leader);
        names.find(fits).expect("each host leads slots")
    });
    for key in &keys[1..] {
        cluster.call(&format!("RPUSH {key} a b"));
    }
    // All workers must join one round. A smaller one would empty the first queue without a hold.
    let stall = Duration::from_millis(1);
    cluster.world.stall_shards(host, stall);
    cluster.send(&workers, &format!("BLPOP {} 0", keys.join(" ")));
    cluster.world.run(stall + delay);
    cluster.world.network.capture = Some(BTreeMap::new());
    cluster.world.kill(2);
    cluster.world.run(PAUSE);
    (cluster, keys, workers, [clients[1 - host], clients[3 - host]])
}

/// The pops of the first queue are lost, and all workers disconnect before they learn that.
fn disconnect_during_failover(worker_count: usize, host: usize, delay: Duration) {
    let (mut cluster, keys, workers, _) = kill_during_pops(worker_count, host, delay);
    for worker in workers {
        cluster.world.close_pipeline(worker);
    }
    cluster.world.run(3 * SECOND);
    for key in &keys[2..] {
        let jobs = cluster.call(&format!("LRANGE {key} 0 -1"));
        assert_eq!(jobs.words(), ["a", "b"], "{key} without workers, after {delay:?}");
    }
}

/// A client of the third host refills the first queue. Returns whether a pop was undone.
fn refill_during_failover(worker_count: usize, host: usize, delay: Duration) -> bool {
    let (mut cluster, keys, workers, [pusher, reader]) =
        kill_during_pops(worker_count, host, delay);
    let (urgent, later) = (&keys[1], &keys[2..]);
    cluster.send(&[reader], &format!("LLEN {}", later[0]));
    let push = format!("RPUSH {urgent} {}", each("#", worker_count, " "));
    let was_never_empty =
        cluster.call_all(&[pusher], &push) != [Value::Integer(worker_count as i64)];
    let replies: Vec<_> = workers.iter().map(|it| cluster.receive(*it)).collect();
    if was_never_empty {
        assert!(replies.iter().all(|it| it.words()[0] == urgent), "{replies:?} after {delay:?}");
        assert_eq!(cluster.receive(reader), Value::Integer(2), "a pop was seen after {delay:?}");
        for key in later {
            let jobs = cluster.call(&format!("LRANGE {key} 0 -1"));
            assert_eq!(jobs.words(), ["a", "b"], "{key} after {delay:?}");
        }
    }
    let streams = cluster.world.network.capture.take().expect("it was set");
    let was_undone =
        streams.values().any(|it| String::from_utf8_lossy(it).contains("BLOCKED.RETURN"));
    if was_undone && was_never_empty {
        disconnect_during_failover(worker_count, host, delay);
    }
    was_undone
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn workers_skip_no_key_whose_pops_are_lost_with_its_leader() {
    // Only the larger group holds its keys.
    for worker_count in [3, 16] {
        // The push comes first if its own host takes over.
        let cases = (1000..6000).step_by(200).map(Duration::from_micros).zip([0, 1].repeat(13));
        let undone = cases.filter(|it| refill_during_failover(worker_count, it.1, it.0)).count();
        assert!(undone > 0 || worker_count == 3, "no failure came between a hold and its pops");
    }
}
