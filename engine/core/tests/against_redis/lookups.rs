//! Compares `keyspace_hits` and `keyspace_misses` after commands that combine several slots.

use crate::ours::Node;
use crate::redis::{Redis, words};
use crate::{Words, escape};

/// Of these keys, `a`, `b`, `c` and `z` are too large to be fetched right away.
const COMMANDS: &[&str] = &[
    // The sources are fetched.
    "SUNION few other none",
    "SINTER few other few other",
    "SUNION none few none {few}none",
    "SINTERCARD 3 a b c",
    "SUNIONSTORE d few other none",
    "SUNIONSTORE {few}d few other {few}none",
    "SUNIONSTORE a a few",
    "ZUNIONSTORE z 3 z few none",
    "ZRANGESTORE d z 0 9",
    "ZRANGESTORE d none 0 9",
    "SORT few STORE d",
    "SORT few BY weight* GET hash*->field",
    // The slot of a large source sorts it.
    "SORT a LIMIT 0 3 GET hash*->field",
    "SORT_RO z BY {z}weight* LIMIT 0 3 GET name*",
    // Large sources are probed.
    "SINTER a few b c",
    "SINTER a a b b few",
    "SDIFF few a none b",
    "ZDIFF 5 few a a z z",
    "SINTERSTORE few few a b",
    // The command becomes a transaction.
    "ZINTER 3 a b few",
    "ZINTER 6 a a z few few other",
    "ZINTER 5 a b few none {a}none",
    "ZINTERSTORE d 3 a z few",
    "SDIFF few a {a}none b {b}none",
    "SDIFFSTORE {c}d {c}d a few",
];

#[test]
#[ignore = "needs redis-server"]
fn set_operations_count_the_hits_and_misses_of_redis() {
    let mut setup = ["SADD few 1 2 3", "SADD other 2", "HSET hash1 field x"].map(line).to_vec();
    let numbers: Vec<_> = (0..1200).map(|it| it.to_string()).collect();
    for start in ["SADD a", "SADD b", "SADD c", "ZADD z"] {
        setup.push(line(&format!("{start} {}", numbers.join(" "))));
    }
    compare("lookups", &setup, COMMANDS);
}

#[test]
#[ignore = "needs redis-server"]
fn results_above_the_transfer_limit_count_the_hits_and_misses_of_redis() {
    let padding = "x".repeat(1 << 20);
    let mut setup: Vec<_> = (0..17).map(|it| line(&format!("ZADD z {it} {it}{padding}"))).collect();
    setup.push(line("SADD few 1"));
    let commands = ["ZUNIONSTORE d 4 z few none {z}none", "ZRANGESTORE d z 0 -1"];
    compare("large-lookups", &setup, &commands);
}

#[test]
#[ignore = "needs redis-server"]
fn the_checks_before_writes_count_the_hits_and_misses_of_redis() {
    let setup = ["RPUSH list 1 2 3", "SADD set 1", "SET text x"].map(line);
    let commands = [
        "LMOVE list other LEFT RIGHT",
        "RPOPLPUSH none text",
        "SMOVE set few 1",
        "SMOVE none text 1",
        "MSETNX a 1 b 2",
        "RENAMENX a b",
        "COPY text copy",
        "COPY none text",
    ];
    compare("checks", &setup, &commands);
}

/// Runs each command alone, in MULTI and in a script, with notifications off and on.
fn compare(name: &str, setup: &[Words], commands: &[&str]) {
    let redis = Redis::start(name);
    let mut connection = redis.connect();
    let mut node = Node::start(connection.now());
    let mut send = |command: &Words| {
        let replies = [node.send(command), connection.send(command)];
        assert_ne!(replies[0][0], b'-', "{}", escape(&replies[0]));
        // A transaction releases its last locks after its reply.
        let idle_client = node.connect();
        node.messages(idle_client);
        replies
    };
    for command in setup {
        send(command);
    }
    let (script, mut differences) =
        (words(["EVAL", "return redis.call(unpack(ARGV))", "0"]), Vec::new());
    for classes in ["", "EAm"] {
        send(&words(["CONFIG", "SET", "notify-keyspace-events", classes]));
        for command in commands {
            for (way, requests) in [
                ("alone", vec![line(command)]),
                ("in MULTI", ["MULTI", command, "EXEC"].map(line).to_vec()),
                ("in a script", vec![[script.clone(), line(command)].concat()]),
            ] {
                send(&line("CONFIG RESETSTAT"));
                for request in &requests {
                    send(request);
                }
                let [ours, theirs] = send(&line("INFO stats")).map(|it| counts(&it));
                if ours != theirs {
                    differences.push(format!("{command} {way} [{classes}]: {ours:?}, {theirs:?}"));
                }
            }
        }
    }
    assert!(differences.is_empty(), "{differences:#?}");
}

fn line(text: &str) -> Words {
    words(text.split(' '))
}

fn counts(info: &[u8]) -> [u64; 2] {
    let info = String::from_utf8_lossy(info);
    ["keyspace_hits:", "keyspace_misses:"]
        .map(|name| info.lines().find_map(|it| it.strip_prefix(name)?.parse().ok()).expect(name))
}
