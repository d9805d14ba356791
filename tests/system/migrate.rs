//! MIGRATE from real nodes, to servers that each test starts on loopback.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::mpsc;
use std::thread;

use crate::harness::dataset::run_lines;
use crate::harness::process::folder;
use crate::harness::resp::command;
use crate::harness::tls::Certificates;
use crate::harness::tools::RedisServer;
use crate::harness::{Client, Cluster, HANG_TIMEOUT, Node, Reply, ports, until};

/// In a line, `''` is the empty string.
fn words(line: &str) -> Vec<&str> {
    line.split(' ').map(|word| word.trim_matches('\'')).collect()
}

fn call(client: &mut Client, line: &str) -> Reply {
    client.call_retrying(&words(line))
}

#[track_caller]
fn expect(client: &mut Client, line: &str, text: &str) {
    let reply = call(client, line).text();
    assert!(reply.contains(text), "{line}: {reply}");
}

fn migrate(target: SocketAddr, rest: &str) -> String {
    format!("MIGRATE {} {} {rest}", target.ip(), target.port())
}

/// A target for one connection, which answers each RESTORE with the result of `on_restore`.
fn scripted_target(mut on_restore: impl FnMut() -> String + Send + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        let mut socket = &listener.accept().unwrap().0;
        for line in BufReader::new(socket).split(b'\n').map_while(Result::ok) {
            match &line[..] {
                b"SELECT\r" => _ = socket.write_all(b"+OK\r\n"),
                b"HELLO\r" => _ = socket.write_all(b"-ERR unknown command\r\n"),
                b"RESTORE\r" => _ = socket.write_all(on_restore().as_bytes()),
                _ => {}
            }
        }
    });
    address
}

#[test]
#[ignore = "needs Valkey 9.1"]
fn replies_and_keys_are_those_of_valkey() {
    let (node, valkey) =
        (Node::start_single("migrate", &[]), RedisServer::start_from("PICCOLO_VALKEY"));
    let mut target = RedisServer::start_from("PICCOLO_VALKEY");
    for line in
        ["ACL SETUSER anna on >keys ~* +@all", "CONFIG SET requirepass secret", "AUTH secret"]
    {
        call(&mut target.client, line);
    }
    let mut sources = [node.connect(), Client::connect(valkey.address)];
    let options = [
        "",
        " COPY",
        " replace",
        " COPY REPLACE",
        " AUTH",
        " AUTH2 anna",
        " AUTH wrong",
        " x",
        " AUTH2 anna keys",
        " KEYS",
        " KEYS none",
        " KEYS busy none a",
        " KEYS copy a",
        " REPLACE KEYS a a busy",
        " AUTH2 anna keys COPY KEYS a",
    ];
    for start in ["a 0", "busy 0", "none 0", "'' 0", "a 99", "a x"] {
        for option in options {
            let line = migrate(target.address, &format!("{start} 60000 AUTH secret{option}"));
            let [ours, theirs] = sources.each_mut().map(|source| {
                call(source, "MSET a 1 busy 2 copy 3");
                for line in ["FLUSHALL", "SET busy old", "CLIENT KILL TYPE normal"] {
                    call(&mut target.client, line);
                }
                let keys = call(source, &format!("COMMAND GETKEYSANDFLAGS {line}"));
                let (reply, kept) = (call(source, &line), call(source, "MGET a busy copy"));
                // After a failed SELECT, Valkey restores into database 0.
                let moved = (start != "a 99").then(|| call(&mut target.client, "MGET a busy copy"));
                (keys, reply, kept, moved)
            });
            assert_eq!(ours, theirs, "{line}");
        }
    }
}

#[test]
#[ignore = "needs redis-server, Valkey 9.1 and Redis 8.8"]
fn keys_of_three_nodes_move_to_each_server_but_not_to_their_own_cluster() {
    let cluster = Cluster::start("migrate-cluster", 3, &[]);
    let source = &mut cluster.nodes[0].connect();
    let types = [
        ("SETRANGE # 300000 x", "GET #"),
        ("RPUSH # a b", "LRANGE # 0 -1"),
        ("HSET # f #", "HGETALL #"),
        ("SADD # #", "SMEMBERS #"),
        ("ZADD # 1.5 a", "ZRANGE # 0 -1 WITHSCORES"),
        ("XADD # 1-1 f #", "XRANGE # - +"),
        ("SET # # EX 5000", "GET #"),
    ];
    let keys: Vec<_> = (0..70).map(|number| format!("k{number}")).collect();
    let each_key = || keys.iter().zip(types.iter().cycle());
    let read = |client: &mut Client| -> Vec<_> {
        each_key().map(|(key, (_, read))| call(client, &read.replace('#', key))).collect()
    };
    let [valkey, redis] = ["PICCOLO_VALKEY", "PICCOLO_REDIS_8"].map(RedisServer::start_from);
    for (mut target, database) in [(valkey, 0), (redis, 1), (RedisServer::start(""), 16)] {
        call(source, &format!("SELECT {database}"));
        for (key, (write, _)) in each_key() {
            assert_eq!(call(source, &write.replace('#', key)).error(), None);
        }
        let (values, rest) = (read(source), format!("'' 1 60000 REPLACE KEYS {}", keys.join(" ")));
        for node in cluster.live() {
            expect(
                source,
                &migrate(node.client, &rest),
                "ERR the target of MIGRATE is this cluster",
            );
        }
        assert_eq!(call(source, &migrate(target.address, &rest)), Reply::ok());
        expect(source, &migrate(target.address, &rest), "NOKEY");
        call(&mut target.client, "SELECT 1");
        assert!(read(&mut target.client) == values, "database {database}");
        assert!(matches!(call(&mut target.client, "TTL k6"), Reply::Integer(1..=5000)));
        assert_eq!(call(&mut target.client, "TTL k5"), Reply::Integer(-1));
    }
}

#[test]
#[ignore = "needs redis-server"]
fn a_write_while_the_target_is_paused_reaches_the_target() {
    let (node, mut redis) = (Node::start_single("migrate", &[]), RedisServer::start(""));
    let (source, writer, target) = (&mut node.connect(), &mut node.connect(), &mut redis.client);
    for (create, write, read) in [
        ("SET k 1", "INCR k", "GET k"),
        ("SET k 1 EX 5000", "PERSIST k", "TTL k"),
        ("RPUSH k a b", "LPOP k", "LRANGE k 0 -1"),
        ("XADD k 1-1 f v", "XGROUP CREATE k g 0", "XPENDING k g"),
    ] {
        call(source, create);
        call(target, "DEL k");
        call(target, "CLIENT PAUSE 600000 WRITE");
        source.send(&command(&words(&migrate(redis.address, "k 0 600000 REPLACE")))).unwrap();
        until(HANG_TIMEOUT, "RESTORE waits", || {
            let info = call(target, "INFO clients").text();
            info.contains("blocked_clients:1").then_some(()).ok_or(info)
        });
        call(writer, write);
        let latest = call(writer, read);
        call(target, "CLIENT UNPAUSE");
        assert_eq!(source.receive().unwrap(), Reply::ok());
        assert_eq!((call(target, read), call(source, "EXISTS k")), (latest, Reply::Integer(0)));
    }
    expect(target, "INFO stats", "total_connections_received:2\r");
}

#[test]
fn a_key_is_kept_unless_the_target_acknowledges_its_latest_value() {
    let node = Node::start_single("migrate", &[]);
    let (source, long) = (&mut node.connect(), format!("+{}", "x".repeat(20_000)));
    let reading = "IOERR error or timeout reading to target instance";
    for (write, reply, error, value) in [
        ("INCR k", "+OK\r\n", "was changed", Reply::bulk(b"16")),
        ("DEL k", "+OK\r\n", "was deleted", Reply::Null),
        ("PING", "+QUEUED\r\n", "the reply is not OK", Reply::bulk(b"0")),
        ("PING", "HTTP/1.1 400\r\n", reading, Reply::bulk(b"0")),
        ("PING", &long, reading, Reply::bulk(b"0")),
    ] {
        let (mut writer, reply) = (node.connect(), reply.to_owned());
        let target = scripted_target(move || {
            call(&mut writer, write);
            reply.clone()
        });
        call(source, "SET k 0");
        expect(source, &migrate(target, "k 0 600000 REPLACE"), error);
        assert_eq!(call(source, "GET k"), value);
    }
    // Without REPLACE, a changed key is sent only once.
    let mut writer = node.connect();
    let target = scripted_target(move || {
        call(&mut writer, "INCR k");
        "+OK\r\n".into()
    });
    expect(source, &migrate(target, "k 0 600000"), "repeat with REPLACE");
    assert_eq!(call(source, "DECR k"), Reply::Integer(0));
    expect(source, &migrate(scripted_target(String::new), "k 0 100"), "timed out");
    let line = migrate(([127, 0, 0, 1], ports::free()).into(), "k 0 60000");
    expect(source, &line, "IOERR error or timeout connecting");
    expect(source, "MIGRATE 127.0.0.1 65536 k 0 0", "invalid host or port");
    expect(source, &format!("EVAL redis.call(unpack(ARGV)) 0 {line}"), "script");
    expect(source, "GET k", "0");
    call(source, "MULTI");
    expect(source, &line, "not allowed inside a transaction");
}

#[test]
fn calls_beyond_the_limit_wait_and_disconnected_clients_free_their_connections() {
    let node = Node::start_single("migrate", &["--shards", "1"]);
    let (other, (arrival, arrivals)) = (&mut node.connect(), mpsc::channel());
    let start = |key| {
        let (mut client, arrival, (gate, opened)) =
            (node.connect(), arrival.clone(), mpsc::channel::<()>());
        let target = scripted_target(move || {
            arrival.send(key).unwrap();
            _ = opened.recv();
            "+OK\r\n".into()
        });
        call(&mut client, &format!("SET {key} v"));
        client.send(&command(&words(&migrate(target, &format!("{key} 0 600000"))))).unwrap();
        node.running().wait_for_output(&format!("target {target},"));
        (client, gate)
    };
    let (running, _waiting) = ([0, 1, 2, 3].map(start), start(4));
    assert!((0..4).all(|_| arrivals.recv_timeout(HANG_TIMEOUT).unwrap() < 4));
    // The running calls are not canceled, and may yet delete their keys.
    other.send(&command(&words("CLIENT KILL TYPE normal"))).unwrap();
    assert!(other.receive().unwrap().error().is_some_and(|it| it.starts_with("UNKNOWN")));
    let mut later = [5, 6, 7, 8].map(start);
    assert!(arrivals.try_recv().is_err());
    drop(running);
    assert!((0..4).all(|_| arrivals.recv_timeout(HANG_TIMEOUT).unwrap() > 4));
    for (client, gate) in &mut later {
        gate.send(()).unwrap();
        assert_eq!(client.receive().unwrap(), Reply::ok());
    }
    assert_eq!(call(other, "KEYS *"), Reply::Array(vec![Reply::bulk(b"4")]));
}

#[test]
#[ignore = "needs an optimized build"]
fn a_node_with_tls_sends_only_to_a_trusted_target_and_shows_no_password() {
    let (ours, foreign) = (Certificates::new(), Certificates::new());
    let [node, trusted, untrusted] = [&ours, &ours, &foreign].map(|certificates| {
        let mut node = Node::new("migrate", &folder("migrate-tls")).flags(["--create"]);
        certificates.secure(&mut node);
        node.start();
        node.wait_ready();
        node
    });
    let (source, monitor, target) =
        (&mut node.connect(), &mut node.connect(), &mut trusted.connect());
    let clear = Node::start_single("migrate-clear", &[]);
    call(source, "SET k v");
    for address in [clear.client, untrusted.client] {
        expect(source, &migrate(address, "k 0 60000"), "connecting to the client: TLS");
    }
    call(target, "CONFIG SET requirepass hunter2");
    call(source, "CONFIG SET slowlog-log-slower-than 0");
    call(monitor, "MONITOR");
    for login in ["AUTH", "AUTH2 default"] {
        let line = migrate(trusted.client, &format!("k 0 60000 {login} hunter2 COPY REPLACE"));
        assert_eq!(call(source, &line), Reply::ok());
        assert!(monitor.receive().unwrap().text().contains(r#""(redacted)" "COPY""#));
    }
    // The open connection is logged in, so this call must not use it.
    expect(source, &migrate(trusted.client, "k 0 60000 REPLACE"), "NOAUTH");
    call(target, "AUTH hunter2");
    assert_eq!(call(target, "GET k"), Reply::bulk(b"v"));
    let slowlog = call(source, "SLOWLOG GET -1").text();
    let shows = |word: &[u8]| slowlog.contains(&format!("{word:?}"));
    assert!(shows(b"AUTH") && !shows(b"hunter2"));
    let log = node.complete_log();
    assert!(
        log.contains(&format!("target {},", trusted.client)) && !log.contains("hunter2"),
        "{log}"
    );
}

#[test]
#[ignore = "needs redis-server"]
fn a_redis_cluster_node_migrates_to_piccolo() {
    let node = Node::start_single("migrate", &[]);
    let mut redis =
        RedisServer::start(&format!("--cluster-enabled yes --cluster-port {}", ports::free()));
    call(&mut redis.client, "CLUSTER ADDSLOTSRANGE 0 16383");
    call(&mut redis.client, "SET k v");
    assert_eq!(call(&mut redis.client, &migrate(node.client, "k 0 60000")), Reply::ok());
    assert_eq!(call(&mut node.connect(), "GET k"), Reply::bulk(b"v"));
    expect(&mut node.connect(), "INFO commandstats", "restore-asking");
}

#[test]
fn restore_sets_the_use_count_if_the_policy_has_one() {
    let node = Node::start_single("restore", &[]);
    let client = &mut node.connect();
    call(client, "SET k v");
    let Reply::Bulk(payload) = call(client, "DUMP k") else { panic!("k exists") };
    for (policy, option, count) in [
        ("noeviction", "FREQ 2", 0),
        ("allkeys-lfu", "FREQ 100", 3),
        ("allkeys-lfu", "FREQ 2", 2),
        ("allkeys-lru", "IDLETIME 59", 1),
        ("allkeys-lru", "IDLETIME 60", 0),
    ] {
        call(client, &format!("CONFIG SET maxmemory-policy {policy}"));
        let key = format!("{policy} {option}");
        let mut restore = vec![&b"RESTORE"[..], key.as_bytes(), b"0", &payload];
        restore.extend(option.split(' ').map(str::as_bytes));
        assert_eq!(client.call(&restore), Reply::ok());
        assert_eq!(client.call(&["OBJECT", "FREQ", &key]), Reply::Integer(count), "{key}");
    }
}

#[test]
#[ignore = "needs redis-server, Valkey and Redis 8"]
fn each_server_gets_values_in_its_own_format() {
    let node = Node::start_single("migrate", &[]);
    let mut ours = node.connect();
    let [valkey, redis_8] = ["PICCOLO_VALKEY", "PICCOLO_REDIS_8"].map(RedisServer::start_from);
    let reads = ["HPEXPIRETIME h FIELDS 3 a b c", "XRANGE s - +"];
    let create = |ours: &mut Client| {
        run_lines(ours, "HSET h a 1 b 2 c 3; HEXPIRE h 9000 FIELDS 1 a; HEXPIRE h 7000 FIELDS 1 c");
        run_lines(ours, &format!("XADD s 1 f {}", "x".repeat(16378)));
        reads.map(|line| call(ours, line))
    };
    for (mut target, format) in [(valkey, "valkey-9.1"), (redis_8, "REDIS-8.8")] {
        let expected = create(&mut ours);
        for key in ["h", "s"] {
            let Reply::Bulk(payload) = ours.call(&["PICCOLO.DUMP", key, format]) else { panic!() };
            target.client.call(&[b"RESTORE", key.as_bytes(), b"0", &payload]);
        }
        assert_eq!(reads.map(|line| call(&mut target.client, line)), expected);
        run_lines(&mut target.client, "FLUSHALL");
        expect(&mut ours, &migrate(target.address, "'' 0 9000 KEYS h s"), "OK");
        assert_eq!(reads.map(|line| call(&mut target.client, line)), expected);
    }
    let (mut redis_7, expected) = (RedisServer::start(""), create(&mut ours));
    expect(&mut ours, &migrate(redis_7.address, "h 0 9000"), "wrong; Redis 7.0 cannot hold");
    assert_eq!(reads.map(|line| call(&mut ours, line)), expected);
    expect(&mut ours, &migrate(redis_7.address, "s 0 9000"), "OK");
    assert_eq!(call(&mut redis_7.client, reads[1]), expected[1]);
    run_lines(&mut ours, "XADD s IDMP p 1 * f v");
    expect(&mut ours, "PICCOLO.DUMP h redis-7.0", "Redis 7.0 cannot hold the TTLs");
    expect(&mut ours, "PICCOLO.DUMP s valkey-9.1", "Valkey 9.1 cannot hold the state");
    expect(&mut ours, "PICCOLO.DUMP s other", "Invalid format");
}
