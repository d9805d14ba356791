//! Compares the command table with those of Valkey 9.1 and Redis 8.8.

use std::collections::{BTreeMap, BTreeSet};

use piccolo_command::absent;
use piccolo_resp::value;
use piccolo_schema::time::UnixMillis;

use crate::ours::Node;
use crate::redis::{Redis, words};

/// The absent commands that Valkey counts as commands on data.
const ABSENT_ON_DATA: &[&str] = &[
    // Cleans up after a slot migration between Valkey servers.
    "cluster|flushslot",
    // Tests Valkey's own implementation.
    "pfdebug",
    // In `@read`, but reads no key.
    "lolwut",
];

/// What clients route by and permissions depend on, from COMMAND INFO.
#[derive(PartialEq, Eq, Debug)]
struct Details {
    arity_and_key_positions: [Option<i64>; 4],
    categories: BTreeSet<String>,
    /// The flags and search steps of each.
    key_specs: Vec<String>,
}

type Table = BTreeMap<String, Details>;

fn items(array: &[u8]) -> impl Iterator<Item = &[u8]> {
    value::array_items(array).expect("an array")
}

/// The strings and integers of a reply, separated by spaces.
fn flatten(reply: &[u8]) -> String {
    let lines = String::from_utf8_lossy(reply);
    let scalars = lines.lines().filter(|line| !line.starts_with(['*', '$']));
    scalars.map(|it| it.trim_start_matches(['+', ':'])).collect::<Vec<_>>().join(" ")
}

fn read_table(mut send: impl FnMut(&[Vec<u8>]) -> Vec<u8>) -> Table {
    let list = send(&words(["COMMAND", "LIST"]));
    let read = |name: String| {
        let reply = send(&words(["COMMAND", "INFO", &name]));
        let fields: Vec<_> = items(&reply).flat_map(items).collect();
        let without_notes = |spec| {
            let fields = items(spec).map(flatten).skip_while(|field| field != "flags");
            fields.collect::<Vec<_>>().join(" ")
        };
        let details = Details {
            arity_and_key_positions: [1, 3, 4, 5].map(|at| value::integer(fields[at])),
            categories: items(fields[6]).map(flatten).collect(),
            key_specs: items(fields[8]).map(without_notes).collect(),
        };
        (name.to_lowercase(), details)
    };
    items(&list).map(flatten).map(read).collect()
}

/// The tables of Piccolo, Valkey and Redis.
fn tables(test: &str) -> [Table; 3] {
    let servers =
        [Redis::valkey(&format!("{test}-valkey")), Redis::redis_8(&format!("{test}-redis"))];
    let [valkey, redis] = servers.map(|server| {
        let mut connection = server.connect();
        read_table(|words| connection.send(words))
    });
    let mut node = Node::start(UnixMillis(0));
    [read_table(|words| node.send(words)), valkey, redis]
}

#[test]
#[ignore = "needs Valkey 9.1 and Redis 8.8"]
fn each_absent_command_gets_its_reason_also_in_multi_and_in_scripts() {
    let [ours, valkey, redis] = tables("absent");
    let (hints, mut node): (BTreeMap<_, _>, _) = (absent().collect(), Node::start(UnixMillis(0)));
    for name in valkey.keys().chain(redis.keys()).filter(|name| !ours.contains_key(*name)) {
        let call: Vec<_> = name.split('|').collect();
        let hint = hints.get(name.as_str()).or(hints.get(call[0]));
        let hint = hint.unwrap_or_else(|| panic!("{name} has no reason"));
        assert!(hint.contains(": "), "{name} needs a reason, a colon and an alternative");
        let script = [&["EVAL", "return redis.call(unpack(ARGV))", "0"][..], &call].concat();
        let [plain, scripted, _, queued, exec] = [&call[..], &script, &["MULTI"], &call, &["EXEC"]]
            .map(|line| flatten(&node.send(&words(line.iter().copied()))));
        assert!(plain.starts_with("-ERR unknown ") && plain.ends_with(hint), "{plain}");
        assert!(scripted.contains(hint), "{scripted}");
        assert!(queued == plain && exec.starts_with("-EXECABORT"), "{queued} {exec}");
    }
}

#[test]
#[ignore = "needs Valkey 9.1 and Redis 8.8"]
fn each_reason_is_for_a_command_that_only_valkey_or_redis_has() {
    let ([ours, valkey, redis], mut seen) = (tables("stale"), BTreeSet::new());
    // This Redis is built without the bundled modules.
    for (name, _) in absent().filter(|(name, _)| !name.ends_with(".*")) {
        assert!(valkey.contains_key(name) || redis.contains_key(name), "no server has {name}");
        assert!(!ours.contains_key(name), "{name} is there");
        assert!(seen.insert(name), "{name} has two reasons");
    }
}

#[test]
#[ignore = "needs Valkey 9.1 and Redis 8.8"]
fn no_command_of_valkey_on_data_is_absent() {
    let [ours, valkey, _] = tables("data");
    let is_on_data = |it: &Details| {
        !it.key_specs.is_empty()
            || ["@read", "@write", "@keyspace"].iter().any(|name| it.categories.contains(*name))
    };
    let lacking = valkey.iter().filter(|(name, it)| is_on_data(it) && !ours.contains_key(*name));
    let lacking: BTreeSet<_> = lacking.map(|(name, _)| name.as_str()).collect();
    assert_eq!(lacking, ABSENT_ON_DATA.iter().copied().collect());
}

#[test]
#[ignore = "needs Valkey 9.1 and Redis 8.8"]
fn arity_keys_and_categories_are_those_of_valkey_or_of_redis() {
    let ([ours, valkey, redis], mut differences) = (tables("details"), Vec::new());
    // The servers have SENTINEL only in Sentinel mode, and are built without modules.
    let only_ours = ["sentinel", "piccolo.", "json.", "bf."];
    let is_shared = |name: &str| !only_ours.iter().any(|prefix| name.starts_with(prefix));
    for (name, details) in ours.into_iter().filter(|(it, _)| is_shared(it)) {
        let expected = [valkey.get(&name), redis.get(&name)];
        if !expected.contains(&Some(&details)) {
            differences.push(format!("{name}: {details:?}\n  is not in {expected:?}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
