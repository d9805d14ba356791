//! `--command` and `--workload`, checked by what the server has stored and executed.

use super::{Background, Server, Value, cluster, code, json, loadgen};

/// Splits a command line at spaces outside single quotes.
pub(crate) fn words(line: &str) -> Vec<&str> {
    let parts = line.split('\'').zip([false, true].into_iter().cycle());
    parts
        .flat_map(
            |(part, is_quoted)| {
                if is_quoted { vec![part] } else { part.split_whitespace().collect() }
            },
        )
        .collect()
}

#[track_caller]
pub(crate) fn assert_fails(line: &str, exit_code: i32, cause: &str) {
    let out = loadgen(&words(line));
    let stderr = String::from_utf8_lossy(&out.stderr);
    assert_eq!((code(&out), stderr.lines().count()), (exit_code, 1), "{line}: {stderr}");
    assert!(stderr.contains(cause) && !stderr.contains("secret"), "{line}: {stderr}");
}

#[track_caller]
fn succeed(line: &str) -> Value {
    json(&words(line))
}

fn row<'a>(report: &'a Value, operation: &str) -> &'a Value {
    let mut rows = report["by_operation"].as_array().unwrap().iter();
    rows.find(|row| row["operation"] == operation).unwrap_or(&Value::Null)
}

fn count(report: &Value, operation: &str) -> u64 {
    row(report, operation)["count"].as_u64().unwrap_or(0)
}

fn integer(server: &Server, command: &str) -> u64 {
    server.call(command).lines().find_map(|line| line.strip_prefix(':')?.parse().ok()).unwrap()
}

#[test]
#[ignore = "needs redis-server"]
fn placeholders_are_filled_in_the_database_of_the_user() {
    let server = Server::start(&[]);
    server.call("ACL SETUSER app on >secret ~p:* +@all");
    let (url, flags) = (server.url(), "--user app -a secret --key-prefix p: -r 120");
    let command = r#"'HSET __key__ "my name" <__same_key__> two __data__/__data__'"#;
    succeed(&format!("load {url} --db 3 {flags} -t 2 -d 7 --command {command}"));
    assert_eq!((integer(&server, "DBSIZE"), integer(&server, "SELECT 3\nDBSIZE")), (0, 120));
    assert!(server.call("SELECT 3\nHGET p:000000000119 'my name'").contains("<p:000000000119>"));
    assert_eq!(integer(&server, "SELECT 3\nHSTRLEN p:000000000042 two"), 15);
    let report = succeed(&format!("{url}/3 -r 120 -n 500 --command 'HGETALL p:__rand_int__'"));
    assert_eq!((count(&report, "hgetall"), &report["misses"]), (500, &0.into()));
    succeed(&format!("{url} -n 5 -d 1..999 --command 'MSET __key__ __data__ __key__ __data__'"));
    assert_eq!(integer(&server, "DBSIZE"), 10);
    succeed(&format!(
        "{url}/4 --user app -a secret --key-prefix p: -r 1 -n 99 --ratio set=1,incr=1"
    ));
    assert_eq!(integer(&server, "SELECT 4\nEXISTS p:000000000000 p:c00000000000"), 2);
}

#[test]
#[ignore = "needs redis-server"]
fn commands_have_weights_and_their_own_results_in_a_comparison() {
    let server = Server::start(&[]);
    let report = succeed(&format!(
        "compare {0}/1 {0}/2 --repeat 1 -n 1k -P 4 -c 3 -r 9 --command 'XADD __key__ * f __data__' \
         --command-ratio 1 --command 'XRANGE __key__ - +' --command-ratio 3",
        server.url()
    ));
    let run = &report["targets"][1]["runs"][0];
    assert!((200..300).contains(&count(run, "xadd")), "{run}");
    assert_eq!(2 * count(run, "xrange"), server.calls("xrange"));
}

#[test]
#[ignore = "needs redis-server"]
fn error_replies_are_counted_by_command() {
    let server = Server::start(&[]);
    server.call("SET text a");
    let line = format!("{} -n 200 --command 'INCR number' --command 'INCR text'", server.url());
    let (out, report) = Background::start(&words(&line)).wait();
    assert_eq!(code(&out), 3);
    assert_eq!(row(&report, "incr#2")["errors"], 200 - integer(&server, "INCRBY number 0"));
    assert!(report["errors"]["first"].as_str().unwrap().contains("not an integer"), "{report}");
}

#[test]
#[ignore = "needs redis-server"]
fn every_workload_is_routed_in_a_cluster() {
    let nodes = cluster();
    let url = nodes[0].url().replace("resp", "resp+cluster");
    for line in [
        "run -n 400 --command 'MSET {__key__}a 1 {__same_key__}b 2' --command PING \
         --command 'EVAL \"return 1\" 1 __key__:__rand_int__' --command 'SPUBLISH __key__ m'",
        "load --workload e -r 100",
        "run --workload e -r 100 -n 40",
        "run --workload queue -r 4 --rate 1k -n 50 -P 50",
        "run --workload pubsub --consumers 8 --rate 1k -n 50 -P 50",
    ] {
        assert_eq!(succeed(&format!("{line} {url} -c 2"))["moved"], 0, "{line}");
    }
    for command in ["mset", "ping", "hgetall", "brpop", "subscribe"] {
        assert!(nodes.iter().all(|node| node.calls(command) > 0), "{command}");
    }
    assert_fails(&format!("{url} --command 'MGET __key__ __key__'"), 1, "hash tag");
    assert_fails(&format!("{url} --command 'GETT __key__'"), 1, "unknown command");
}

#[test]
#[ignore = "needs redis-server"]
fn ycsb_workloads_send_what_their_definitions_say() {
    let server = Server::start(&[]);
    let flags = format!("{} -r 500 -c 6 -t 2 -P 2", server.url());
    succeed(&format!("load {flags} --workload a"));
    assert_eq!(integer(&server, "HLEN user6284781860667377211"), 10);
    assert_eq!(integer(&server, "HSTRLEN user6284781860667377211 field9"), 100);
    let mut records = 500;
    for (workload, percentages) in [
        ("a", [50, 50, 0, 0, 0]),
        ("b", [95, 5, 0, 0, 0]),
        ("c", [100, 0, 0, 0, 0]),
        ("d", [95, 0, 5, 0, 0]),
        ("e", [0, 0, 5, 95, 0]),
        ("f", [50, 0, 0, 0, 50]),
    ] {
        server.call("CONFIG RESETSTAT");
        let report = succeed(&format!("run {flags} --workload {workload} -n 400"));
        let counts = ["read", "update", "insert", "scan", "rmw"].map(|name| count(&report, name));
        for (count, percent) in counts.into_iter().zip(percentages) {
            assert!(count.abs_diff(4 * percent) <= 40.min(3 * percent), "{workload}: {counts:?}");
        }
        let [read, update, insert, scan, rmw] = counts;
        assert_eq!(server.calls("hmset"), update + insert + rmw, "{workload}");
        let scanned = server.calls("hgetall") - read - rmw;
        assert!((40 * scan..=56 * scan).contains(&scanned), "{scanned} in {scan} scans");
        records += insert;
        assert_eq!(integer(&server, "ZCARD _indices"), records, "{workload}");
        assert_eq!((integer(&server, "DBSIZE"), &report["misses"]), (records + 1, &0.into()));
    }
}

#[test]
#[ignore = "needs redis-server"]
fn a_message_reaches_one_consumer_or_every_subscriber() {
    let server = Server::start(&[]);
    for (workload, deliveries) in [("queue", 200), ("pubsub", 600)] {
        let report = succeed(&format!(
            "{} --workload {workload} -r 2 --consumers 3 -t 2 -P 9 --rate 2k -n 200 --warmup 20ms",
            server.url()
        ));
        assert_eq!(
            (count(&report, "end-to-end"), &report["operations"]),
            (deliveries, &200.into())
        );
        assert_eq!(integer(&server, "DBSIZE"), 0);
    }
}

#[test]
#[ignore = "needs redis-server"]
fn end_to_end_latency_includes_the_wait_for_a_consumer() {
    let server = Server::start(&[]);
    // The pushes take one round trip, and the pops one each.
    let flags = "--workload queue -c 1 -P 2000 -n 2000 --rate 100m";
    let report = succeed(&format!("{} {flags}", server.url()));
    let max = |operation| row(&report, operation)["latency_us"]["max"].as_f64().unwrap();
    let run_micros = report["seconds"].as_f64().unwrap() * 1e6;
    assert!(max("end-to-end") > 2000.0 && max("end-to-end") < 1.01 * run_micros, "{report}");
    assert_eq!(count(&report, "end-to-end"), 2000);
}

#[test]
#[ignore = "needs redis-server"]
fn messages_that_a_subscriber_misses_are_errors() {
    let server = Server::start(&["--client-output-buffer-limit", "pubsub 100kb 0 0"]);
    let line = format!("{} --workload pubsub -d 200000 --rate 100 -n 3", server.url());
    let (out, report) = Background::start(&words(&line)).wait();
    assert_eq!((code(&out), &report["errors"]["undelivered"]), (3, &3.into()), "{report}");
    assert!(server.calls("subscribe") > 1, "the subscriber did not return");
}

#[test]
#[ignore = "needs redis-server"]
fn a_workload_that_the_server_rejects_ends_with_one_line() {
    let server = Server::start(&[]);
    server.call("SET text a\nACL SETUSER app on nopass ~* +@all -brpop");
    for (flags, cause) in [
        ("--command 'GETT secret'", "unknown command 'GETT'"),
        ("--command PING --command 'GET a b'", "rejects get: ERR wrong number of arguments"),
        ("--command 'SET a b c'", "syntax error"),
        ("--command 'LPUSH text a'", "rejects lpush: WRONGTYPE"),
        ("--db 99", "DB index is out of range"),
        ("--workload a", "has 0 of 1000000 YCSB records"),
        ("--workload json", "has no JSON commands"),
        ("--workload queue --rate 10 --user app", "rejects a consumer: NOPERM"),
    ] {
        assert_fails(&format!("{} -t 2 --duration 2m {flags}", server.url()), 1, cause);
    }
}

#[test]
fn a_wrong_workload_is_refused_before_connecting() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    for (line, cause) in [
        ("@ --command PING --command 'GET __keys__'", "--command 2: unknown placeholder __keys__"),
        ("@ --command 'GET __same_key__'", "needs a __key__"),
        ("@ --command 'GET \"secret'", "unbalanced quotes"),
        ("@ --command ''", "command name"),
        ("@ --command 'subscribe a'", "--workload pubsub"),
        ("@ --command 'CLIENT REPLY OFF'", "turns replies off"),
        ("@ --command MULTI", "use EVAL"),
        ("@ --command 'AUTH secret'", "--password"),
        ("@ --command PING --command-ratio 0", "1..=1000"),
        ("@ --command PING --command-ratio 1,2", "2 --command-ratio for 1 --command"),
        ("@ --command-ratio 1", "without --command"),
        ("@ --command PING --ratio get=1", "cannot be used with"),
        ("@ --command PING -d 5", "without __data__"),
        ("@ --command 'GET key' -r 5", "without __key__"),
        ("@ --command PING --ttl 5", "--ttl has no effect"),
        ("@ --workload g", "possible values"),
        ("@ --workload a --key-size 20", "--key-size has no effect"),
        ("@ --consumers 2", "--consumers has no effect"),
        ("@ --workload queue", "need --rate"),
        ("@ --workload queue --rate 1 -d 15", "at least 16"),
        ("@ --workload pubsub --rate 1 -r 1m", "at most 10000"),
        ("@ --workload json -d 64..1000", "at least 65"),
        ("@ --workload json --json-ratio get=1", "e.g. get-field=9,set-field=1"),
        ("@ --json-ratio get-root=1", "without --workload json"),
        ("http://@ --workload json", "need RESP"),
        ("@/1 --db 2", "different databases"),
        ("@ --series out.txt", ".csv"),
        ("@ --interval 150ms", "multiple of 100ms"),
        ("load @ --workload queue", "need no load"),
        ("load @ --command PING", "one __key__"),
        ("sweep @ --rate 5", "--rates"),
        ("compare @ http://@ --command PING", "need RESP"),
        ("capnp://@ --db 1", "only a RESP target"),
        ("http://@ --key-prefix a?", "--key-prefix"),
    ] {
        assert_fails(&line.replace('@', &address), 2, cause);
    }
    listener.set_nonblocking(true).unwrap();
    assert!(listener.accept().is_err());
}
