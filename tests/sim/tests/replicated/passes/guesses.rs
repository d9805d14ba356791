//! Clients cannot tell that a script has run several times, and on wrong replies.

use std::collections::BTreeSet;
use std::sync::mpsc;

use piccolo_core::simulation::WrongGuesses;
use piccolo_sim::reply::Value;
use tracing_subscriber::util::SubscriberInitExt;

use super::{CLIENTS, Cluster, PAUSE, eval, mean_round_trips, multi, numbers, replies, sum};

const NODES: usize = 4;
/// Enough that some are not at the coordinator.
const KEYS: usize = 8;

/// What a script does only after a wrong guess.
const MISTAKES: [&str; 12] = [
    "redis.log(redis.LOG_WARNING, 'stray')",
    "redis.call('GET', 'forbidden:stray')",
    "redis.pcall('GETDEL', 'app:stray')",
    "redis.call('SET', 'app:stray' .. ARGV[1], 1)",
    "redis.call('GET', 'app:stray' .. ARGV[1])",
    "redis.call('PUBLISH', 'stray', 1)",
    "redis.call('LPUSH', KEYS[1], 'stray')",
    "redis.call('FLUSHDB')",
    "error('stray')",
    "string.rep('stray', 2 ^ 27)",
    "while true do end",
    "while true do redis.call('INCR', 'app:stray') end",
];

/// Each key holds its own number, so the last script's reply is a wrong guess too.
fn checking_script(mistake: &str, number: usize) -> String {
    let source = format!(
        "redis.call('INCR', KEYS[1]) \
        if redis.call('GET', KEYS[2]) ~= ARGV[1] then {mistake} end return ARGV[1]"
    );
    eval(&source, &format!("2 app:count app:{number} {number}"))
}

impl Cluster {
    /// Returns an administrator and a client with few permissions at each node.
    fn prepare_mistakes(&mut self) -> [Vec<usize>; 2] {
        let [admins, clients] = [(); 2].map(|()| self.connect(NODES));
        self.call_all(&admins, "ACL SETUSER app on >secret ~app:* &* +@all -getdel");
        self.repeat(&admins, KEYS / NODES, |number| vec![format!("SET app:{number} {number}")]);
        self.call_all(&clients, "AUTH app secret");
        [admins, clients]
    }

    /// Returns the number of scripts.
    fn run_mistakes(&mut self, clients: &[usize]) -> usize {
        for mistake in MISTAKES {
            let answers =
                self.repeat(clients, KEYS / clients.len(), |it| vec![checking_script(mistake, it)]);
            let expected = 0..KEYS as i64;
            assert!(replies(&answers).flat_map(numbers).eq(expected), "{mistake}: {answers:?}");
        }
        self.world.run(10 * PAUSE);
        KEYS * MISTAKES.len()
    }

    fn acl_log_length(&mut self, admins: &[usize]) -> usize {
        let logs = self.call_all(admins, "ACL LOG");
        logs.iter().flat_map(Value::words).filter(|it| *it == "reason").count()
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_wrong_guess_shows_in_no_reply_message_log_or_statistic() {
    // In the core, only `redis.log` uses this logger, which asks for a writer for each line.
    let (sender, log_lines) = mpsc::channel();
    let writer = move || sender.send(()).map(|()| std::io::sink()).expect("a receiver");
    let _logger = tracing_subscriber::fmt().with_writer(writer).finish().set_default();
    for are_all_wrong in [false, true] {
        let _guesses = are_all_wrong.then(WrongGuesses::enable);
        let mut cluster = Cluster::deployed(NODES, 1);
        let [admins, clients] = cluster.prepare_mistakes();
        cluster.call_all(&admins, "CONFIG SET notify-keyspace-events KAnm");
        let subscriber = cluster.connect(1)[0];
        cluster.listen(subscriber, "PSUBSCRIBE *stray*");
        let count = cluster.run_mistakes(&clients[..1]) + cluster.run_mistakes(&clients);
        assert!(cluster.rounds() > 0);
        assert_eq!(cluster.take_replies(subscriber), []);
        assert_eq!((log_lines.try_iter().count(), cluster.acl_log_length(&admins)), (0, 0));
        let lines = cluster.info("everything");
        assert_eq!(lines.iter().find(|it| it.starts_with("errorstat_")), None);
        assert_eq!(cluster.call(admins[0], "GET app:count").number(), Some(count as i64));
        assert_eq!(cluster.call(admins[0], "DBSIZE").number(), Some(KEYS as i64 + 1));

        // The same statements do show if the reply is true.
        cluster.call_pipeline(clients[0], &[checking_script(&MISTAKES[..2].join(" "), 99)]);
        cluster.world.run(PAUSE);
        assert_eq!((log_lines.try_iter().count(), cluster.acl_log_length(&admins)), (1, 1));
        for (prefix, expected) in [
            ("cmdstat_eval:calls=", count),
            ("cmdstat_publish:calls=", 0),
            ("acl_access_denied_key:", 0),
            ("acl_access_denied_cmd:", 0),
            ("keyspace_misses:", 0),
            ("keyspace_hits:", count),
        ] {
            assert_eq!(sum(&lines, prefix), expected, "{prefix}");
        }
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_monitor_sees_each_true_call_once() {
    let _guesses = WrongGuesses::enable();
    let mut cluster = Cluster::deployed(NODES, 1);
    let [monitors, clients] = cluster.prepare_mistakes();
    for monitor in &monitors {
        cluster.listen(*monitor, "MONITOR");
    }
    let count = cluster.run_mistakes(&clients[..1]);
    let lines: Vec<_> = monitors.iter().flat_map(|it| cluster.take_replies(*it)).collect();
    let calls = lines.iter().filter_map(|line| match line {
        Value::Status(text) => text.split_once("lua] ")?.1.split('"').nth(1),
        _ => panic!("{line:?}"),
    });
    assert_eq!(calls.collect::<Vec<_>>(), ["INCR", "GET"].repeat(count));
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_member_that_misses_a_pass_runs_again_after_its_wrong_guess() {
    // DBSIZE follows a new guess in the second pass, and so ends that pass.
    let first = "local name = redis.call('GET', KEYS[1]) \
        if name then redis.call('GET', name) redis.call('DBSIZE') end return 0";
    let second = "return (redis.call('GET', KEYS[1]) or 0) + 1";
    let mut cluster = Cluster::deployed(NODES, 1);
    let client = cluster.connect(1);
    for at in 0..8 {
        cluster.call(client[0], &format!("MSET a{at} z{at} b{at} 100"));
        let script = |source, key| eval(&format!("{source} --{at}"), &format!("2 {key}{at} other"));
        let answers = cluster.repeat(&client, 1, |_| vec![script(first, "a"), script(second, "b")]);
        assert_eq!(replies(&answers).last().unwrap().number(), Some(101));
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn time_never_goes_back_from_one_script_to_the_next() {
    // The count of readings depends on a reply, so a later pass can add one.
    let source = "local function now() local t = redis.call('TIME') return t[1] * 1e6 + t[2] end \
        local first = now() local result = {redis.call('INCR', KEYS[1]), first} \
        for _ = 1, redis.call('INCR', KEYS[2]) % 3 do table.insert(result, now()) end \
        redis.call('SET', KEYS[3], result[#result]) return result";
    let mut cluster = Cluster::deployed(NODES, 2);
    let clients = cluster.connect(CLIENTS);
    for are_all_wrong in [false, true] {
        let _guesses = are_all_wrong.then(WrongGuesses::enable);
        let answers = cluster.repeat(&clients, 8, |_| vec![eval(source, "3 order turns time")]);
        let results: BTreeSet<_> = replies(&answers).map(numbers).collect();
        let times: Vec<_> = results.iter().flat_map(|it| &it[1..]).copied().collect();
        assert_eq!(times.windows(2).find(|it| it[0] > it[1]), None, "{results:?}");
        assert_eq!(cluster.call(clients[0], "GET time").number(), times.last().copied());
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn scripts_that_use_the_time_or_random_values_take_few_round_trips() {
    let mut cluster = Cluster::deployed(NODES, 2);
    let (clients, mut excessive) = (cluster.connect(CLIENTS), Vec::new());
    let members: Vec<_> = (0..1000).map(|it| it.to_string()).collect();
    cluster.call(clients[0], &format!("SADD pool {}", members.join(" ")));
    for value in ["math.random(1e9)", "redis.call('TIME')[2]", "redis.call('SPOP', KEYS[2])"] {
        // Each change of the value changes a reply, and the calls in the set's slot.
        let source = format!(
            "local id, value = redis.call('INCR', KEYS[1]), {value} or 0 \
            redis.call('RPUSH', KEYS[3], value) redis.call('SET', '{{pool}}last', value) \
            return {{id, redis.call('LINDEX', KEYS[3], -1), value}}"
        );
        let answers = cluster.repeat(&clients, 8, |_| vec![eval(&source, "3 order pool values")]);
        let results: BTreeSet<_> = replies(&answers).map(numbers).collect();
        let values: Vec<_> = results.iter().map(|it| it[2]).collect();
        assert_eq!(numbers(&cluster.call(clients[0], "LPOP values 1000")), values);
        assert!(BTreeSet::from_iter(&values).len() > values.len() / 2, "{value}: {values:?}");
        let mean = mean_round_trips(&answers);
        println!("{value}: {mean:.1} round trips");
        excessive.extend((mean > 12.0).then_some(value));
    }
    assert_eq!(cluster.call(clients[0], "SCARD pool").number(), Some(1000 - 8 * CLIENTS as i64));
    assert_eq!(excessive, [""; 0]);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn scripts_whose_every_call_depends_on_the_last_reply_finish() {
    let source = "local id, at = redis.call('INCR', KEYS[1]), redis.call('GET', KEYS[2]) or 0 \
        for _ = 1, ARGV[1] do at = redis.call('GET', 'next:' .. at) or 0 end \
        redis.call('SET', KEYS[2], at) return {id, ARGV[1], at}";
    let mut cluster = Cluster::deployed(NODES, 2);
    let clients = cluster.connect(8);
    cluster.repeat(&clients, 50, |at| vec![format!("SET next:{at} {}", at + 1)]);
    let script = |at: usize| vec![eval(source, &format!("2 order at {}", [1, 3, 5, 40][at % 4]))];
    let answers = cluster.repeat(&clients, 3, script);
    let mut position = 0;
    for (id, result) in (1..).zip(replies(&answers).map(numbers).collect::<BTreeSet<_>>()) {
        position += result[1];
        assert_eq!((result[0], result[2]), (id, position));
    }
    // A pass for each call would take quadratic time.
    let passes = cluster.total(|it| it.passes.get());
    cluster.call(clients[0], &eval(source, "2 order at 100"));
    assert!(cluster.total(|it| it.passes.get()) - passes <= 20);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn blocked_clients_pop_between_scripts_in_their_order() {
    // The element changes in several passes, so pops are undone.
    let source = "local id = redis.call('INCR', KEYS[1]) for _ = 1, 3 do \
        redis.call('SET', 'copy', id) id = redis.call('GETDEL', 'copy') or 0 end \
        return redis.call('RPUSH', KEYS[2], id)";
    let mut cluster = Cluster::deployed(NODES, 2);
    let [clients, workers] = [CLIENTS, 3 * CLIENTS].map(|count| cluster.connect(count));
    // Either key can be in the slot whose leader coordinates.
    for (counter, queue, are_all_wrong) in
        [("a", "b", false), ("b", "a", false), ("a", "b", true), ("b", "a", true)]
    {
        let _guesses = are_all_wrong.then(WrongGuesses::enable);
        for worker in &workers {
            cluster.send(*worker, &[format!("BLPOP {queue} 0")]);
            cluster.world.run(PAUSE);
        }
        let batched = cluster.total(|it| it.script_batches.members.get());
        let script = eval(source, &format!("2 {counter} {queue}"));
        let answers = cluster.repeat(&clients, 3, |_| vec![script.clone()]);
        assert_eq!(replies(&answers).find(|it| **it != Value::Integer(1)), None);
        cluster.world.run(PAUSE);
        let pops: Vec<_> = workers.iter().flat_map(|it| cluster.take_replies(*it)).collect();
        assert!(pops.iter().flat_map(numbers).eq(1..=workers.len() as i64), "{pops:?}");
        assert!(cluster.total(|it| it.script_batches.members.get()) > batched + CLIENTS as u64);
        assert_eq!(cluster.call(clients[0], "DEL a b"), Value::Integer(1));
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_pipelined_script_does_not_count_the_list_of_a_woken_client() {
    let push = "redis.call('SET', KEYS[2], 1) return redis.call('RPUSH', KEYS[1], 'job')";
    let count = "redis.call('GET', KEYS[1]) redis.call('GET', KEYS[2]) \
        return {#redis.call('KEYS', 'queue*'), redis.call('DBSIZE')}";
    let mut cluster = Cluster::deployed(NODES, 1);
    let [clients, workers] = [NODES; 2].map(|count| cluster.connect(count));
    // The second script can then reach the list before the woken client does.
    cluster.world.network.conditions.delay_micros = (50, 5000);
    for queue in (0..KEYS).map(|number| format!("queue{number}")) {
        let pipeline = [eval(push, &format!("2 {queue} a")), eval(count, "2 a b")];
        for (client, worker) in clients.iter().flat_map(|it| workers.iter().map(|by| (*it, *by))) {
            cluster.send(worker, &[format!("BLPOP {queue} 0")]);
            cluster.world.run(PAUSE);
            let replies = cluster.call_pipeline(client, &pipeline);
            assert_eq!(numbers(&replies[1]), [0, 1], "{queue}, clients {client} and {worker}");
            cluster.world.run(PAUSE);
            assert_eq!(cluster.take_replies(worker).len(), 1);
        }
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_script_whose_replies_repeat_takes_one_round() {
    let source = "for _, key in ipairs(KEYS) do assert(redis.call('GET', key) == key) end";
    let mut cluster = Cluster::deployed(NODES, 1);
    let client = cluster.connect(1)[0];
    cluster.call(client, "MSET a a b b c c d d e e");
    let rounds = [(); 2].map(|()| {
        let before = cluster.rounds();
        cluster.call(client, &eval(source, "5 a b c d e"));
        cluster.world.run(PAUSE);
        cluster.rounds() - before
    });
    assert!(rounds[0] > 1 && rounds[1] == 1, "{rounds:?}");
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn no_pipelined_script_overtakes_one_that_must_run_alone() {
    let source = "redis.call('INCR', KEYS[1]) \
        return {redis.call('INCR', KEYS[2]), string.rep('x', ARGV[1])}";
    let mut cluster = Cluster::deployed(NODES, 1);
    let client = cluster.connect(1)[0];
    // One reply is too long for a batch.
    let scripts = [1, 1, 9 << 20, 1, 1].map(|bytes| eval(source, &format!("2 a b {bytes}")));
    let ids: Vec<_> = cluster.call_pipeline(client, &scripts).iter().flat_map(numbers).collect();
    assert_eq!(ids, [1, 2, 3, 4, 5]);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn random_choices_differ_between_scripts_and_within_a_transaction() {
    const COUNT: usize = 20;
    let mut cluster = Cluster::deployed(NODES, 1);
    let members: Vec<_> = (0..1000).map(|it| it.to_string()).collect();
    let clients = cluster.connect(NODES);
    cluster.call(clients[0], &format!("SADD pool {}", members.join(" ")));
    cluster.call(clients[0], &format!("MSET {} 0", members.join(" 0 ")));
    let pop = "local it = redis.call('SPOP', 'pool') or 0 redis.call('SADD', 'pool', it) return it";
    for (body, client) in ["return redis.call('RANDOMKEY')", pop].into_iter().zip(clients) {
        let script = eval(&format!("redis.call('GET', KEYS[1]) {body}"), "2 a b");
        let scripts = vec![script.clone(); COUNT];
        let one_by_one = (0..COUNT).map(|_| cluster.call(client, &script)).collect();
        let pipelined = cluster.call_pipeline(client, &scripts);
        let queued = cluster.call_pipeline(client, &multi(scripts)).split_off(COUNT + 1);
        for replies in [one_by_one, pipelined, queued] {
            let choices: BTreeSet<_> = replies.iter().flat_map(Value::words).collect();
            assert!(choices.len() > COUNT / 2, "{body}: {replies:?}");
        }
    }
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_wrong_guess_is_no_use_of_its_key() {
    let mut cluster = Cluster::deployed(NODES, 1);
    let clients = cluster.connect(NODES);
    cluster.call_all(&clients, "CONFIG SET maxmemory-policy allkeys-lfu");
    cluster.call(clients[0], "MSET flag 1 {flag}unused 1 unused 1 used 1");
    let source = "if not redis.call('GET', KEYS[1]) then \
        redis.call('GET', '{flag}unused') redis.call('INCR', 'unused') end \
        redis.call('GET', KEYS[2])";
    let reads = ["{flag}unused", "unused", "used"].map(|key| format!("OBJECT FREQ {key}"));
    let before = cluster.call_pipeline(clients[0], &reads);
    // Another text has no earlier replies to guess.
    cluster.repeat(&clients, 1, |at| vec![eval(&format!("{source} --{at}"), "2 flag used")]);
    cluster.world.run(PAUSE);
    let after = cluster.call_pipeline(clients[0], &reads);
    assert_eq!((&after[..2], &after[2]), (&before[..2], &Value::Integer(3)));
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn the_memory_of_lua_includes_scripts_across_slots() {
    let mut cluster = Cluster::deployed(NODES, 1);
    let client = cluster.connect(1)[0];
    cluster.call(client, &eval("redis.call('INCR', KEYS[1]) redis.call('INCR', KEYS[2])", "2 a b"));
    let lines = cluster.info("memory");
    let [lua, all] = ["used_memory_lua:", "used_memory_vm_total:"].map(|it| sum(&lines, it));
    assert!(lua > 0 && lua == all, "{lua} of {all}");
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn no_blocked_client_pops_between_a_transfer_and_the_later_calls() {
    let source = "local before = redis.call('RPUSH', KEYS[1], 'job') \
        redis.call('SET', 'a', before) redis.call('RENAME', 'a', 'b') \
        return redis.call('LLEN', KEYS[1]) - before";
    let mut cluster = Cluster::deployed(NODES, 1);
    let [clients, workers] = [CLIENTS; 2].map(|count| cluster.connect(count));
    for worker in &workers {
        cluster.send(*worker, &["BLPOP queue 0".to_owned()]);
    }
    cluster.world.run(PAUSE);
    let growths = cluster.call_all(&clients, &eval(source, "2 queue a"));
    assert_eq!(growths, vec![Value::Integer(0); CLIENTS]);
    cluster.world.run(PAUSE);
    assert_eq!(workers.iter().flat_map(|it| cluster.take_replies(*it)).count(), CLIENTS);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_script_that_differs_in_each_run_commits_only_its_last_run() {
    // The address of a table differs between runs.
    let source = "local id = tostring({}) \
        redis.call('SET', 'a', id) redis.call('RENAME', 'a', 'b') \
        for _, key in ipairs(KEYS) do redis.call('SET', key, id .. redis.call('INCR', 'n')) end \
        return redis.call('GET', 'b') == id and redis.call('GETDEL', 'n')";
    let mut cluster = Cluster::deployed(NODES, 1);
    for client in cluster.connect(NODES) {
        let reply = cluster.call(client, &eval(source, "3 c d e"));
        assert_eq!(numbers(&reply), [3]);
    }
}
