//! `piccolo export`, with the servers that must load its files.
//!
//! `PICCOLO_EXPORT_KEYS=1000000` runs the first two tests at full size.

mod backups;
mod failures;
mod keys;
mod under_load;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use self::keys::{assert_same_keys, fill, run_numbered};
use crate::harness::dataset::run_lines;
use crate::harness::process::{folder, piccolo, run, run_ok, show};
use crate::harness::tools::RedisServer;
use crate::harness::{Client, Cluster, HANG_TIMEOUT, Node, Process, Reply, until};

const LIBRARY: &str = "#!lua name=l\nredis.register_function('f', function() return 7 end)";

#[test]
#[ignore = "needs redis-server, Valkey and Redis 8"]
fn each_server_loads_every_key_and_gives_it_back() {
    let (cluster, second) = (Cluster::start("export", 2, &[]), node());
    let (mut ours, path) = (cluster.nodes[0].connect(), new_path());
    for (database, count) in [(31, 60), (15, 60), (0, size(1200))] {
        run_lines(&mut ours, &format!("SELECT {database}"));
        fill(&mut ours, count);
    }
    ours.call(&["FUNCTION", "LOAD", LIBRARY]);
    // By default, an idempotent id would expire during a slow run.
    let newest = "XCFGSET stream:big IDMP-DURATION 86400; XNACK stream:big g FAIL IDS 1 3-1";
    let add = ["XADD", "stream:big", "IDMPAUTO", "p", "*", "f", "v"];
    for (format, additions) in [
        ("redis-7.0", &format!("XADD stream:edge 1 f {}", "x".repeat(16378))[..]),
        ("valkey-9.1", "HEXPIRE hash:big 90000 FIELDS 1 1; HEXPIRE hash:big 80000 FIELDS 1 2"),
        ("redis-8.8", &format!("{newest}; {}", add.join(" "))),
    ] {
        run_lines(&mut ours, additions);
        let flags = format!("--format {format} --databases 32");
        show(&expect(&mut export(&cluster.nodes[1], &path, &flags), 0, "is a snapshot of"));
        let mut server = load(format, &path);
        assert_same_keys(&mut ours, &mut server.client);
        // The second file is the server's own.
        for _ in 0..2 {
            run_lines(&mut second.connect(), "FLUSHALL; FUNCTION FLUSH");
            let to = second.client.to_string();
            run_ok(Command::new(piccolo()).args(["import", "--to", &to]).arg(&path));
            assert_same_keys(&mut second.connect(), &mut server.client);
            assert_eq!(second.connect().call(&["FCALL", "f", "0"]), Reply::Integer(7));
            run_lines(&mut server.client, "SAVE");
        }
        if format == "redis-8.8" {
            assert_eq!(server.client.call(&add), ours.call(&add));
        }
    }
    fs::remove_file(path).unwrap();
}

#[test]
#[ignore = "needs redis-server and GNU time"]
fn memory_stays_below_200_mib_however_the_data_is_shaped() {
    let (count, value) = (size(2000), "v".repeat(100));
    for (setup, write, length) in [
        ("SELECT 0", "SET key:# @", "DBSIZE"),
        ("SELECT 16", "SET key:# @", "DBSIZE"),
        ("PING", "HSET k field:# @", "HLEN k"),
        ("PING", "RPUSH k #@", "LLEN k"),
        ("PING", "ZADD k # member:#", "ZCARD k"),
        (
            "XGROUP CREATE k g 0 MKSTREAM",
            "XADD k * f @; XREADGROUP GROUP g c STREAMS k >",
            "XLEN k",
        ),
    ] {
        let (node, path) = (node(), new_path());
        let mut ours = node.connect();
        run_lines(&mut ours, setup);
        run_numbered(&mut ours, &write.replace('@', &value), count);
        let mut timed = Command::new("time");
        timed.args(["--format", "%e %M"]).arg(piccolo());
        let output = run_ok(timed.args(export(&node, &path, "--databases 32").get_args()));
        let (seconds, kib) = output.lines().last().unwrap().split_once(' ').unwrap();
        let mib = kib.parse::<u64>().unwrap() >> 10;
        show(&format!("{setup}; {count} times {write}: {mib} MiB, {seconds} s\n"));
        assert!(mib <= 200);
        let mut redis = load("redis-7.0", &path);
        fs::remove_file(path).unwrap();
        if setup.starts_with("SELECT") {
            run_lines(&mut redis.client, setup);
        }
        let length: Vec<_> = length.split(' ').collect();
        assert_eq!(redis.client.call(&length), Reply::Integer(count as i64));
    }
}

fn size(default: usize) -> usize {
    env::var("PICCOLO_EXPORT_KEYS").map_or(default, |keys| keys.parse().unwrap())
}

fn node() -> Node {
    Node::start_single("export", &[])
}

fn new_path() -> PathBuf {
    folder("exported").join("dump.rdb")
}

fn export(node: &Node, path: &Path, flags: &str) -> Command {
    let mut command = Command::new(piccolo());
    command.arg("export").arg(path).args(["--from", &node.client.to_string()]);
    command.args(flags.split_whitespace());
    command
}

/// Starts the server of `format` on the file, with its strictest checks.
fn load(format: &str, path: &Path) -> RedisServer {
    let program = match format {
        "redis-8.8" => env::var("PICCOLO_REDIS_8").unwrap(),
        "valkey-9.1" => env::var("PICCOLO_VALKEY").unwrap(),
        _ => "redis-server".into(),
    };
    let directory = path.parent().unwrap().display();
    let flags = format!("--dir {directory} --databases 32 --sanitize-dump-payload yes");
    let mut server = RedisServer::start_program(&program, &flags);
    until(10 * HANG_TIMEOUT, "the file is loaded", || {
        server.client.call(&["DBSIZE"]).error().map_or(Ok(()), |text| Err(text.into()))
    });
    server
}

#[track_caller]
fn expect(command: &mut Command, code: i32, words: &str) -> String {
    let (status, output) = run(command);
    assert!(status.code() == Some(code) && output.contains(words), "{words}: {status}: {output}");
    output
}
