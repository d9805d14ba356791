//! The round trips of fifteen clients that compete for keys, on three nodes with disks.

use std::time::Duration;

use piccolo_schema::key_slot::slot_of;
use piccolo_sim::reply::Value;
use piccolo_sim::world::World;

use crate::SECOND;
use crate::fixture::Fixture;

const ROUND_TRIP: Duration = Duration::from_millis(2);
const CLIENTS: usize = 15;

/// `$0` to `$3` are shared keys, and `$own` is a key of the client. Only `$own` is undeclared.
const JOB: &str = "EVAL local\tid=redis.call('INCR',KEYS[1])redis.call('HEXISTS',KEYS[2],'paused')\
    redis.call('HSET',ARGV[1],'id',id)redis.call('LPUSH',KEYS[3],id)\
    redis.call('RPOPLPUSH',KEYS[3],KEYS[4])redis.call('LREM',KEYS[4],-1,id)\
    return(redis.call('DEL',ARGV[1])) 4 $0 $1 $2 $3 $own";
const ONE_HOT_KEY: &str = "MULTI; INCR {$own}count; INCR $0; EXEC";
/// Its first conflict is at a key that it only reads.
const ENQUEUE: &str = "EVAL redis.call('HEXISTS',KEYS[1],'paused')\
    local\tid=redis.call('INCR',KEYS[2])redis.call('HSET',ARGV[1],'id',id)\
    redis.call('RPUSH',KEYS[3],id)return(id) 3 $0 $1 $2 $own";

struct Cluster {
    world: World,
    /// The shared keys, and then those of the clients. Each has its own slot.
    keys: Vec<String>,
    clients: Vec<usize>,
    /// Clients that pop from `$2` while the others run, each with the number of its commands.
    workers: Vec<(usize, usize)>,
}

impl Cluster {
    /// The leaders of the keys, and the clients, are spread over so many hosts.
    fn new(shards: u16, leader_hosts: usize, client_hosts: usize) -> Self {
        let mut world = World::with_replicas(1, &[shards; 3], 3);
        world.give_drives(Some(16 << 20));
        world.form_cluster();
        let delay = ROUND_TRIP.as_micros() as u64 / 2;
        world.set_links((delay, delay), 1 << 20);
        let mut leaders = world.served_by();
        let mut led_by = |host| {
            let slot = |key: &String| slot_of(key.as_bytes()).index();
            let mut keys = (0..10_000).map(|number| format!("key{number}"));
            keys.find(|key| leaders[slot(key)].take_if(|it| *it == host).is_some())
        };
        let keys = (0..4 + CLIENTS).map(|at| led_by(at % leader_hosts).expect("a key")).collect();
        let clients = (0..CLIENTS).map(|at| world.add_scripted_client(at % client_hosts)).collect();
        Self { world, keys, clients, workers: Vec::new() }
    }

    fn send(&mut self, client: usize, pipeline: &str) {
        let expand = |text: String, at: usize| text.replace(&format!("${at}"), &self.keys[at]);
        let text = (0..4).fold(pipeline.replace("$own", &self.keys[4 + client % CLIENTS]), expand);
        self.world.clients[client].workload.pipeline_depth = 1 << 20;
        self.world.send_commands(client, &text);
    }

    /// Each client sends `pipeline` again as soon as it has the replies. Returns the mean round
    /// trips, and each client's replies.
    fn repeat(&mut self, pipeline: &str) -> (f64, Vec<Vec<Value>>) {
        const ROUND_TRIPS: u32 = 600;
        let (clients, length) = (self.clients.clone(), pipeline.split("; ").count());
        let mut sent = [0; CLIENTS];
        for _ in 0..10 * ROUND_TRIPS {
            for (client, sent) in clients.iter().zip(&mut sent) {
                if self.world.clients[*client].replies.len() == *sent * length {
                    self.send(*client, pipeline);
                    *sent += 1;
                }
            }
            self.continue_workers();
            self.world.run(ROUND_TRIP / 10);
        }
        self.world.run(SECOND);
        let replies = clients.iter().map(|it| std::mem::take(&mut self.world.clients[*it].replies));
        let answered = sent.iter().sum::<usize>() - CLIENTS;
        (f64::from(ROUND_TRIPS) * CLIENTS as f64 / answered as f64, replies.collect())
    }

    fn continue_workers(&mut self) {
        for (at, (worker, sent)) in self.workers.clone().into_iter().enumerate() {
            if self.world.clients[worker].replies.len() == sent {
                self.send(worker, "BLPOP $2 0");
                self.workers[at].1 += 1;
            }
        }
    }

    fn round_trips(&mut self, pipeline: &str) -> f64 {
        let (mean, replies) = self.repeat(pipeline);
        let error = replies.iter().flatten().find(|it| matches!(it, Value::Error(_)));
        assert_eq!(error, None);
        mean
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn competing_clients_take_few_round_trips_also_while_a_worker_is_blocked() {
    let mut excessive = Vec::new();
    for (setup @ (shards, leader_hosts, client_hosts), limits) in [
        ((1, 1, 1), [5.0, 6.0, 6.0]),
        ((1, 1, 3), [7.0, 7.0, 7.0]),
        ((2, 1, 3), [7.0, 7.0, 7.0]),
        ((1, 3, 3), [13.0, 13.0, 14.0]),
    ] {
        let mut cluster = Cluster::new(shards, leader_hosts, client_hosts);
        let [multi, job] = [ONE_HOT_KEY, JOB].map(|it| cluster.round_trips(it));
        let worker = cluster.world.add_scripted_client(1);
        cluster.send(worker, "BRPOP $2 0");
        cluster.world.run(10 * ROUND_TRIP);
        let means = [multi, job, cluster.round_trips(JOB)];
        assert_eq!(cluster.world.clients[worker].replies, []);
        println!("shards, hosts of leaders, hosts of clients {setup:?}: {means:.1?}");
        excessive.extend(means.iter().zip(limits).any(|(it, max)| *it > max).then_some(setup));
    }
    assert_eq!(excessive, []);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn each_script_of_a_batch_has_the_permissions_of_its_user() {
    let mut cluster = Cluster::new(1, 1, 3);
    let clients = cluster.clients.clone();
    for client in &clients[..3] {
        cluster.send(*client, "ACL SETUSER limited on >secret ~* +@all -del");
    }
    cluster.world.run(3 * SECOND);
    clients.iter().step_by(2).for_each(|it| cluster.send(*it, "AUTH limited secret"));
    cluster.world.run(SECOND);
    for client in clients {
        let replies = std::mem::take(&mut cluster.world.clients[client].replies);
        assert!(!replies.iter().any(|it| matches!(it, Value::Error(_))), "{replies:?}");
    }
    let (mean, replies) = cluster.repeat(JOB);
    assert!(mean < 18.0, "{mean} round trips");
    for (at, replies) in replies.iter().enumerate() {
        let is_right = |reply: &&Value| match reply {
            Value::Error(text) => at % 2 == 0 && text.contains("'del'"),
            _ => at % 2 == 1,
        };
        assert_eq!(replies.iter().find(|it| !is_right(it)), None, "client {at}");
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn producers_take_few_round_trips_with_slow_fsyncs_and_each_job_reaches_one_worker() {
    let mut excessive = Vec::new();
    for (setup @ (shards, client_hosts, workers), limit) in [
        ((1, 1, 0), 5.7),
        ((1, 3, 0), 6.3),
        ((2, 3, 0), 6.9),
        ((1, 1, 45), 4.1),
        ((1, 3, 15), 5.9),
        // Each job finds a blocked worker, and a batch takes a round trip to wake its workers.
        ((1, 3, 45), 8.2),
        ((2, 3, 45), 8.2),
    ] {
        let mut cluster = Cluster::new(shards, 1, client_hosts);
        for host in 0..3 {
            cluster.world.set_fsync_time(host, 2 * ROUND_TRIP);
            // By default, the simulated WAL thread adds up to two round trips at random.
            cluster.world.drive(host).work_micros = 100..=100;
        }
        let worker = |at| (cluster.world.add_scripted_client(at % client_hosts), 0);
        cluster.workers = (0..workers).map(worker).collect();
        let (mean, replies) = cluster.repeat(ENQUEUE);
        println!("shards, hosts of clients, workers {setup:?}: {mean:.1}");
        excessive.extend((mean > limit).then_some(setup));
        let reader = cluster.clients[0];
        cluster.send(reader, "LRANGE $2 0 -1");
        cluster.world.run(SECOND);
        let mut jobs = Vec::new();
        for client in cluster.workers.iter().map(|it| it.0).chain([reader]) {
            for reply in &cluster.world.clients[client].replies {
                let Value::Array(Some(items)) = reply else { panic!("{reply:?}") };
                jobs.extend(items.iter().filter_map(|it| it.text()?.parse::<usize>().ok()));
            }
        }
        jobs.sort_unstable();
        assert_eq!(jobs, (1..=replies.iter().flatten().count()).collect::<Vec<_>>(), "{setup:?}");
    }
    assert_eq!(excessive, []);
}
