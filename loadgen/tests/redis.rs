//! The program against a real `redis-server` (Debian package `redis-server`). The tests that
//! start one run with `--ignored`.

#![expect(clippy::unwrap_used, reason = "this is a test all through, its helpers included")]

mod background;
#[path = "../../tests/harness/rust/ports.rs"]
mod ports;
#[path = "../../tests/harness/rust/redis.rs"]
mod redis_process;
mod series;
mod workloads;

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use background::{Background, UNTIL_INTERRUPTED};
use redis_process::RedisProcess;
use serde_json::Value;

/// On a busy machine a timed run can end before it reaches the state under test. The run is then
/// repeated with the next duration; the last one only guards against a hang.
const DURATIONS: [&str; 4] = ["500ms", "2s", "8s", "32s"];

/// Blocks every client at its next write, until `CLIENT UNPAUSE`.
const PAUSE_WRITES: &str = "CLIENT PAUSE 600000 WRITE";

/// A server without persistence on a free loopback port, which is killed on drop.
struct Server {
    process: RedisProcess,
    port: u16,
}

impl Server {
    fn start(more: &[&str]) -> Self {
        let port = ports::free();
        let name = format!("cases/loadgen-redis-{}-{port}", std::process::id());
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        Self { process: RedisProcess::start("redis-server", &folder, port, more), port }
    }

    fn url(&self) -> String {
        format!("resp://127.0.0.1:{}", self.port)
    }

    fn pid(&self) -> String {
        self.process.0.id().to_string()
    }

    /// Sends one inline command and QUIT. Returns all replies.
    fn call(&self, command: &str) -> String {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).unwrap();
        stream.set_read_timeout(Some(Duration::from_mins(1))).unwrap();
        stream.write_all(format!("{command}\r\nQUIT\r\n").as_bytes()).unwrap();
        let mut reply = String::new();
        stream.read_to_string(&mut reply).unwrap();
        reply
    }

    /// How often the server has executed a command.
    fn calls(&self, command: &str) -> u64 {
        let stats = self.call("INFO commandstats");
        let rest = stats.split_once(&format!("cmdstat_{command}:calls="));
        rest.map_or(0, |(_, rest)| rest.split(',').next().unwrap().parse().unwrap())
    }
}

/// Polls until `condition` holds. Each poll opens a connection, so all polls take many seconds.
#[track_caller]
fn wait_until(mut condition: impl FnMut() -> bool) {
    assert!((0..POLLS_MAX).any(|_| condition()), "it did not come to be");
}

/// Maximum polls of a condition.
const POLLS_MAX: usize = 100_000;

fn loadgen(args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_loadgen"));
    command.args(args).env_remove("LOADGEN_PASSWORD").stdin(Stdio::null()).output().unwrap()
}

fn code(out: &Output) -> i32 {
    out.status.code().unwrap()
}

/// Interrupts a `verify` that must find nothing, and returns its report.
#[track_caller]
fn verified(verify: Background) -> Value {
    let (out, report) = verify.interrupt();
    assert_eq!(code(&out), 0, "{out:?}");
    report
}

/// Runs loadgen, expects success, and returns its JSON report.
#[track_caller]
fn json(args: &[&str]) -> Value {
    let out = loadgen(&[args, &["--format", "json"]].concat());
    assert_eq!(code(&out), 0, "{}", String::from_utf8_lossy(&out.stderr));
    serde_json::from_slice(&out.stdout).unwrap()
}

#[test]
#[ignore = "needs redis-server"]
fn load_writes_every_key_once_and_run_finds_them_all() {
    let server = Server::start(&[]);
    let keys = ["--keys", "1003", "--key-size", "20", "-c", "5"];
    let load = ["load", &server.url(), "-t", "3", "-P", "7", "--value-size", "10..20"];
    assert_eq!(json(&[&load[..], &keys].concat())["operations"], 1003);
    assert_eq!(server.call("DBSIZE"), ":1003\r\n+OK\r\n");
    for dist in ["uniform", "zipf:0.99", "seq"] {
        let run = ["run", &server.url(), "--requests", "5000", "--ratio", "get=1", "--dist", dist];
        let report = json(&[&run[..], &keys].concat());
        assert_eq!((&report["operations"], &report["misses"]), (&5000.into(), &0.into()), "{dist}");
        assert_eq!(report["errors"]["total"], 0);
        assert_eq!(report["model"], "closed");
    }
}

#[test]
#[ignore = "needs redis-server"]
fn control_characters_in_errors_and_names_are_escaped() {
    let server = Server::start(&[]);
    let (url, named) = (server.url(), format!("\x1b[35m={}", server.url()));
    for args in [
        &["run", &url, "-n", "9"][..],
        &["sweep", &url, "--duration", "100ms"],
        &["compare", "--target", &named, "--repeat", "1", "-n", "9"],
    ] {
        let command = "EVAL \"return redis.error_reply('BAD \x1b[35m')\" 0";
        let out = loadgen(&[args, &["-c", "1", "--command", command]].concat());
        assert!(String::from_utf8_lossy(&out.stdout).contains(r"\u{1b}[35m"), "{out:?}");
        assert!(!out.stdout.contains(&0x1b) && !out.stderr.contains(&0x1b), "{out:?}");
    }
}

#[test]
#[ignore = "needs redis-server"]
fn every_operation_and_the_cpu_of_the_server_are_reported() {
    let server = Server::start(&[]);
    let ratio = ["--ratio", "get=2,set=2,incr=1,del=1", "--ttl", "100"];
    let more = ["--requests", "20k", "-P", "8", "--keys", "100", "--pid", &server.pid()];
    let report = json(&[&["run", &server.url()], &ratio[..], &more[..]].concat());
    assert_eq!((&report["operations"], &report["errors"]["total"]), (&20_000.into(), &0.into()));
    let rows = report["by_operation"].as_array().unwrap();
    let names: Vec<_> = rows.iter().map(|row| row["operation"].as_str().unwrap()).collect();
    assert_eq!(names, ["get", "set", "incr", "del"]);
    let count: u64 = rows.iter().map(|row| row["count"].as_u64().unwrap()).sum();
    assert_eq!(count, 20_000);
    for row in rows {
        let at = |name: &str| row["latency_us"][name].as_u64().unwrap();
        assert!(at("p50") >= 1 && at("p50") <= at("p99") && at("p99") <= at("max"), "{row}");
    }
    assert!(report["own_cpu_us_per_operation"].as_f64().unwrap() > 0.0);
    assert!(report["server_cpu_us_per_operation"].is_number());
}

#[test]
#[ignore = "needs redis-server"]
fn open_loop_sends_at_its_rate_and_counts_from_the_schedule() {
    let server = Server::start(&[]);
    let args = ["run", &server.url(), "--rate", "2000", "-t", "2", "--warmup", "100ms"];
    let (out, report) = Background::start(&[&args[..], &["-n", "2000"]].concat()).wait();
    assert_eq!((&report["model"], &report["operations"]), (&"open".into(), &2000.into()));
    assert!(report["seconds"].as_f64().unwrap() > 0.999, "sent ahead of the schedule: {report}");
    for row in report["by_operation"].as_array().unwrap() {
        let mean = |name: &str| row[name]["mean"].as_f64().unwrap();
        assert!(mean("latency_us") >= mean("service_us"), "{row}");
    }
    // Whether the rate is kept depends on the machine; the exit code must agree with the report.
    let fell_behind = report["reasons"].to_string().contains("requests a second were answered");
    assert_eq!(code(&out), if fell_behind { 3 } else { 0 }, "{out:?}");

    // Each send on the schedule of a timed run is either answered or reported as unsent.
    let (_, report) = Background::start(&[&args[..], &["--duration", "1s"]].concat()).wait();
    let unsent = report["errors"]["unsent"].as_u64().unwrap();
    assert_eq!(report["operations"].as_u64().unwrap() + unsent, 2000, "{report}");
}

#[test]
#[ignore = "needs redis-server"]
fn a_server_that_stops_is_seen_in_the_latency_of_an_open_loop() {
    let server = Server::start(&["--enable-debug-command", "yes"]);
    assert!(server.call(PAUSE_WRITES).starts_with("+OK"));
    let args = ["run", &server.url(), "--ratio", "set=1", "--rate", "1000", "-n", "3000"];
    let mut run = Background::start(&args);
    // The schedule has begun, and nothing is answered for at least its first second.
    run.run_until(|| !server.call("INFO clients").contains("blocked_clients:0"));
    server.call("DEBUG SLEEP 1");
    server.call("CLIENT UNPAUSE");
    let (_, report) = run.wait();
    let row = &report["by_operation"][0];
    let at = |name: &str, part: &str| row[name][part].as_u64().unwrap();
    // A third of the requests were due in that second; a closed loop would show 50 slow ones.
    assert!(at("latency_us", "p90") > 300_000, "{row}");
    assert!(at("latency_us", "max") > 900_000, "{row}");
    assert_eq!(report["operations"], 3000);
}

#[test]
#[ignore = "needs redis-server"]
fn passwords_are_sent_and_wrong_ones_are_reported() {
    let server = Server::start(&["--requirepass", "secret"]);
    let run = ["run", &server.url(), "--requests", "100", "--password"];
    assert_eq!(json(&[&run[..], &["secret"]].concat())["operations"], 100);
    let out = loadgen(&[&run[..], &["wrong"]].concat());
    assert_eq!(code(&out), 1);
    assert!(String::from_utf8_lossy(&out.stderr).contains("WRONGPASS"));
}

/// Two nodes that share the slots.
fn cluster() -> [Server; 2] {
    let buses = [ports::free(), ports::free()];
    let nodes = buses.map(|bus| {
        Server::start(&["--cluster-enabled", "yes", "--cluster-port", &bus.to_string()])
    });
    for (node, range, epoch) in [(&nodes[0], "0 8191", 1), (&nodes[1], "8192 16383", 2)] {
        assert!(node.call(&format!("CLUSTER SET-CONFIG-EPOCH {epoch}")).starts_with("+OK"));
        assert!(node.call(&format!("CLUSTER ADDSLOTSRANGE {range}")).starts_with("+OK"));
    }
    nodes[0].call(&format!("CLUSTER MEET 127.0.0.1 {} {}", nodes[1].port, buses[1]));
    let whole = |node: &Server| node.call("CLUSTER INFO").contains("cluster_state:ok");
    wait_until(|| nodes.iter().all(whole));
    nodes
}

#[test]
#[ignore = "needs redis-server"]
fn cluster_slots_are_fetched_and_redirects_are_followed() {
    let [a, b] = cluster();
    let url = a.url().replace("resp", "resp+cluster");
    assert_eq!(json(&["load", &url, "--keys", "2k", "-c", "4"])["errors"]["total"], 0);
    let keys = |node: &Server| node.call("DBSIZE")[1..].split('\r').next().unwrap().to_owned();
    let count = |node| keys(node).parse::<u64>().unwrap();
    assert!(count(&a) > 500 && count(&a) + count(&b) == 2000);
    let mut verify =
        Background::start(&["verify", &url, UNTIL_INTERRUPTED, "-c", "4", "--keys", "100"]);
    verify.run_until(|| count(&a) + count(&b) == 2100);
    let report = verified(verify);
    let clean = (&report["errors"], &report["moved"], &report["cut"]);
    assert_eq!(clean, (&0.into(), &0.into(), &0.into()), "{report}");

    for node in [&a, &b] {
        node.call("FLUSHALL");
        assert!(node.call(PAUSE_WRITES).starts_with("+OK"));
    }
    // The run has its slot map and is held at its first writes while the slots move.
    let mut run = Background::start(&["run", &url, "--ratio", "set=1", "-n", "5000", "-c", "4"]);
    let is_blocking = |node: &&Server| !node.call("INFO clients").contains("blocked_clients:0");
    run.run_until(|| [&a, &b].iter().any(is_blocking));
    let id = b.call("CLUSTER MYID").lines().nth(1).unwrap().to_owned();
    let moves: Vec<_> = (0..400).map(|slot| format!("CLUSTER SETSLOT {slot} NODE {id}")).collect();
    for node in [&b, &a] {
        assert_eq!(node.call(&moves.join("\r\n")), "+OK\r\n".repeat(moves.len() + 1));
    }
    for node in [&b, &a] {
        node.call("CLIENT UNPAUSE");
    }
    let (_, report) = run.wait();
    assert!(report["moved"].as_u64().unwrap() > 0, "{report}");
    assert_eq!(report["errors"]["total"], 0, "{report}");
}

#[test]
#[ignore = "needs redis-server"]
fn verify_finds_nothing_in_an_honest_server() {
    let server = Server::start(&[]);
    let args = ["verify", &server.url(), &server.url(), UNTIL_INTERRUPTED, "--keys", "50"];
    let mut verify = Background::start(&[&args[..], &["-c", "6", "-P", "4", "-t", "2"]].concat());
    verify.run_until(|| server.calls("set") > 5000);
    let report = verified(verify);
    for count in ["lost", "stale", "corrupt", "errors", "unknown", "unread"] {
        assert_eq!(report[count], 0, "{report}");
    }
    assert!(report["acknowledged"].as_u64().unwrap() > 5000, "{report}");
    assert!(report["read_back"].as_u64().unwrap() >= 50, "{report}");
}

#[test]
#[ignore = "needs redis-server"]
fn verify_finds_a_key_that_was_deleted_rolled_back_or_corrupted() {
    for (plant, found) in [("DEL {key}", "lost"), ("back", "lost"), ("SET {key} x", "corrupt")] {
        let server = Server::start(&[]);
        // With hundreds of keys, a planted value survives until its writer returns to that key.
        let args = ["verify", &server.url(), UNTIL_INTERRUPTED, "--keys", "500"];
        let mut verify = Background::start(&[&args[..], &["-c", "4", "-P", "4"]].concat());
        verify.run_until(|| server.call("DBSIZE").starts_with(":500\r\n"));
        let keys = server.call("KEYS verify:*");
        let keys: Vec<&str> =
            keys.lines().filter(|line| line.starts_with("verify:")).take(50).collect();
        let old: Vec<String> = keys.iter().map(|key| value(&server, key)).collect();
        // The saved values are outdated once every key has had more writes.
        let newer = |(key, old): (&&str, &String)| number(&value(&server, key)) > number(old) + 1;
        verify.run_until(|| plant != "back" || keys.iter().zip(&old).all(newer));
        for (key, old) in keys.iter().zip(&old) {
            let back = format!("SET {key} {old}");
            server.call(&if plant == "back" { back } else { plant.replace("{key}", key) });
        }
        let (out, report) = verify.interrupt();
        assert_eq!(code(&out), 4, "{plant}: {report}");
        assert!(report[found].as_u64().unwrap() > 0, "{plant}: {report}");
        assert!(!report["faults"].as_array().unwrap().is_empty());
    }
}

/// The value of a key, as one line.
fn value(server: &Server, key: &str) -> String {
    server.call(&format!("GET {key}")).lines().nth(1).unwrap_or_default().to_owned()
}

/// The number of the write in a value of verify.
fn number(value: &str) -> u64 {
    u64::from_str_radix(value.split(':').nth(3).unwrap(), 16).unwrap()
}

#[test]
#[ignore = "needs redis-server"]
fn verify_fails_over_when_connections_are_cut() {
    let server = Server::start(&[]);
    let mut verify =
        Background::start(&["verify", &server.url(), &server.url(), UNTIL_INTERRUPTED, "-c", "5"]);
    let all_at_work = || {
        let clients = server.call("CLIENT LIST");
        clients.matches(" cmd=get ").count() + clients.matches(" cmd=set ").count() == 5
    };
    verify.run_until(|| all_at_work() && server.calls("set") > 100);
    server.call("CLIENT KILL TYPE normal SKIPME yes");
    verify.run_until(all_at_work);
    let report = verified(verify);
    let ended = report["cut"].as_u64().unwrap() + report["closed"].as_u64().unwrap();
    assert!(ended >= 5, "{report}");
    assert!(report["unknown"].as_u64().unwrap() <= 5 && report["errors"] == 0, "{report}");
}

#[test]
#[ignore = "needs redis-server"]
fn compare_prints_medians_and_ratios() {
    let server = Server::start(&[]);
    let (one, two) = (format!("one={}", server.url()), format!("two={}", server.url()));
    let pid = format!("two={}", server.pid());
    let args = ["compare", "--target", &one, "--target", &two, "--pid", &pid, "--repeat", "3"];
    let report = json(&[&args[..], &["--interleave", "--requests", "2000"]].concat());
    let rows = report["targets"].as_array().unwrap();
    assert_eq!((rows.len(), rows[1]["runs"].as_array().unwrap().len()), (2, 3));
    let figure = &rows[0]["figures"][0];
    assert_eq!(
        (&figure["name"], &figure["ratio"]["median"]),
        (&"operations/s".into(), &1.0.into())
    );
    let text = String::from_utf8(loadgen(&[&args[..], &["-n", "100"]].concat()).stdout).unwrap();
    let lines: Vec<&str> = text.lines().collect();
    assert!(lines[1].split_whitespace().eq(["one", "two", "two/one"]), "{text}");
    assert!(lines[2].starts_with("operations/s") && lines[2].matches('[').count() == 3, "{text}");
}

#[test]
#[ignore = "needs redis-server"]
fn redis_benchmark_flags_and_urls_work() {
    let server = Server::start(&["--requirepass", "secret"]);
    for line in [
        "-h 127.0.0.1 -p PORT -a secret -n 70 -d 3",
        "load -p PORT -a secret -r 70",
        "run 127.0.0.1:PORT -a secret -n 70",
        "run redis://:secret@127.0.0.1:PORT/0 -n 70",
    ] {
        let line = line.replace("PORT", &server.port.to_string());
        assert_eq!(json(&line.split(' ').collect::<Vec<_>>())["operations"], 70, "{line}");
    }
    let help = |flag| String::from_utf8_lossy(&loadgen(&["run", flag]).stdout).into_owned();
    assert!(help("-h").contains("Usage: loadgen run"), "without a host, -h prints the help");
    assert!(help("--help").contains("-h, --host"));
}

#[test]
#[ignore = "needs redis-server"]
fn a_run_with_errors_or_a_missed_rate_gives_exit_code_3() {
    let server = Server::start(&["--maxmemory", "1"]);
    for (line, why) in [
        ("run URL --ratio get=1 --rate 900m --duration TIME", "lower --rate"),
        ("run URL --ratio get=1 --rate 900m -n 2000", "lower --rate"),
        ("run URL -n 500", "OOM"),
        ("compare --target a=URL -n 500 --repeat 1", "OOM"),
    ] {
        let line = line.replace("URL", &server.url());
        let run = |time| loadgen(&line.replace("TIME", time).split(' ').collect::<Vec<_>>());
        // Exit code 1: the time was over before the first answer.
        let out = DURATIONS.into_iter().map(run).find(|out| code(out) != 1).expect(&line);
        let stderr = String::from_utf8_lossy(&out.stderr);
        assert!(
            code(&out) == 3 && !stderr.contains("INVALID") && stderr.contains(why),
            "{line}: {stderr}"
        );
    }
}

#[test]
fn a_usage_error_is_one_line_that_says_what_to_do() {
    for (args, wanted) in [
        (&["run", "ftp://h:1"][..], "resp://HOST:PORT"),
        (&["run", "h:1", "-p", "2"], "--port"),
        (&["run", "resp://h:1", "--ratio", "put=1"], "get=9,set=1"),
        (&["run", "resp://127.0.0.1:1", "--key-size", "4"], "--key-size"),
        (&["run", "resp://127.0.0.1:1", "-t", "9", "-c", "2"], "-c"),
        (&["run", "resp://127.0.0.1:1", "--pid", "4294967295"], "4294967295"),
        (&["verify", "resp://h:1", "http://h:1"], "one protocol"),
        (&["compare", "--target", "a=resp://h:1", "--pid", "b=1"], "--pid names"),
    ] {
        let out = loadgen(args);
        let stderr = String::from_utf8_lossy(&out.stderr);
        assert_eq!(code(&out), 2, "{args:?}: {stderr}");
        assert!(stderr.contains(wanted) && stderr.lines().count() == 1, "{args:?}: {stderr}");
    }
}

#[test]
fn an_unreachable_target_gives_exit_code_1() {
    let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    for kind in ["resp", "resp+cluster", "http"] {
        let out = loadgen(&["run", &format!("{kind}://127.0.0.1:{free}")]);
        let stderr = String::from_utf8_lossy(&out.stderr);
        assert_eq!(code(&out), 1, "{kind}: {stderr}");
        assert!(
            stderr.contains("running there?") && stderr.lines().count() == 1,
            "{kind}: {stderr}"
        );
    }
}

#[test]
#[ignore = "needs redis-server"]
fn a_target_that_is_not_a_cluster_gives_exit_code_1() {
    let server = Server::start(&[]);
    let out = loadgen(&["run", &server.url().replace("resp", "resp+cluster")]);
    let stderr = String::from_utf8_lossy(&out.stderr);
    assert!(code(&out) == 1 && stderr.contains("use resp://"), "{stderr}");
}

#[test]
fn completions_name_the_commands() {
    for shell in ["bash", "zsh", "fish"] {
        let out = loadgen(&["completions", shell]);
        assert!(code(&out) == 0 && String::from_utf8_lossy(&out.stdout).contains("verify"));
    }
}

#[test]
#[ignore = "needs redis-server"]
fn a_target_that_dies_is_no_success() {
    let killed_during = |duration| {
        let mut server = Server::start(&[]);
        let mut run = Background::start(&["run", &server.url(), "--duration", duration, "-c", "3"]);
        // More requests than connections: loadgen has read an answer.
        run.run_until(|| server.calls("get") > 3);
        server.process.0.kill().unwrap();
        let (out, report) = run.wait();
        (report["errors"]["disconnects"] != 0).then_some(out)
    };
    let out = DURATIONS.into_iter().find_map(killed_during).expect("a run sees the server die");
    let stderr = String::from_utf8_lossy(&out.stderr);
    assert_eq!(code(&out), 1, "{stderr}");
    assert!(stderr.contains("errors, the first: 127.0.0.1:"), "{stderr}");
}
