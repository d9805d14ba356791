//! `piccolo import` from a real redis-server and from its RDB files.
//!
//! `PICCOLO_IMPORT_KEYS=1000000` runs the first test at full size.

mod at_startup;
mod collections;
mod existing;
mod sources;
mod streams;

use std::process::Command;
use std::{env, fs};

use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng, SeedableRng};

use crate::harness::process::{folder, piccolo, run, show};
use crate::harness::tools::RedisServer;
use crate::harness::{Client, HANG_TIMEOUT, Node, Process, Reply, ports, until};

/// The year 2100, in milliseconds.
const FAR_FUTURE_MILLIS: usize = 4_102_444_800_000;

#[test]
#[ignore = "needs redis-server"]
fn every_string_arrives_with_its_time_to_live_and_the_rest_is_counted() {
    let count = env::var("PICCOLO_IMPORT_KEYS").map_or(5000, |keys| keys.parse().unwrap());
    let (mut redis, node) =
        (RedisServer::start("--maxmemory-policy allkeys-lfu --databases 33"), node(&[]));
    let keys = redis.set_strings(count);
    redis.set_other_types();
    redis.run_commands("SELECT 32; SET elsewhere 1; SELECT 0");
    for source in [redis.save(), redis.url()] {
        let output = assert_output(&mut import(&source, &node), 1, "1 key was skipped");
        show(&output);
        for words in ["1 key of database 32", &format!("imported {} ", count + 1)] {
            assert!(output.contains(words), "{words}: {output}");
        }
        assert_eq!(key_count(&node), count + 1);
        redis.compare(&node, &keys);
        assert_eq!(node.connect().call(&["FLUSHALL"]), Reply::ok());
    }
}

#[test]
#[ignore = "needs redis-server"]
fn function_libraries_are_imported_or_reported_as_skipped() {
    let (mut redis, node) = (RedisServer::start(""), node(&[]));
    let library = |name| {
        format!("#!lua name={name}\nredis.register_function('f', function() return '{name}' end)")
    };
    assert_eq!(redis.client.call(&["FUNCTION", "LOAD", &library("theirs")]).text(), "theirs");
    let mut client = node.connect();
    for source in [redis.save(), redis.url()] {
        assert_eq!(client.call(&["FUNCTION", "LOAD", &library("ours")]).text(), "ours");
        assert_output(&mut import(&source, &node), 1, "theirs`: ERR Function f already exists");
        assert_output(import(&source, &node).arg("--partial"), 0, "skipped the function library");
        assert_eq!(client.call(&["FUNCTION", "FLUSH"]), Reply::ok());
        assert_output(&mut import(&source, &node), 0, "imported 1 function library");
        assert_eq!(client.call(&["FCALL", "f", "0"]).text(), "theirs");
        assert_eq!(client.call(&["FUNCTION", "FLUSH"]), Reply::ok());
    }
    redis.run_commands("ACL SETUSER default -function|list");
    assert_output(&mut import(&redis.url(), &node), 1, "allow +function|list");
    assert_output(import(&redis.url(), &node).arg("--partial"), 0, "1 function library: NOPERM");
    redis.run_commands("FUNCTION FLUSH");
    assert_output(&mut import(&redis.url(), &node), 0, "imported 0 keys");
}

#[test]
#[ignore = "needs redis-server"]
fn skipping_expired_keys_and_unselected_databases_is_no_failure() {
    let (mut redis, node) = (RedisServer::start(""), node(&[]));
    redis.run_commands(
        "DEBUG SET-ACTIVE-EXPIRE 0; SET a 1; SELECT 2; SET b 2; SET c 3 PX 1; DEBUG SLEEP 0.01",
    );
    assert_output(
        import(&redis.save(), &node).args(["--database", "2"]),
        0,
        "1 key that had expired",
    );
    assert_output(&mut replace(&(redis.url() + "/2"), &node), 0, "imported 1 key ");
    assert_eq!(node.connect().call(&["KEYS", "*"]), Reply::Array(vec![Reply::bulk(b"b")]));
}

#[test]
#[ignore = "needs redis-server"]
fn each_database_keeps_its_number_unless_the_target_names_another() {
    let (mut redis, node) = (RedisServer::start(""), node(&[]));
    redis.run_commands("SET k 0; SELECT 3; SET k 3; SELECT 15; SET k 15");
    let mut client = node.connect();
    for source in [redis.save(), redis.url()] {
        assert_output(&mut import(&source, &node), 0, "imported 3 keys");
        let whole = format!("redis://{}/16", node.client);
        assert_output(
            Command::new(piccolo()).args(["import", &source, "--database", "3", "--to", &whole]),
            0,
            "imported 1 key ",
        );
        for (database, value) in [("0", "0"), ("3", "3"), ("15", "15"), ("16", "3")] {
            assert_eq!(client.call(&["SELECT", database]), Reply::ok());
            assert_eq!(client.call(&["GETDEL", "k"]), Reply::bulk(value.as_bytes()));
        }
    }
}

#[test]
#[ignore = "needs redis-server"]
fn what_is_too_long_for_the_target_is_counted() {
    let (mut redis, node) = (RedisServer::start(""), node(&["--value-bytes-max", "1m"]));
    redis.run_commands("SETRANGE fits 1048575 x; SETRANGE long 1048576 x");
    redis.run_commands(&format!("SET {} v", "k".repeat(65_537)));
    for source in [redis.save(), redis.url()] {
        assert_output(replace(&source, &node).arg("--partial"), 0, "2 keys too long");
        redis.compare(&node, &["fits".into()]);
    }
}

#[test]
#[ignore = "needs redis-server"]
fn a_bad_file_gets_one_line_and_changes_nothing() {
    let (mut redis, node) = (RedisServer::start(""), node(&[]));
    redis.run_commands("DEBUG POPULATE 3000; SELECT 1; XADD s 1 field value");
    let path = redis.save();
    let whole = fs::read(&path).unwrap();
    let mut changed = whole.clone();
    changed[whole.len() - 1] ^= 1;
    for (bytes, cause) in [
        (&whole[..whole.len() - 20], "truncated"),
        (&changed, "checksum"),
        (b"", "empty"),
        (b"SQLite format 3", "not an RDB file"),
        (b"REDIS0099", "version 99"),
        (b"\x1f\x8b\x08\0", "gzip"),
        (&[&whole[..], b"*1\r\n$8\r\nFLUSHALL\r\n"].concat(), "AOF"),
    ] {
        fs::write(&path, bytes).unwrap();
        let mut piped = Command::new("sh");
        piped.args(["-c", "cat \"$0\" | \"$@\"", &path]).arg(piccolo());
        piped.args(import("-", &node).get_args());
        for mut command in [import(&path, &node), piped] {
            let output = assert_output(&mut command, 1, cause);
            let lines = output.lines().filter(|line| !line.starts_with("checking"));
            assert!(lines.count() == 1 && output.ends_with("no key was imported\n"), "{output}");
        }
    }
    fs::write(&path, b"PICOBACK\x01\0").unwrap();
    assert_output(&mut import(&path, &node), 2, "piccolo restore");
    assert_output(&mut import(redis.folder.to_str().unwrap(), &node), 2, "is a directory");
    assert_output(&mut import("none.rdb", &node), 2, "cannot open none.rdb");
    assert_eq!(key_count(&node), 0);
}

#[test]
#[ignore = "needs redis-server"]
fn passwords_are_used_and_never_shown() {
    let (mut redis, node) = (RedisServer::start(""), node(&["--requirepass", "secret"]));
    redis.run_commands("SET k v; ACL SETUSER anna on >secret@ ~* +@read +info +select");
    let from = format!("redis://anna:secret%40@{}", redis.address);
    let to = format!("redis://:secret@{}", node.client);
    for (arguments, code, words) in [
        (format!("{from} --to {to}"), 0, "imported 1 key"),
        (format!("{from} --to {}", node.client), 2, "requires a password"),
        (format!("{} --to {to}", from.replace("%40", "")), 2, "does not accept"),
        (format!("{} --to {to}", from.replace("//", "/")), 2, "cannot open"),
        (format!("{from} {to} --to {to}"), 2, "one source"),
        (format!("{to} --to {to}"), 2, "the same server"),
        (format!("{from} --to :secret@{}", node.cluster_client), 2, "cluster port"),
    ] {
        let output = assert_output(
            Command::new(piccolo()).arg("import").args(arguments.split(' ')),
            code,
            words,
        );
        assert!(!output.contains("secret"), "{output}");
    }
}

#[test]
#[ignore = "needs redis-server"]
fn a_server_without_pexpiretime_gives_its_times_to_live_too() {
    let (mut redis, node) = (RedisServer::start("--rename-command PEXPIRETIME hidden"), node(&[]));
    redis.run_commands("SET k v EX 1000");
    assert_output(&mut import(&redis.url(), &node), 0, "1 with a TTL");
    assert!(matches!(node.connect().call(&["TTL", "k"]), Reply::Integer(900..=1000)));
}

#[test]
#[ignore = "needs redis-server"]
fn a_full_target_is_reported_with_the_number_of_imported_keys() {
    let (redis, node) = oversized_source();
    let output = assert_output(import(&redis.url(), &node).args(["--wait", "0"]), 1, "it is full");
    assert!(output.contains(&format!("; {} keys were imported", key_count(&node))), "{output}");
}

#[test]
#[ignore = "needs redis-server"]
fn a_full_target_and_a_lost_connection_are_waited_out() {
    let (mut redis, node) = oversized_source();
    let mut import = waiting_import(&redis, &node);
    redis.run_commands("CLIENT KILL TYPE normal");
    assert_eq!(node.connect().call(&["CONFIG", "SET", "maxmemory", "1gb"]), Reply::ok());
    assert!(import.wait(HANG_TIMEOUT).success() && import.printed().contains("imported 240 keys"));
    assert_eq!(key_count(&node), 240);
}

#[test]
#[ignore = "needs redis-server"]
fn the_import_fails_if_the_target_restarts_empty() {
    let (redis, mut node) = oversized_source();
    let mut import = waiting_import(&redis, &node);
    node.kill();
    node.start();
    assert!(!import.wait(HANG_TIMEOUT).success() && import.printed().contains("was restarted"));
}

#[test]
#[ignore = "needs redis-server"]
fn one_node_of_a_redis_cluster_leads_to_all_its_keys() {
    let buses = [ports::free(), ports::free()];
    let [mut one, mut two] =
        buses.map(|bus| RedisServer::start(&format!("--cluster-enabled yes --cluster-port {bus}")));
    one.run_commands("CLUSTER ADDSLOTSRANGE 0 8000");
    two.run_commands("CLUSTER ADDSLOTSRANGE 8001 16383");
    one.run_commands(&format!("CLUSTER MEET 127.0.0.1 {} {}", two.address.port(), buses[1]));
    let node = node(&[]);
    for (redis, key) in [(&mut one, "b"), (&mut two, "a")] {
        until(HANG_TIMEOUT, "the cluster takes keys", || {
            redis.client.call(&["SET", key, "v"]).error().map_or(Ok(()), |text| Err(text.into()))
        });
    }
    assert_output(&mut import(&one.url(), &node), 0, "its 2 masters");
    assert_eq!(key_count(&node), 2);
}

/// Helpers that prepare the source of an import and compare it with the target.
impl RedisServer {
    fn url(&self) -> String {
        format!("redis://{}", self.address)
    }

    fn save(&mut self) -> String {
        self.run_commands("SAVE");
        self.folder.join("dump.rdb").display().to_string()
    }

    #[track_caller]
    fn run_commands(&mut self, commands: &str) {
        for command in commands.split("; ") {
            assert_eq!(self.client.call(&command.split(' ').collect::<Vec<_>>()).error(), None);
        }
    }

    /// Sets `count` strings under binary, integer and empty keys. Every third key has a TTL.
    fn set_strings(&mut self, count: usize) -> Vec<Vec<u8>> {
        let key = |at: usize| match at {
            0 => Vec::new(),
            _ if at.is_multiple_of(7) => at.to_string().into_bytes(),
            _ => [&b"\xff\r\n"[..], &at.to_le_bytes()].concat(),
        };
        let sets = (0..count).map(|at| ["SET".into(), key(at), value(at)]);
        let set_expiry =
            |at| ["PEXPIREAT".into(), key(at), (FAR_FUTURE_MILLIS + at).to_string().into()];
        let commands: Vec<_> = sets.chain((0..count).step_by(3).map(set_expiry)).collect();
        assert!(self.client.call_all(&commands).iter().all(|reply| reply.error().is_none()));
        (0..count).map(key).collect()
    }

    /// Creates a stream and a function.
    fn set_other_types(&mut self) {
        self.run_commands("XADD x 1 a b; XADD x 2 a c; XGROUP CREATE x g 0");
        self.run_commands("XREADGROUP GROUP g c STREAMS x >; XDEL x 1");
        let library = "#!lua name=l\nredis.register_function('f', function() return 1 end)";
        assert_eq!(self.client.call(&["FUNCTION", "LOAD", library]).error(), None);
    }

    fn compare(&mut self, node: &Node, keys: &[Vec<u8>]) {
        for name in ["GET", "PEXPIRETIME"] {
            let commands: Vec<_> = keys.iter().map(|key| [name.as_bytes(), key]).collect();
            let (theirs, ours) =
                (self.client.call_all(&commands), node.connect().call_all(&commands));
            let differs = theirs.iter().zip(&ours).position(|(theirs, ours)| theirs != ours);
            assert_eq!(differs.map(|at| &keys[at]), None, "{name}");
        }
    }
}

/// Integers of each width, random bytes, and compressible text. One value of each of the last two
/// kinds is long.
fn value(at: usize) -> Vec<u8> {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(at as u64);
    let mut bytes = vec![0; if at < 4 { 1_100_000 } else { at % 199 }];
    random.fill_bytes(&mut bytes);
    match at % 4 {
        0 => bytes,
        1 => bytes.iter().map(|byte| b'a' + u8::from(*byte < 16)).collect(),
        _ => (random.next_u64() as i64 >> (at % 64)).to_string().into_bytes(),
    }
}

fn node(flags: &[&str]) -> Node {
    Node::start_single("import", flags)
}

/// A source with 12 MB of data, and a target with a limit of 8 MiB.
fn oversized_source() -> (RedisServer, Node) {
    let mut redis = RedisServer::start("");
    redis.run_commands("DEBUG POPULATE 240 key 50000");
    (redis, node(&["--max-memory", "8m"]))
}

fn waiting_import(redis: &RedisServer, node: &Node) -> Process {
    let process = Process::start("import", import(&redis.url(), node), &redis.folder);
    process.wait_for_output("waiting");
    process
}

fn import(source: &str, node: &Node) -> Command {
    let mut command = Command::new(piccolo());
    command.args(["import", source, "--to", &node.client.to_string()]);
    command
}

fn replace(source: &str, node: &Node) -> Command {
    let mut command = import(source, node);
    command.arg("--replace");
    command
}

#[track_caller]
fn assert_output(command: &mut Command, code: i32, words: &str) -> String {
    let (status, output) = run(command);
    assert!(status.code() == Some(code) && output.contains(words), "{words}: {status}: {output}");
    output
}

fn key_count(node: &Node) -> usize {
    let Reply::Integer(keys) = node.connect().call(&["DBSIZE"]) else { panic!("no number") };
    keys as usize
}
