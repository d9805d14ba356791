//! `piccolo redis-server` in the `dir` of a real Redis.

use std::net::SocketAddr;
use std::path::Path;

use super::*;
use crate::harness::Cluster;
use crate::harness::dataset::fill_stream;
use crate::harness::tls::Certificates;

const READY: &str = "Ready to accept connections";

/// A `piccolo redis-server` on a port of its own. Dropping it kills the process.
struct Server {
    process: Process,
    address: SocketAddr,
}

impl Server {
    fn spawn(dir: &Path, flags: &[&str]) -> Self {
        let address = SocketAddr::from(([127, 0, 0, 1], ports::free()));
        let command = command(dir, address.port(), flags);
        Self { process: Process::start("server", command, &folder("in-place")), address }
    }

    fn start(dir: &Path, flags: &[&str]) -> Self {
        Self::spawn(dir, flags).ready().unwrap()
    }

    /// The error has the output of a server that has exited.
    fn ready(mut self) -> Result<Self, String> {
        let status = until(HANG_TIMEOUT, "it is ready or exits", || {
            let (status, log) = (self.process.exit_status(), self.process.printed());
            if status.is_some() || log.contains(READY) { Ok(status) } else { Err(log) }
        });
        assert!(status.is_none_or(|it| !it.success()));
        if status.is_some() { Err(self.process.printed()) } else { Ok(self) }
    }

    fn call(&self, line: &str) -> Reply {
        Client::connect(self.address).call(&line.split(' ').collect::<Vec<_>>())
    }

    /// Leaves the RDB file as it is.
    fn stop(mut self) {
        assert!(Client::connect(self.address).try_call(&["SHUTDOWN", "NOSAVE"]).is_err());
        assert!(self.process.wait(HANG_TIMEOUT).success());
    }
}

fn command(dir: &Path, port: u16, flags: &[&str]) -> Command {
    let mut command = Command::new(piccolo());
    command.args(["redis-server", "--bind", "127.0.0.1", "--port", &port.to_string(), "--dir"]);
    command.arg(dir).args(flags);
    command
}

#[track_caller]
fn assert_refused(dir: &Path, flags: &[&str], words: &str) {
    let log = Server::spawn(dir, flags).ready().err().expect("the server must not start");
    assert!(
        log.contains(words) && !log.contains(READY) && !log.contains("is ready"),
        "{words}: {log}"
    );
}

fn redis_with(commands: &str) -> RedisServer {
    let mut redis = RedisServer::start("--databases 40");
    redis.run_commands(commands);
    redis.save();
    redis
}

#[test]
#[ignore = "needs redis-server"]
fn a_replaced_redis_grows_to_three_nodes_and_survives_the_loss_of_the_first() {
    let mut redis = RedisServer::start("");
    redis.set_strings(2000);
    fill_stream(&mut redis.client, "stream", 600);
    let library = "#!lua name=lib\nredis.register_function('f', function() return 7 end)";
    assert_eq!(redis.client.call(&["FUNCTION", "LOAD", library]).text(), "lib");
    redis.run_commands(&format!("SELECT 15; RPUSH list{}; EXPIRE list 9000", " e".repeat(3000)));
    redis.run_commands("HSET h f v; SADD s m; ZADD z 1.5 m; SETRANGE long 3000000 x; SELECT 0");
    let dump = redis.save();
    let original = fs::read(&dump).unwrap();
    // Killed as soon as it is ready, so the next start has only what was on disk by then.
    drop(Server::start(&redis.folder, &[]));
    let server = Server::start(&redis.folder, &[]);
    redis.run_commands("SET later 1");
    assert_eq!(server.call("SET later 1"), Reply::ok());
    server.stop();

    let folder = folder("grow");
    let mut nodes = ["standalone", "b", "c"].map(|name| Node::new(name, &folder));
    let printed = command(&redis.folder, nodes[0].client.port(), &["--print-config"]).output();
    let config = folder.join("piccolo.toml");
    fs::write(&config, printed.unwrap().stdout).unwrap();
    nodes[0].add_flags(["--config", config.to_str().unwrap(), "--create"]);
    let seed = nodes[0].peer.to_string();
    for node in &mut nodes[1..] {
        let data = folder.join(&node.name);
        node.add_flags(["--join", &seed, "--data-dir", data.to_str().unwrap()]);
    }
    for node in &mut nodes {
        node.start();
        node.wait_ready();
    }
    let mut cluster = Cluster { nodes: nodes.into(), folder };
    cluster.settle();
    let saved = cluster.nodes[0].connect().call(&["SAVE"]);
    assert!(saved.error().is_some_and(|it| it.contains("never updates")), "{saved:?}");
    cluster.nodes[0].kill();
    assert_eq!(cluster.nodes[2].connect().call_retrying(&["SET", "later", "1"]), Reply::ok());
    assert_output(
        import(&redis.url(), &cluster.nodes[1]).arg("--verify"),
        0,
        "2007 keys: 0 differences",
    );
    assert!(fs::read(&dump).unwrap() == original, "the RDB file has changed");
}

#[test]
#[ignore = "needs redis-server"]
fn the_file_is_loaded_once_and_another_one_is_refused() {
    let mut redis = redis_with("SET k old");
    let dir = &redis.folder.clone();
    for (flags, expected) in [(&["--save", ""][..], 1), (&["--save", ""], 1), (&[], 1), (&[], 0)] {
        let server = Server::start(dir, flags);
        assert_eq!(server.call("DBSIZE"), Reply::Integer(expected), "{flags:?}");
        assert_eq!(server.call("FLUSHALL"), Reply::ok());
        server.stop();
    }
    assert_refused(dir, &["--save", ""], "is older than the data");
    redis.run_commands("SET k new");
    redis.save();
    assert_refused(dir, &[], "is new or has changed");
    fs::remove_dir_all(dir.join("dump.rdb.piccolo")).unwrap();
    assert_eq!(Server::start(dir, &[]).call("GET k").text(), "new");

    let flags = &["--dbfilename", "late.rdb"];
    Server::start(dir, flags).stop();
    fs::copy(dir.join("dump.rdb"), dir.join("late.rdb")).unwrap();
    assert_refused(dir, flags, "is new or has changed");
}

#[test]
#[ignore = "needs redis-server"]
fn an_unfinished_load_is_erased_and_an_early_client_sees_all_keys() {
    let mut redis = redis_with("SET gone 1");
    let data = redis.folder.join("dump.rdb.piccolo");
    drop(Server::start(&redis.folder, &[]));
    // The state after a crash before the last step.
    fs::rename(data.join("rdb.loaded"), data.join("rdb.loading")).unwrap();
    let serve = Node::new("standalone", &redis.folder).flags(["--create", "--data-dir"]);
    assert_output(serve.command().arg(&data), 2, "was not loaded to its end");
    redis.run_commands("DEL gone; DEBUG POPULATE 30000");
    redis.save();
    let server = Server::spawn(&redis.folder, &[]);
    let connect = || Client::try_connect(server.address).map_err(|it| it.to_string());
    assert_eq!(until(HANG_TIMEOUT, "it listens", connect).call(&["DBSIZE"]), Reply::Integer(30000));
}

#[test]
#[ignore = "needs redis-server"]
fn data_that_would_be_lost_stops_the_start() {
    let mut redis = redis_with("SET k v; SELECT 39; SET beyond 1");
    let dir = &redis.folder.clone();
    assert_refused(dir, &[], "1 key of database 39");
    redis.run_commands("FLUSHALL; SELECT 0; DEBUG POPULATE 80 key 100000");
    let dump = redis.save();
    let cache = |size| ["--maxmemory", size, "--maxmemory-policy", "allkeys-lru"];
    assert_refused(dir, &cache("2mb"), "OOM");
    let whole = fs::read(&dump).unwrap();
    fs::write(&dump, &whole[..whole.len() / 2]).unwrap();
    assert_refused(dir, &[], "truncated or damaged");
    fs::write(&dump, whole).unwrap();
    fs::write(dir.join("old.aof"), "*1\r\n$8\r\nFLUSHALL\r\n").unwrap();
    assert_refused(dir, &["--appendfilename", "old.aof"], "append-only file");
    let server = Server::start(dir, &cache("99mb"));
    assert_eq!(server.call("DBSIZE"), Reply::Integer(80));
    assert!(server.call("INFO memory").text().contains("maxmemory_policy:allkeys-lru"));
}

#[test]
#[ignore = "needs redis-server"]
fn the_advice_for_an_append_only_file_works() {
    let mut redis = RedisServer::start("--appendonly yes --appenddirname log");
    redis.run_commands("SET k v");
    let flags = &["--appendonly", "yes", "--appenddirname", "log"];
    assert_refused(&redis.folder, flags, "SHUTDOWN SAVE");
    assert!(redis.client.try_call(&["SHUTDOWN", "SAVE"]).is_err());
    fs::rename(redis.folder.join("log"), redis.folder.join("log.old")).unwrap();
    assert_eq!(Server::start(&redis.folder, flags).call("GET k").text(), "v");
}

#[test]
#[ignore = "needs redis-server"]
fn the_load_needs_no_user_and_no_clear_text_port() {
    let (redis, Certificates { folder, .. }) = (redis_with("HSET h f v"), Certificates::new());
    let [users, cert, key, ca] =
        ["users", "node.crt", "node.key", "ca.crt"].map(|it| folder.join(it).display().to_string());
    fs::write(&users, "user default off\nuser reader on >word ~* +@read\n").unwrap();
    let port = ports::free().to_string();
    let files = ["--tls-cert-file", &cert, "--tls-key-file", &key, "--tls-ca-cert-file", &ca];
    let flags = [["--aclfile", &users, "--port", "0", "--tls-port", &port], files].concat();
    drop(Server::start(&redis.folder, &flags));
    let server = Server::start(&redis.folder, &flags[..2]);
    let mut client = Client::connect(server.address);
    assert!(client.call(&["HGET", "h", "f"]).error().is_some());
    assert_eq!(client.call(&["AUTH", "reader", "word"]), Reply::ok());
    assert_eq!(client.call(&["HGET", "h", "f"]).text(), "v");
}

#[test]
fn servers_share_a_dir_and_report_their_own_directives() {
    let dir = folder("shared").canonicalize().unwrap();
    let servers = ["60 1", "60 1", ""].map(|save| Server::spawn(&dir, &["--save", save]));
    for (server, has_disk) in servers.map(|it| it.ready().unwrap()).iter().zip([true, true, false])
    {
        assert_eq!(server.call("INCR n"), Reply::Integer(1));
        assert_eq!(server.call("CONFIG SET appendonly yes") == Reply::ok(), has_disk);
        assert_eq!(server.call("CONFIG SET save "), Reply::ok());
        for pair in [
            ["dir", dir.to_str().unwrap()],
            ["port", &server.address.port().to_string()],
            ["save", ""],
            ["appendonly", if has_disk { "yes" } else { "no" }],
        ] {
            let expected = Reply::Array(pair.map(|it| Reply::bulk(it.as_bytes())).into());
            assert_eq!(server.call(&format!("CONFIG GET {}", pair[0])), expected);
        }
    }
}

#[test]
fn a_server_with_a_directory_of_its_port_warns_at_every_start() {
    let (dir, port) = (folder("of-port"), ports::free().to_string());
    fs::create_dir(dir.join(format!("dump.rdb.piccolo-{port}"))).unwrap();
    let log = Server::start(&dir, &["--port", &port]).process.printed();
    assert!(log.contains("keeps separate data"), "{log}");
}

#[test]
fn an_empty_file_name_means_no_rdb_file() {
    let dir = folder("no-file");
    assert_eq!(Server::start(&dir, &["--dbfilename", ""]).call("SAVE"), Reply::ok());
    assert!(dir.join(".piccolo").is_dir());
    let server = Server::start(&dir, &["--dbfilename", "", "--save", ""]);
    assert!(server.call("SHUTDOWN SAVE").error().unwrap().contains("`appendonly` are off"));
}

#[test]
fn serve_warns_of_a_file_that_redis_server_would_have_loaded() {
    let dir = folder("not-loaded");
    fs::write(dir.join("dump.rdb"), "REDIS").unwrap();
    let mut serve = Node::new("a", &dir).flags(["--create", "--data-dir"]).command();
    serve.arg(dir.join("dump.rdb.piccolo"));
    Process::start("serve", serve, &dir).wait_for_output("dump.rdb is not loaded");
}

#[test]
fn restarts_do_not_lengthen_a_short_wal() {
    let dir = folder("restarts");
    for count in 1..=9 {
        let server = Server::start(&dir, &[]);
        assert_eq!(server.call("INCR n"), Reply::Integer(count));
        server.stop();
    }
    let _server = Server::start(&dir, &[]);
    let first = dir.join("dump.rdb.piccolo/0000000000000001.segment");
    until(HANG_TIMEOUT, "the first segment is deleted", || {
        (!first.exists()).then_some(()).ok_or(first.display().to_string())
    });
}

#[test]
#[ignore = "needs redis-server"]
fn a_load_needs_no_fsync_per_collection_but_later_writes_do() {
    let hashes: Vec<_> = (0..500).map(|it| format!("HSET h{it} f v")).collect();
    let (redis, admin) = (redis_with(&hashes.join("; ")), format!("127.0.0.1:{}", ports::free()));
    let flags = ["--appendonly", "yes", "--appendfsync", "always", "--piccolo-admin", &admin];
    let server = Server::start(&redis.folder, &flags);
    let fsyncs = || -> u64 {
        let mut stream = std::net::TcpStream::connect(&admin).unwrap();
        let request = format!("GET /metrics HTTP/1.0\r\nHost: {admin}\r\n\r\n");
        std::io::Write::write_all(&mut stream, request.as_bytes()).unwrap();
        let text = std::io::read_to_string(stream).unwrap();
        let count = text.lines().find_map(|it| it.strip_prefix("piccolo_log_sync_seconds_count "));
        count.expect(&text).parse().unwrap()
    };
    for count in 1..=100 {
        assert_eq!(server.call("INCR n"), Reply::Integer(count));
    }
    until(HANG_TIMEOUT, "there are about as many fsyncs as writes", || match fsyncs() {
        100..200 => Ok(()),
        count => Err(count.to_string()),
    });
}

/// The file is no valid RDB file, so the server starts only if it recognizes the fingerprint.
#[test]
fn the_stored_fingerprint_keeps_its_format() {
    let dir = folder("fingerprint");
    Server::start(&dir, &[]).stop();
    fs::write(dir.join("dump.rdb"), "a".repeat(70_000) + &"z".repeat(70_000)).unwrap();
    let line = "140000 f3f17b5868a6b68b3f0316e471d2e1469bc2691205ca43b8084eab0c185aa6b3\n";
    fs::write(dir.join("dump.rdb.piccolo/rdb.loaded"), line).unwrap();
    assert!(Server::start(&dir, &[]).process.printed().contains("is not loaded again"));
}
