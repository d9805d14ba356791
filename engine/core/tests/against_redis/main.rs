//! Differential tests: random commands run on one Piccolo slot and on redis-server 7, and every
//! reply must be the same, in RESP2 and RESP3. The tests that start redis-server run with
//! `--ignored` and fail without it: the error texts and edge cases of Redis are the contract.

mod bits;
mod collections;
mod command_table;
mod dump;
mod events;
mod exact;
mod field_expiry;
mod functions;
mod generate;
mod geo;
mod grammar;
mod hyperloglog;
mod lookups;
mod lua;
mod newer_options;
mod ours;
mod parsed_reply;
mod piccolo_only;
mod redis;
#[path = "../../../../tests/harness/rust/redis.rs"]
mod redis_process;
mod scripts;
mod server;
mod streams;
mod transactions;
mod users;

use generate::{Random, VALUES, random_command};
use ours::{Node, Slot};
use piccolo_command::{self as command, spec::Flags};
use piccolo_resp::value;
use piccolo_schema::ids::Version;
use piccolo_schema::time::UnixMillis;
use piccolo_store::Tables;
use redis::{Redis, words};

const SEEDS: u64 = 64;
const COMMANDS_PER_SEED: usize = 400;

/// How far two TTL replies may differ, in milliseconds, to allow for the test's own run time.
const DRIFT_MILLIS_MAX: i64 = 600_000;

type Words = Vec<Vec<u8>>;

/// Whether two replies to the command `words` are equivalent.
fn same(words: &[Vec<u8>], ours: &[u8], theirs: &[u8]) -> bool {
    if ours == theirs {
        return true;
    }
    match words[0].to_ascii_lowercase().as_slice() {
        // Redis' encoding depends on the value's history unless SET wrote it, and Redis shares
        // small integers.
        b"object" => {
            let both = |is: fn(&[u8]) -> bool| is(ours) && is(theirs);
            both(|reply| value::bulk(reply).is_some())
                || both(|reply| value::integer(reply).is_some())
        }
        b"keys" => sorted(ours).is_some_and(|keys| Some(keys) == sorted(theirs)),
        b"ttl" | b"pttl" => match (value::integer(ours), value::integer(theirs)) {
            (Some(ours @ 1..), Some(theirs @ 1..)) => (ours - theirs).abs() < DRIFT_MILLIS_MAX,
            _ => false,
        },
        _ => collections::same(words, ours, theirs),
    }
}

fn sorted(array: &[u8]) -> Option<Vec<&[u8]>> {
    let mut items: Vec<_> = value::array_items(array)?.collect();
    items.sort_unstable();
    Some(items)
}

fn escape(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string()
}

fn compare(redis: &Redis, seed: u64, resp3: bool) {
    let mut connection = redis.connect();
    connection.send_line("FLUSHALL");
    let mut slot = Slot {
        table: Tables::new(),
        now: connection.now(),
        version: Version::unpacked(1 << 40),
        resp3,
    };
    if resp3 {
        connection.send_line("HELLO 3");
    }
    let mut random = Random(seed);
    let commands = (0..COMMANDS_PER_SEED).map(|_| random_command(&mut random)).collect();
    compare_all(seed, commands, |words| (slot.send(words), connection.send(words)));
}

/// Runs `commands` and compares the replies. `send` returns our reply and that of Redis.
fn compare_all(
    seed: u64,
    commands: Vec<Words>,
    mut send: impl FnMut(&Words) -> (Vec<u8>, Vec<u8>),
) {
    let mut history = String::new();
    for words in commands {
        let (ours, theirs) = send(&words);
        let line: Vec<_> = words.iter().map(|word| format!("\"{}\"", escape(word))).collect();
        history.extend([line.join(" "), " -> ".to_owned(), escape(&theirs), "\n".to_owned()]);
        assert!(
            same(&words, &ours, &theirs),
            "{history}ours: {}\nreplay: PICCOLO_SEED={seed} cargo test --test against_redis -- \
             --ignored",
            escape(&ours)
        );
    }
}

fn seeds() -> std::ops::Range<u64> {
    let number = |name| std::env::var(name).ok().map(|text| text.parse().expect("a number"));
    number("PICCOLO_SEED")
        .map_or(0..number("PICCOLO_SEEDS").unwrap_or(SEEDS), |seed| seed..seed + 1)
}

#[test]
#[ignore = "needs redis-server"]
fn replies_are_those_of_redis() {
    let redis = Redis::start("replies");
    for seed in seeds() {
        compare(&redis, seed, false);
        compare(&redis, seed, true);
    }
}

/// Connection and server commands: every line of each script is sent to both servers.
#[test]
#[ignore = "needs redis-server"]
fn sessions_are_answered_like_by_redis() {
    let redis = Redis::start("sessions");
    let mut differing = Vec::new();
    for script in SCRIPTS {
        let (mut connection, mut node) = (redis.connect(), Node::start(UnixMillis(1)));
        connection.send_line("FLUSHALL");
        for line in *script {
            let words = words(line.split(' '));
            let (ours, theirs) = (node.send(&words), connection.send(&words));
            if ours != theirs {
                let (ours, theirs) = (escape(&ours), escape(&theirs));
                differing.push(format!("{line}\nours:   {ours}\ntheirs: {theirs}\n"));
            }
        }
    }
    assert!(differing.is_empty(), "{}", differing.concat());
}

const SCRIPTS: &[&[&str]] = &[
    &[
        "HELLO 4",
        "HELLO x",
        "HELLO 2 FOO",
        "HELLO 2 AUTH me",
        "HELLO 2 SETNAME",
        "HELLO 2 auth a b",
    ],
    &["AUTH x", "AUTH default x", "AUTH a b", "AUTH a b c", "SELECT 0", "SELECT x", "ECHO x"],
    &["EVAL return x", "EVAL return -1", "EVAL return 2 k", "EVALSHA x 0", "EVAL return", "SCRIPT"],
    &[
        "SCRIPT KILL",
        "SCRIPT FLUSH x",
        "SCRIPT FOO",
        "SCRIPT EXISTS x",
        "COMMAND GETKEYS EVAL s 2 a b c",
    ],
    &[
        "EVAL #!x\n 0",
        "EVAL #!lua 0",
        "EVAL #!lua\tflags=x\n 0",
        "EVAL #!lua\tx\n 0",
        "EVAL_RO #!lua\n 0",
    ],
    &["EVAL #!lua\tflags=no-writes\nredis.call('del','k') 0", "EVAL #!lua\r\nreturn(1) 0"],
    &[
        "SET a 1",
        "SELECT 3",
        "SET b 1",
        "KEYS *",
        "RANDOMKEY",
        "FLUSHDB",
        "DBSIZE",
        "RESET",
        "DBSIZE",
    ],
    &[
        "SELECT 31",
        "SET a 1",
        "SCAN 0",
        "RANDOMKEY",
        "MULTI",
        "KEYS *",
        "FLUSHDB",
        "DBSIZE",
        "EXEC",
    ],
    &[
        "WATCH k",
        "SELECT 1",
        "SET k 1",
        "MULTI",
        "GET k",
        "EXEC",
        "SELECT 17",
        "FLUSHALL",
        "SELECT 1",
        "GET k",
    ],
    &["WATCH k", "SET k 1", "MULTI", "SELECT 16", "SET k 2", "EXEC", "GET k"],
    &[
        "MULTI",
        "SELECT 16",
        "MSETNX a 1 b 2",
        "EVALSHA x 0",
        "SCRIPT LOAD return(1)",
        "EXEC",
        "GET a",
    ],
    &["PING", "PING x", "PING x y", "ECHO", "RESET", "QUIT x"],
    &["CLIENT", "CLIENT FOO", "CLIENT GETNAME", "CLIENT SETNAME me", "CLIENT GETNAME"],
    &["CLIENT GETREDIR", "CLIENT UNBLOCK 0", "CLIENT UNBLOCK x", "CLIENT UNBLOCK 5 FOO"],
    &["CLIENT UNBLOCK 999999 TIMEOUT", "CLIENT UNBLOCK", "CLIENT NO-EVICT on", "CLIENT NO-EVICT x"],
    &["CLIENT PAUSE x", "CLIENT PAUSE -1", "CLIENT PAUSE 1 FOO", "CLIENT PAUSE", "CLIENT UNPAUSE"],
    &["CLIENT PAUSE 1 ALL x", "CLIENT KILL ID 0", "CLIENT KILL ID -1", "SLOWLOG get 1 2"],
    &["CLIENT REPLY x", "CLIENT REPLY ON", "CLIENT REPLY", "CLIENT TRACKING off", "CLIENT ID x"],
    &["CLIENT KILL 1.2.3.4:5", "CLIENT KILL ID 99999999", "CLIENT KILL FOO x"],
    &["CLIENT KILL", "CLIENT KILL ADDR 1.2.3.4:5", "CLIENT KILL TYPE foo", "CLIENT KILL SKIPME x"],
    &["CLIENT LIST ID", "CLIENT LIST ID -1 0 99999999"],
    &["CLIENT LIST FOO", "CLIENT LIST TYPE foo", "CLIENT LIST x y z"],
    &["MULTI", "SET k v", "GET k", "MSETNX k 1", "RENAME k {k}l", "OBJECT ENCODING {k}l", "EXEC"],
    &["MULTI", "SET k", "EXEC", "EXEC", "DISCARD", "MULTI", "MULTI", "WATCH k", "DISCARD"],
    &["MULTI", "SHUTDOWN", "EXEC", "WATCH", "WATCH k", "UNWATCH", "UNWATCH x"],
    &["MULTI", "NOSUCH", "EXEC", "MULTI", "OBJECT NOSUCH", "EXEC", "MULTI", "PING", "EXEC"],
    &["WAIT 0 0", "WAIT x 0", "WAIT 0 x", "WAIT 0 -1", "WAIT 1 1", "WAIT 1"],
    &[
        "SLOWLOG RESET",
        "SLOWLOG GET x",
        "SLOWLOG GET -2",
        "SLOWLOG FOO",
        "SLOWLOG LEN x",
        "SLOWLOG",
    ],
    &["LATENCY LATEST", "LATENCY HISTORY x", "LATENCY RESET", "LATENCY RESET x", "LATENCY FOO"],
    &["SHUTDOWN FOO", "SHUTDOWN SAVE NOSAVE", "SHUTDOWN ABORT NOW"],
    &[
        "CONFIG GET slowlog-log*",
        "CONFIG GET maxmemory",
        "CONFIG GET nosuch",
        "CONFIG GET",
        "CONFIG",
    ],
    &["CONFIG SET nosuch 1", "CONFIG SET maxmemory x", "CONFIG SET maxmemory 1 maxmemory 2"],
    &["CONFIG SET maxmemory", "CONFIG SET maxmemory 1 save", "CONFIG SET databases 7"],
    &["CONFIG SET slowlog-max-len x", "CONFIG SET slowlog-log-slower-than -2", "CONFIG FOO x"],
    &[
        "CONFIG SET slowlog-max-len 7 maxmemory 3gb",
        "CONFIG GET slowlog-max-le?",
        "CONFIG GET maxmemory",
    ],
    &[
        "CONFIG SET maxmemory-policy AllKeys-LFU",
        "CONFIG GET maxmemory-policy",
        "SET {k}lfu v",
        "OBJECT FREQ {k}nosuch",
        "CONFIG SET maxmemory-policy lru",
        "CONFIG SET maxmemory-policy noeviction",
    ],
    &["CONFIG SET slowlog-max-len 128 maxmemory 0", "CONFIG RESETSTAT", "CONFIG RESETSTAT x"],
    &[
        "COMMAND GETKEYS RENAME a b",
        "COMMAND GETKEYS OBJECT FREQ k",
        "COMMAND FOO",
        "COMMAND COUNT x",
    ],
    &["COMMAND GETKEYS MEMORY USAGE k SAMPLES 5", "COMMAND INFO nosuch", "MEMORY FOO", "MEMORY"],
    &[
        "FLUSHALL x",
        "FLUSHALL ASYNC",
        "DBSIZE",
        "DBSIZE x",
        "RANDOMKEY",
        "KEYS",
        "SCAN x",
        "SCAN 0 FOO",
    ],
];

/// OBJECT ENCODING of values written by SET.
#[test]
#[ignore = "needs redis-server"]
fn encodings_are_those_of_redis() {
    let redis = Redis::start("encodings");
    let mut connection = redis.connect();
    let (now, version) = (connection.now(), Version::unpacked(1 << 40));
    let mut slot = Slot { table: Tables::new(), now, version, resp3: false };
    let (embedded, raw) = ("x".repeat(44), "x".repeat(45));
    for value in VALUES.into_iter().chain([&embedded[..], &raw]) {
        let (set, object_encoding) =
            (words(["SET", "k", value]), words(["OBJECT", "ENCODING", "k"]));
        assert_eq!(slot.send(&set), connection.send(&set));
        assert_eq!(
            escape(&slot.send(&object_encoding)),
            escape(&connection.send(&object_encoding)),
            "{value}"
        );
    }
}

const IGNORED_FLAGS: [&str; 4] =
    ["allow_busy", "skip_slowlog", "no_async_loading", "response_policy:special"];

/// The groups and ACL categories of Redis' bundled modules, which the compared servers lack.
const MODULE_GROUPS: [&str; 2] = ["json", "bloom"];

/// Compares what clients route by: name, arity, flags, key positions, categories and tips. Three
/// flags are ignored, on scripts, the slow log and replicas, which Piccolo lacks or does
/// differently. So is a tip that SCAN and RANDOMKEY got in a later version.
#[test]
#[ignore = "needs redis-server"]
fn command_info_is_that_of_redis() {
    let redis = Redis::start("info");
    let mut connection = redis.connect();
    let (now, version) = (UnixMillis(0), Version::unpacked(1 << 40));
    let mut slot = Slot { table: Tables::new(), now, version, resp3: false };
    let every = command::all().iter().filter(|it| !MODULE_GROUPS.contains(&it.group_name()));
    for command in every.flat_map(|command| std::iter::once(command).chain(command.subcommands())) {
        let words = words(["COMMAND", "INFO", command.name]);
        let (ours, theirs) = (slot.send(&words), connection.send(&words));
        // Not every redis-server 7 knows the commands added after 7.0. Some rows have changed.
        let later = command.since > "7.0.0"
            || ["command|getkeys", "command|getkeysandflags", "sinterstore", "zrank", "zrevrank"]
                .contains(&command.name);
        // Redis has SENTINEL only in Sentinel mode.
        if !later && !command.name.starts_with("sentinel") && !command.name.starts_with("piccolo.")
        {
            // Redis 7.0's tips let clients split MSETNX, which breaks atomicity; later tips do not.
            let fields = if command.name == "msetnx" { 7 } else { 8 };
            let mut expected = details(&theirs, fields);
            expected[2].retain(|flag| !lacks_flag(command, flag));
            let mut found = details(&ours, fields);
            // Redis 7.0 lacks WAIT in `@blocking`; later versions have it.
            for info in [&mut found, &mut expected] {
                info[6].retain(|it| command.name != "wait" || !it.contains("@blocking"));
            }
            assert_eq!(found, expected, "{}", command.name);
            assert_eq!(key_specs(&ours), key_specs(&theirs), "{}", command.name);
        }
    }
}

/// Redis 7.2 allows blocking commands in scripts, and Pub/Sub needs a node that has joined.
fn lacks_flag(command: &command::Command, flag: &str) -> bool {
    (command.flags.contains(Flags::BLOCKING) || command.name == "wait") && flag.contains("noscript")
        || command.flags.contains(Flags::PUBSUB) && flag.contains("loading")
}

/// The fields of each key specification, except its notes.
fn key_specs(reply: &[u8]) -> Vec<Vec<String>> {
    let items = |array| value::array_items(array).into_iter().flatten();
    let specs = items(reply).filter_map(|info| items(info).nth(8)).flat_map(items);
    let fields = |spec| {
        let fields = items(spec).skip_while(|field| value::bulk(field) != Some(b"flags"));
        fields.map(escape).collect()
    };
    specs.map(fields).collect()
}

fn details(reply: &[u8], count: usize) -> Vec<Vec<String>> {
    let info = value::array_items(reply).and_then(|mut items| items.next()).expect("one command");
    let Some(fields) = value::array_items(info) else { return Vec::new() };
    fields
        .take(count)
        .map(|field| match sorted(field) {
            Some(names) => {
                let names = names.into_iter().map(escape);
                names.filter(|name| !IGNORED_FLAGS.iter().any(|flag| name.contains(flag))).collect()
            }
            None => vec![escape(field)],
        })
        .collect()
}
