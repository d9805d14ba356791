use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use http_body_util::BodyExt as _;
use piccolo_admin_api::status::{
    MemberState, MemberStatus, NodeHealth, ReactorCounts, Status, WholeDatabase,
};
use piccolo_core::shard::{Control, ListenerKind, Shard, ShardConfig};
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::kv::{self, GetKind, Hello, Op, PREFACE, PROTOCOL, Request};
use piccolo_schema::time::{Moment, Now};

use super::*;

/// A shard that leads every slot, and the counters that it publishes.
struct TestShard {
    shard: Shard,
    shared: Arc<[SharedCounters]>,
    now: u64,
}

impl TestShard {
    fn new() -> Self {
        let shared: Arc<[SharedCounters]> = [SharedCounters::default()].into();
        let config =
            ShardConfig { memory_max: 1 << 20, ..ShardConfig::new(0, NodeId(1), shared.clone()) };
        let mut shard = Shard::new(&config, Now::default());
        shard.control(Control::Enter { cluster: ClusterId(7), create: true });
        Self { shard, shared, now: 0 }
    }

    /// A client sends `text` in a turn of 20 us; then time passes until counters are published.
    fn client_sends_text(&mut self, text: &str) {
        self.client_sends(text.as_bytes());
    }

    fn client_sends(&mut self, bytes: &[u8]) {
        let client = self
            .shard
            .accept_client(SocketAddr::from((Ipv4Addr::LOCALHOST, 1)), ListenerKind::Client);
        self.shard.received(client, bytes);
        self.turn();
        while let Some(connection_id) = self.shard.next_with_output() {
            let bytes = self.shard.output(connection_id).len();
            self.shard.sent(connection_id, bytes);
        }
        self.shard.record_turn_duration(Duration::from_micros(20));
        self.now += 60_000;
        self.turn();
    }

    fn turn(&mut self) {
        self.shard.set_now(Now { moment: Moment(self.now), ..Now::default() });
        self.shard.turn();
        while self.shard.deadline() <= Moment(self.now) {
            self.shard.turn();
        }
    }
}

fn status() -> Status {
    let member = |name: &str, state| MemberStatus {
        name: name.into(),
        id: String::new(),
        state,
        lapsed: false,
        peer: String::new(),
        client: String::new(),
        cluster_client: String::new(),
        admin: String::new(),
        zone: String::new(),
        weight: 1,
        shards: 1,
    };
    let gossip = piccolo_gossip::Stats { bytes_in: 77, deaths: 3, ..Default::default() };
    let databases = vec![WholeDatabase { number: 16, keys: 1, bytes: 80, room_bytes: None }];
    Status {
        version: "1.2.3".into(),
        nodes: vec![NodeHealth { databases, ..NodeHealth::default() }],
        uptime_seconds: 9,
        ready: true,
        members: vec![member("a", MemberState::Alive), member("b", MemberState::Dead)],
        ring_digest: "00000000000100ff".into(),
        counts: ReactorCounts {
            gossip,
            supporters: 4,
            clients_refused_full: 2,
            clients_refused_leaving: 1,
        },
        ..Status::default()
    }
}

fn served_cluster(zones: &str) -> Status {
    let mut status = crate::admin::forecast::tests::cluster(zones, 10);
    status.slots[0].leader = Some("n0".into());
    status.slots[1].leader = Some("n1".into());
    status
}

fn text(shared: &Arc<[SharedCounters]>) -> String {
    text_with(status(), shared)
}

fn text_with(status: Status, shared: &Arc<[SharedCounters]>) -> String {
    let view = Arc::new(View::new(status));
    let reply = Metrics::new(view, shared.clone(), Arc::default()).reply(&HeaderMap::new());
    assert_eq!(reply.headers()["content-type"], "text/plain; version=0.0.4");
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let body = runtime.block_on(reply.into_body().collect()).unwrap().to_bytes();
    String::from_utf8(body.to_vec()).unwrap()
}

#[track_caller]
fn assert_has(text: &str, lines: &[&str]) {
    for line in lines {
        assert!(text.lines().any(|other| other == *line), "no line {line:?} in:\n{text}");
    }
}

#[test]
fn survival_is_exported_for_the_losses_that_a_cluster_should_survive() {
    for (zones, zone) in [("abc", Some(1)), ("aab", Some(0)), ("abc-", Some(0)), ("aaa", None)] {
        let text = text_with(served_cluster(zones), &[SharedCounters::default()].into());
        let samples =
            text.lines().filter_map(|it| it.strip_prefix("piccolo_cluster_survives_loss"));
        let zone = zone.map(|value| format!("{{domain=\"zone\"}} {value}"));
        let expected = ["{domain=\"node\"} 1"].into_iter().chain(zone.as_deref());
        assert!(samples.eq(expected), "{zones}: {text}");
    }
}

#[test]
fn native_requests_have_their_own_label() {
    let mut test_shard = TestShard::new();
    let mut bytes = PREFACE.to_vec();
    let hello = Hello { protocol: PROTOCOL, features: 0, password: b"", name: "test" };
    kv::write_hello(&hello, &mut bytes);
    for op in [Op::Get(GetKind::Whole), Op::Append(b"v"), Op::Topology] {
        kv::write_request(&Request { id: 1, key: b"k", op }, &mut bytes);
    }
    test_shard.client_sends(&bytes);
    let text = text(&test_shard.shared);
    let called = |command: &str| {
        format!("piccolo_commands_total{{command=\"{command}\",proto=\"native\",result=\"ok\"}} 1")
    };
    assert_has(&text, &[&called("get"), &called("append"), &called("topology")]);
    let received =
        format!("piccolo_network_receive_bytes_total{{proto=\"native\"}} {}", bytes.len());
    assert_has(
        &text,
        &[
            "piccolo_connections{proto=\"resp\"} 0",
            "piccolo_connections{proto=\"native\"} 1",
            "piccolo_command_duration_seconds_count{path=\"local\"} 3",
            "piccolo_keyspace_misses_total 1",
            &received,
        ],
    );
}

#[test]
fn what_a_shard_has_done_is_counted() {
    let mut test_shard = TestShard::new();
    test_shard.client_sends_text(
        "SET k v\r\nGET k\r\nGET none\r\nget none\r\nINCR k\r\nPING\r\nGET\r\nNOPE\r\n\
         MGET k none\r\nMULTI\r\nGET k\r\nEXEC\r\n",
    );
    let text = text(&test_shard.shared);
    let called = |command: &str, result: &str, calls: u64| {
        let labels = format!("command=\"{command}\",proto=\"resp\",result=\"{result}\"");
        format!("piccolo_commands_total{{{labels}}} {calls}")
    };
    let calls = [
        called("set", "ok", 1),
        called("get", "ok", 4),
        called("get", "error", 0),
        called("incr", "error", 1),
        called("incr", "ok", 0),
        called("ping", "ok", 1),
        called("mget", "ok", 1),
        called("exec", "ok", 1),
        called("other", "error", 2),
        called("other", "ok", 0),
    ];
    assert_has(&text, &calls.each_ref().map(String::as_str));
    assert_has(
        &text,
        &[
            // GET k, MGET k and, in the transaction, GET k again; GET none twice and MGET none.
            "piccolo_keyspace_hits_total 3",
            "piccolo_keyspace_misses_total 3",
            "piccolo_keys 1",
            "piccolo_memory_limit_bytes 1048576",
            "piccolo_connections{proto=\"resp\"} 1",
            "piccolo_connections_accepted_total{proto=\"resp\"} 1",
            "piccolo_network_receive_bytes_total{proto=\"resp\"} 94",
            "piccolo_network_receive_bytes_total{proto=\"peer\"} 0",
            "piccolo_shard_commands_total{shard=\"0\"} 10",
            "piccolo_shard_busy_seconds_total{shard=\"0\"} 0.00002",
            "piccolo_supporters 4",
            "piccolo_slots_led 16384",
        ],
    );
}

#[test]
fn a_command_counts_with_the_time_of_its_turn() {
    let mut test_shard = TestShard::new();
    test_shard.client_sends_text("SET k v\r\nGET k\r\nSUNION a b\r\n");
    let text = text(&test_shard.shared);
    let local = "piccolo_command_duration_seconds";
    assert_has(
        &text,
        &[
            &format!("{local}_bucket{{path=\"local\",le=\"0.00001\"}} 0"),
            &format!("{local}_bucket{{path=\"local\",le=\"0.000025\"}} 2"),
            &format!("{local}_bucket{{path=\"local\",le=\"+Inf\"}} 2"),
            &format!("{local}_sum{{path=\"local\"}} 0.00004"),
            &format!("{local}_count{{path=\"gathered\"}} 1"),
            &format!("{local}_count{{path=\"forwarded\"}} 0"),
        ],
    );
}

#[test]
fn the_latency_by_command_includes_every_successful_call_after_a_second() {
    let mut test_shard = TestShard::new();
    test_shard.client_sends_text(&format!("{}SET k v\r\nINCR k\r\n", "GET k\r\n".repeat(900)));
    test_shard.now += 1_000_000;
    test_shard.turn();
    let (text, name) = (text(&test_shard.shared), "piccolo_command_latency_seconds_bucket");
    let bucket = |command, bound, count| {
        format!("{name}{{command=\"{command}\",proto=\"resp\",le=\"{bound}\"}} {count}")
    };
    assert_has(&text, &[&bucket("get", "0.00001", 0), &bucket("get", "0.000025", 900)]);
    assert_has(&text, &[&bucket("get", "+Inf", 900), &bucket("set", "+Inf", 1)]);
    assert!(!text.contains(&format!("{name}{{command=\"incr\"")));
}

#[test]
fn the_keys_of_native_requests_become_hot_and_are_no_labels() {
    let (mut test_shard, mut bytes) = (TestShard::new(), PREFACE.to_vec());
    let hello = Hello { protocol: PROTOCOL, features: 0, password: b"", name: "test" };
    kv::write_hello(&hello, &mut bytes);
    for id in 0..200 {
        kv::write_request(
            &Request { id, key: b"secret:1", op: Op::Get(GetKind::Whole) },
            &mut bytes,
        );
        kv::write_request(&Request { id, key: b"secret:2", op: Op::Append(b"v") }, &mut bytes);
    }
    test_shard.client_sends(&bytes);
    test_shard.now += 1_000_000;
    test_shard.turn();
    let hot_keys = activity::collect(&status(), &test_shard.shared).hot_keys;
    let names: BTreeSet<_> = hot_keys.iter().map(|hot| hot.key.as_str()).collect();
    assert_eq!(names, ["secret:1", "secret:2"].into());
    assert!(!text(&test_shard.shared).contains("secret"));
}

#[test]
fn slow_turns_use_the_threshold_of_the_slow_log() {
    let mut test_shard = TestShard::new();
    test_shard.client_sends_text("PING\r\n");
    for micros in [21, 20] {
        test_shard.client_sends_text(&format!("CONFIG SET slowlog-log-slower-than {micros}\r\n"));
    }
    assert_has(&text(&test_shard.shared), &["piccolo_shard_slow_turns_total{shard=\"0\"} 1"]);
}

#[test]
fn the_status_of_the_reactor_is_exported() {
    let text = text(&[SharedCounters::default(), SharedCounters::default()].into());
    assert_has(
        &text,
        &[
            "piccolo_build_info{version=\"1.2.3\"} 1",
            "piccolo_uptime_seconds 9",
            "piccolo_ready 1",
            "piccolo_cluster_members{state=\"alive\"} 1",
            "piccolo_cluster_members{state=\"dead\"} 1",
            "piccolo_cluster_members{state=\"joining\"} 0",
            "piccolo_cluster_ring_digest 1",
            "piccolo_connections_rejected_total{reason=\"full\"} 2",
            "piccolo_connections_rejected_total{reason=\"leaving\"} 1",
            "piccolo_gossip_deaths_total 3",
            "piccolo_network_receive_bytes_total{proto=\"gossip\"} 77",
            "piccolo_shard_keys{shard=\"1\"} 0",
        ],
    );
}

/// The type and label names of each family, parsed from a scrape.
fn exported() -> BTreeMap<String, (String, BTreeSet<String>)> {
    let mut test_shard = TestShard::new();
    test_shard.client_sends_text("PING\r\n");
    // Only a node in a cluster has forecasts.
    let text = text_with(served_cluster("abc"), &test_shard.shared) + &text(&test_shard.shared);
    let mut families: BTreeMap<String, (String, BTreeSet<String>)> = BTreeMap::new();
    for line in text.lines() {
        if let Some(typed) = line.strip_prefix("# TYPE ") {
            let (name, kind) = typed.split_once(' ').unwrap();
            families.entry(name.into()).or_insert_with(|| (kind.into(), BTreeSet::new()));
        } else if let Some((name, labels)) = line.split_once('{') {
            let name = name.strip_suffix("_bucket").unwrap_or(name);
            let names = labels.split("\",").filter_map(|label| label.split_once('='));
            let names = names.map(|(name, _)| name.to_owned()).filter(|name| name != "le");
            if let Some((_, labels)) = families.get_mut(name) {
                labels.extend(names);
            }
        }
    }
    families
}

#[test]
fn the_guide_has_every_family_and_no_other() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/metrics.md");
    let page = std::fs::read_to_string(page).unwrap();
    let mut documented = BTreeMap::new();
    for row in page.lines().filter(|line| line.starts_with("| `")) {
        let cells: Vec<&str> = row.trim_matches('|').split('|').map(str::trim).collect();
        let [series, meaning] = cells[..] else { panic!("not two cells: {row}") };
        assert!(meaning.ends_with('.'), "{row}");
        let mut words = series.trim_matches(['`', '}']).split(['{', ',']).map(str::to_owned);
        let name = words.next().unwrap();
        let labels: BTreeSet<String> = words.collect();
        let kind = if meaning.starts_with("Histogram.") {
            "histogram"
        } else if name.ends_with("_total") {
            "counter"
        } else {
            "gauge"
        };
        assert!(documented.insert(name, (kind.to_owned(), labels)).is_none(), "twice: {row}");
    }
    if piccolo_os::IS_PORTABLE {
        let portable = ["process_cpu_seconds_total", "process_resident_memory_bytes"];
        documented.retain(|name, _| !name.starts_with("process_") || portable.contains(&&**name));
    }
    assert_eq!(documented, exported());
}

#[test]
fn a_scrape_stays_within_its_budget_of_series() {
    let shards: Arc<[SharedCounters]> = (0..16).map(|_| SharedCounters::default()).collect();
    let text = text(&shards);
    let series = text.lines().filter(|line| !line.starts_with('#')).count();
    assert!(series <= 2500, "{series} series at 16 shards");
}

#[test]
fn the_memory_limit_follows_config_set() {
    let mut test_shard = TestShard::new();
    test_shard.client_sends_text("CONFIG SET maxmemory 3mb\r\n");
    assert_has(&text(&test_shard.shared), &["piccolo_memory_limit_bytes 3145728"]);
}

#[test]
fn blocked_clients_subscribers_and_tracked_keys_are_counted() {
    let mut test_shard = TestShard::new();
    for commands in [
        "BLPOP list 0\r\n",
        "SUBSCRIBE a b c\r\nPSUBSCRIBE p* q*\r\n",
        "SSUBSCRIBE s\r\n",
        "PUBLISH a hello\r\n",
        "HELLO 3\r\nCLIENT TRACKING ON\r\nGET k\r\nGET l\r\n",
    ] {
        test_shard.client_sends_text(commands);
    }
    let expected = [
        "piccolo_blocked_clients 1",
        "piccolo_pubsub_clients 2",
        "piccolo_pubsub_names{kind=\"channel\"} 3",
        "piccolo_pubsub_names{kind=\"pattern\"} 2",
        "piccolo_pubsub_names{kind=\"shard_channel\"} 1",
        "piccolo_pubsub_messages_total 1",
        "piccolo_tracking_clients 1",
        "piccolo_tracking_keys 2",
        "piccolo_connections_missed_message_total 0",
    ];
    assert_has(&text(&test_shard.shared), &expected);
}

#[test]
fn atomicity_decides_which_commands_count_as_transactions() {
    for (atomicity, count) in [("watch", 1), ("multi", 2), ("ALL", 3), ("invalid", 2)] {
        let mut test_shard = TestShard::new();
        test_shard.client_sends_text(&format!("CONFIG SET atomicity {atomicity}\r\n"));
        for commands in [
            "MSET a 1 b 2\r\n",
            "MULTI\r\nINCR a\r\nINCR b\r\nEXEC\r\n",
            "WATCH a\r\nMULTI\r\nINCR b\r\nEXEC\r\n",
            "WATCH a\r\nINCR a\r\nMULTI\r\nINCR b\r\nEXEC\r\n",
        ] {
            test_shard.client_sends_text(commands);
        }
        let committed = format!("piccolo_transactions_total{{outcome=\"committed\"}} {count}");
        let aborted = "piccolo_transactions_total{outcome=\"aborted\"} 1";
        assert_has(&text(&test_shard.shared), &[&committed, aborted]);
    }
}

#[test]
fn refused_commands_keep_their_counts_after_resetstat() {
    let mut test_shard = TestShard::new();
    test_shard.client_sends_text("FT.INFO k\r\nhush\r\nCONFIG RESETSTAT\r\n");
    let lines = [
        r#"piccolo_refused_commands_total{command="ft.info"} 1"#,
        r#"piccolo_refused_commands_total{command="other"} 1"#,
    ];
    assert_has(&text(&test_shard.shared), &lines);
}
