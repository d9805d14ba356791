//! The round trips of scripts across slots. `--nocapture` shows the figures.

use piccolo_sim::reply::Value;

use super::{CLIENTS, Cluster, PAUSE, Pipeline, eval, mean_round_trips, multi, numbers, replies};
use crate::SECOND;

const BENCHMARK: &str = include_str!("../../../../bench/deployed/operations.py");
/// Nodes and shards. Only the first two sizes run without `PICCOLO_FULL`.
const SIZES: [(usize, u16); 6] = [(4, 4), (6, 1), (4, 1), (6, 4), (12, 1), (12, 4)];
/// The operations of each client.
const REPEATS: usize = 16;

fn is_full() -> bool {
    std::env::var_os("PICCOLO_FULL").is_some()
}

fn benchmark_script(name: &str) -> &'static str {
    let (_, rest) = BENCHMARK.split_once(&format!("\n{name} = ")).expect("a constant");
    rest.split(r#"""""#).nth(1).expect("a string")
}

/// The benchmark's script, with another last statement.
fn job(ending: &str) -> String {
    let (body, _) = benchmark_script("JOB_SCRIPT").rsplit_once("return").expect("a result");
    eval(&format!("{body}{ending}"), "5 q:meta q:id q:wait q:active q:events q: data")
}

fn job_as_transaction(number: usize) -> Pipeline {
    let calls = "HGET q:meta paused; INCR q:id; HSET q:# payload data; RPUSH q:wait #; \
        LMOVE q:wait q:active LEFT RIGHT; HGET q:# payload; DEL q:#; LREM q:active 1 #; \
        XADD q:events MAXLEN ~ 100 * completed #";
    multi(calls.split("; ").map(|it| it.replace('#', &number.to_string())))
}

/// No id is missing or repeated.
fn assert_consecutive(mut ids: Vec<i64>) {
    ids.sort_unstable();
    assert!(ids.windows(2).all(|it| it[1] == it[0] + 1), "{ids:?}");
}

impl Cluster {
    fn time(&mut self, clients: &[usize], pipeline: impl Fn(usize) -> Pipeline) -> f64 {
        mean_round_trips(&self.repeat(clients, REPEATS, pipeline))
    }

    /// There are enough workers that every result finds a blocked one.
    fn time_with_workers(&mut self, clients: &[usize]) -> f64 {
        let script = vec![job("redis.call('RPUSH', 'q:done', taken) return string.len(payload)")];
        let (workers, pop) = (self.connect(2 * CLIENTS), vec!["BLPOP q:done 0".to_owned()]);
        let producers = clients.iter().map(|it| (*it, vec![script.clone(); REPEATS]));
        let workers = workers.iter().map(|it| (*it, vec![pop.clone(); REPEATS / 2]));
        let answers = self.run(&producers.chain(workers).collect::<Vec<_>>());
        assert_eq!(replies(&answers[..CLIENTS]).find(|it| **it != Value::Integer(4)), None);
        assert_consecutive(replies(&answers[CLIENTS..]).map(|it| numbers(it)[0]).collect());
        mean_round_trips(&answers[..CLIENTS])
    }

    /// Sends `command` with `item` for each number below `count`, which replaces `#`.
    fn fill(&mut self, client: usize, command: &str, item: &str, count: usize) {
        let items: Vec<_> = (0..count).map(|it| item.replace('#', &it.to_string())).collect();
        for items in items.chunks(2000) {
            self.call(client, &format!("{command} {}", items.join(" ")));
        }
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_script_of_a_queue_takes_few_round_trips_at_any_size() {
    let (script, mut excessive) = (job("return string.len(payload)"), Vec::new());
    let buckets = |user| {
        let arguments = format!("3 quota:site quota:api user:{user} 1000000");
        vec![eval(benchmark_script("BUCKETS_SCRIPT"), &arguments)]
    };
    for &size @ (nodes, shards) in &SIZES[..if is_full() { SIZES.len() } else { 2 }] {
        let mut cluster = Cluster::deployed(nodes, shards);
        let clients = cluster.connect(CLIENTS);
        let mut rows = vec![
            ("script", cluster.time(&clients, |_| vec![script.clone()]), 12.0),
            ("MULTI", cluster.time(&clients, job_as_transaction), 12.0),
            ("workers", cluster.time_with_workers(&clients), 15.0),
            ("buckets", cluster.time(&clients, buckets), 35.0),
        ];
        let backlog = if is_full() && size == SIZES[1] { 1_000_000 } else { 10_000 };
        cluster.fill(clients[0], "RPUSH q:wait", "old#", backlog);
        cluster.repeat(&clients, REPEATS, |id| vec![format!("HSET q:old{id} payload data")]);
        rows.push(("backlog", cluster.time(&clients, |_| vec![script.clone()]), 12.0));
        println!("nodes and shards {size:?}, round trips and limits: {rows:.1?}");
        excessive.extend(rows.into_iter().filter(|it| it.1 > it.2).map(|it| (size, it)));
    }
    assert_eq!(excessive, []);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_queue_keeps_its_batches_on_slow_links_and_after_a_stall() {
    let script = job("return added");
    let mut cluster = Cluster::deployed(6, 1);
    let clients = cluster.connect(CLIENTS);
    cluster.repeat(&clients, 2, |_| vec![script.clone()]);
    for millis in [20, 50] {
        cluster.world.network.conditions.delay_micros = (millis * 250, millis * 750);
        cluster.world.stall_shards(3, SECOND * 3 / 2);
        let answers = cluster.repeat(&clients, 6, |_| vec![script.clone()]);
        assert_consecutive(replies(&answers).flat_map(numbers).collect());
        let mean = mean_round_trips(&answers) / millis as f64;
        assert!(mean < 25.0, "{mean} round trips of {millis} ms");
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn pipelined_scripts_share_round_trips_and_keep_their_order() {
    let source = "local id = redis.call('INCR', KEYS[1]) redis.call('HSET', 'bull:a:' .. id, 1, 2) \
        redis.call('RPUSH', KEYS[2], id) redis.call('LPOP', KEYS[2]) return id";
    let (two_groups, job) = (eval(source, "2 bull:a:id bull:b:wait"), job("return added"));
    let (mut cluster, mut excessive) = (Cluster::deployed(6, 1), Vec::new());
    for (name, script) in [("job", job), ("two key groups", two_groups)] {
        // Alone, each script would take at least four round trips.
        for (connections, depth, limit) in [(1, 16, 15.0), (4, 16, 25.0), (CLIENTS, 1, 12.0)] {
            let clients = cluster.connect(connections);
            let answers = cluster.repeat(&clients, 8, |_| vec![script.clone(); depth]);
            for of_client in answers.chunks(1) {
                assert!(replies(of_client).flat_map(numbers).is_sorted(), "{of_client:?}");
            }
            assert_consecutive(replies(&answers).flat_map(numbers).collect());
            let mean = mean_round_trips(&answers);
            println!("{name}, {connections} pipelines of {depth}: {mean:.1} round trips");
            excessive.extend((mean > limit).then_some((name, connections)));
        }
    }
    assert_eq!(excessive, []);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn transactions_that_publish_share_round_trips_and_keep_their_order() {
    let (mut cluster, mut excessive) = (Cluster::deployed(6, 1), Vec::new());
    let subscriber = cluster.connect(1)[0];
    cluster.listen(subscriber, "PSUBSCRIBE news");
    let transaction = |id: usize| {
        let commands = ["SET job:# data", "RPUSH jobs #", "PUBLISH news #"];
        multi(commands.map(|it| it.replace('#', &id.to_string())))
    };
    for (connections, depth, limit) in [(CLIENTS, 1, 35.0), (4, 16, 35.0)] {
        let clients = cluster.connect(connections);
        let pipeline = |at| (at * depth..(at + 1) * depth).flat_map(transaction).collect();
        let answers = cluster.repeat(&clients, 8, pipeline);
        for of_client in answers.chunks(1) {
            let results = replies(of_client).map(numbers).filter(|it| !it.is_empty());
            let (lengths, receivers): (Vec<_>, Vec<_>) = results.map(|it| (it[0], it[1])).unzip();
            assert!(lengths.is_sorted(), "{lengths:?}");
            assert_eq!(receivers, vec![1; 8 * depth]);
        }
        let committed = numbers(&cluster.call(clients[0], "LPOP jobs 10000"));
        let messages = cluster.take_replies(subscriber);
        assert_eq!(messages.iter().flat_map(numbers).collect::<Vec<_>>(), committed);
        let mean = mean_round_trips(&answers);
        println!("MULTI with PUBLISH, {connections} pipelines of {depth}: {mean:.1} round trips");
        excessive.extend((mean > limit).then_some(connections));
    }
    assert_eq!(excessive, [0; 0]);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_script_changes_many_keys_in_few_rounds_and_their_clients_get_no_error() {
    let key_count = if is_full() { 20_000 } else { 2000 };
    let mut cluster = Cluster::deployed(6, 1);
    let clients = cluster.connect(3);
    cluster.fill(clients[0], "MSET", "page:# 0", key_count);
    cluster.fill(clients[0], "SADD pages", "page:#", key_count);
    for (search, value) in [("'SMEMBERS', 'pages'", 10), ("'KEYS', 'page:*'", 110)] {
        let source = format!(
            "local count = 0 for _, key in ipairs(redis.call({search})) do \
            redis.call('INCR', key) redis.call('APPEND', key, 0) \
            count = count + redis.call('EXPIRE', key, 1000) end return count"
        );
        let (started_at, rounds_before) = (cluster.world.time.now, cluster.rounds());
        cluster.send(clients[0], &[eval(&source, "0")]);
        while cluster.world.clients[clients[0]].in_flight() > 0 {
            let key = cluster.world.time.random_below(key_count);
            let commands = [format!("GET page:{key}"), format!("INCRBY page:{key} 0")];
            cluster.repeat(&clients[1..], 1, |at| vec![commands[at].clone()]);
        }
        let (time, rounds) =
            (cluster.world.time.now.since(started_at), cluster.rounds() - rounds_before);
        println!("{key_count} keys from {search}: {rounds} rounds in {time:?}");
        assert_eq!(cluster.take_replies(clients[0]), [Value::Integer(key_count as i64)]);
        // A script that runs call by call counts no rounds.
        assert!((1..=10).contains(&rounds) && time.as_millis() < 300);
        let keys: Vec<_> = (0..key_count).map(|it| format!("page:{it}")).collect();
        let values = cluster.call(clients[0], &format!("MGET {}", keys.join(" ")));
        assert_eq!(numbers(&values), vec![value; key_count]);
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_loop_of_pops_and_a_loop_after_a_transfer_take_few_rounds() {
    const ELEMENTS: usize = 300;
    let work = "redis.call('HSET', 'job:' .. id, 'state', 'new') n = n + 1";
    let shapes = [
        format!(
            "while true do local id = redis.call('LPOP', 'list') \
             if not id then break end {work} end"
        ),
        "while redis.call('RPOPLPUSH', 'list', 'other') do n = n + 1 end".to_owned(),
        format!(
            "redis.call('RENAME', 'list', 'other') \
             for _, id in ipairs(redis.call('LRANGE', 'other', 0, -1)) do {work} end"
        ),
    ];
    let mut cluster = Cluster::deployed(4, 1);
    let clients = cluster.connect(2);
    for shape in shapes {
        // The second call starts with what the first has learned.
        for client in clients.iter().flat_map(|client| [*client; 2]) {
            cluster.call(client, "DEL other");
            cluster.fill(client, "RPUSH list", "#", ELEMENTS);
            let before = cluster.rounds();
            let reply = cluster.call(client, &eval(&format!("local n = 0 {shape} return n"), "0"));
            cluster.world.run(PAUSE);
            assert_eq!(reply, Value::Integer(ELEMENTS as i64));
            let rounds = cluster.rounds() - before;
            assert!(rounds <= 30, "{rounds} rounds for {shape}");
        }
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_script_in_a_multi_guesses_after_a_listing_and_the_other_commands_run_once() {
    let mut cluster = Cluster::deployed(4, 1);
    let client = cluster.connect(1)[0];
    cluster.fill(client, "MSET", "value:# #", 200);
    let sum = "local sum = 0 for _, key in ipairs(redis.call('KEYS', 'value:*')) do \
        sum = sum + redis.call('GET', key) end return sum";
    let second = "return redis.call('INCR', 'after') + redis.call('GET', 'value:0')";
    for number in 1..=2 {
        cluster.call(client, "WATCH value:1");
        let before = cluster.rounds();
        let commands =
            ["INCR before".into(), eval(sum, "0"), "INCR after".into(), eval(second, "0")];
        let replies = cluster.call_pipeline(client, &multi(commands));
        assert_eq!(numbers(&replies[5]), [number, 19_900, 2 * number - 1, 2 * number]);
        let rounds = cluster.rounds() - before;
        assert!(rounds <= 30, "{rounds} rounds");
    }
}
