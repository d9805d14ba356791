//! Tests of the output of INFO and CLIENT, which third-party tools parse field by field.

use std::sync::Arc;

use piccolo_core::shard::{
    ListenerKind, NewClient, ProcessStats, Shard, ShardConfig, SharedCounters,
};
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::{Moment, Now, UnixMillis};

use super::{Node, send};

/// The value of an INFO field.
fn field(node: &mut Node, name: &str) -> String {
    let (text, _) = node.send("INFO everything\n");
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.unwrap_or_else(|| panic!("{name} is not in {text}")).to_owned()
}

/// The fields that redis-py, `redis_exporter`, collectd or the Datadog agent require or read.
#[test]
fn info_has_the_fields_that_tools_read() {
    let mut node = Node::new(None);
    node.send("SET a 1\nSET b 2 PX 100000\nGET a\nGET nothing\nINCR a x\n");
    let fields = "redis_version redis_mode os arch_bits process_id run_id tcp_port \
        uptime_in_seconds uptime_in_days connected_clients maxclients blocked_clients used_memory \
        used_memory_human used_memory_rss used_memory_peak used_memory_peak_human maxmemory \
        maxmemory_policy mem_fragmentation_ratio loading total_connections_received \
        total_commands_processed instantaneous_ops_per_sec instantaneous_input_kbps \
        total_net_input_bytes total_net_output_bytes rejected_connections expired_keys \
        evicted_keys keyspace_hits keyspace_misses pubsub_channels latest_fork_usec role \
        connected_slaves master_repl_offset used_cpu_sys used_cpu_user used_cpu_sys_children \
        cluster_enabled";
    for name in fields.split_whitespace() {
        field(&mut node, name);
    }
    assert_eq!(field(&mut node, "keyspace_hits"), "1");
    assert_eq!(field(&mut node, "keyspace_misses"), "1");
    let keys = field(&mut node, "db0");
    assert!(keys.starts_with("keys=2,expires=") && keys.contains(",avg_ttl="), "{keys}");
    let get = field(&mut node, "cmdstat_get");
    assert!(get.starts_with("calls=2,usec=") && get.ends_with(",failed_calls=0"), "{get}");
    assert_eq!(node.send("CONFIG RESETSTAT\nGET a\n").0, "+OK\n$1\n1\n");
    assert_eq!(field(&mut node, "keyspace_misses"), "0");
    assert!(field(&mut node, "cmdstat_get").starts_with("calls=1,"));
}

#[test]
fn cursors_are_read_as_redis_reads_them() {
    for cursor in ["-1", "18446744073709551615"] {
        assert_eq!(send(&format!("SCAN {cursor}\n")).0, "*2\n$1\n0\n*0\n", "{cursor}");
    }
    assert_eq!(send("SCAN \"\"\n").0, send("SCAN 0\n").0);
    for wrong in ["x", "-", "1x", "18446744073709551616"] {
        assert_eq!(send(&format!("SCAN {wrong}\n")).0, "-ERR invalid cursor\n", "{wrong}");
    }
}

#[test]
fn info_returns_each_requested_section_once() {
    let mut node = Node::new(None);
    let titles = |node: &mut Node, words: &str| {
        let (text, _) = node.send(&format!("INFO {words}\n"));
        let titles = text.lines().filter_map(|line| line.strip_prefix("# "));
        titles.collect::<Vec<_>>().join(" ")
    };
    assert_eq!(titles(&mut node, "cpu CPU nosuch keyspace"), "CPU Keyspace");
    let usual = titles(&mut node, "");
    assert!(!usual.contains("Commandstats") && usual.contains("CPU"), "{usual}");
    assert_eq!(titles(&mut node, "default clients"), usual);
    assert!(titles(&mut node, "ALL").contains("Commandstats"));
}

#[test]
fn info_reports_the_process_figures_from_the_driver() {
    let shared: Arc<[SharedCounters]> = [SharedCounters::default()].into();
    let now = Now { moment: Moment(1), wall: UnixMillis(1) };
    let mut shard = Shard::new(&ShardConfig::new(0, NodeId(1), shared.clone()), now);
    let address = ([127, 0, 0, 1], 5).into();
    let local = ([127, 0, 0, 1], 7379).into();
    let client =
        shard.accept(NewClient { address, local, door: ListenerKind::Client, descriptor: 9 });
    shard.set_process_stats(ProcessStats {
        id: 77,
        resident_bytes: 3 << 20,
        user_micros: 2_000_000,
        system_micros: 250_000,
    });
    let mut node = Node { shard, client, now };
    SharedCounters::publish_rejected(&shared, 5);
    for (name, value) in [
        ("process_id", "77"),
        ("used_memory_rss_human", "3.00M"),
        ("used_cpu_user", "2.000000"),
        ("used_cpu_sys", "0.250000"),
        ("rejected_connections", "5"),
        ("tcp_port", "7379"),
    ] {
        assert_eq!(field(&mut node, name), value, "{name}");
    }
    let (line, _) = node.send("CLIENT LIST\n");
    assert!(line.contains("id=1 addr=127.0.0.1:5 laddr=127.0.0.1:7379 fd=9 "), "{line}");
}

/// Clients that wait for the node must not consider it ready, and health checks must fail.
#[test]
fn a_node_without_a_cluster_is_loading() {
    let now = Now { moment: Moment(1), wall: UnixMillis(1) };
    let mut shard = Shard::new(&ShardConfig::single_shard(NodeId(1)), now);
    let client = shard.accept_client(([127, 0, 0, 1], 1).into(), ListenerKind::Client);
    let cluster = shard.accept_client(([127, 0, 0, 1], 2).into(), ListenerKind::Cluster);
    let mut node = Node { shard, client, now };
    assert_eq!(field(&mut node, "loading"), "1");
    let (ping, _) = node.send("PING\nECHO a\n");
    assert!(ping.starts_with("-LOADING ") && ping.ends_with("\n$1\na\n"), "{ping}");
    assert!(node.send_as(cluster, "CLUSTER INFO\n").0.contains("\ncluster_state:fail\n"));
    let mut node = Node::new(None);
    assert_eq!(field(&mut node, "loading"), "0");
    assert_eq!(node.send("PING\n").0, "+PONG\n");
}

#[test]
fn paused_clients_are_reported_as_blocked() {
    let mut node = Node::new(None);
    let other = node.shard.accept_client(([127, 0, 0, 1], 2).into(), ListenerKind::Client);
    node.send("CLIENT PAUSE 1000 WRITE\n");
    node.send_as(other, "SET k 1\n");
    node.wait(50);
    node.send("");
    assert_eq!(field(&mut node, "blocked_clients"), "1");
    let (list, _) = node.send("CLIENT LIST\n");
    assert!(list.contains(" flags=b ") && list.contains(" flags=N "), "{list}");
    node.send("CLIENT UNPAUSE\n");
    node.wait(50);
    node.send("");
    assert_eq!(field(&mut node, "blocked_clients"), "0");
}

#[test]
fn a_later_connection_has_a_greater_id_whatever_its_shard() {
    let shared: Arc<[SharedCounters]> =
        [SharedCounters::default(), SharedCounters::default()].into();
    let now = Now { moment: Moment(1), wall: UnixMillis(1) };
    let shard = |index| Shard::new(&ShardConfig::new(index, NodeId(1), shared.clone()), now);
    let mut shards: Vec<_> = (0..2).map(shard).collect();
    let ids = [1, 1, 0, 1, 0, 0].map(|index| {
        let shard = &mut shards[index];
        let client = shard.accept_client(([127, 0, 0, 1], 5).into(), ListenerKind::Client);
        shard.received(client, b"CLIENT ID\r\n");
        shard.turn();
        String::from_utf8_lossy(shard.output(client)).into_owned()
    });
    assert_eq!(ids, [1, 2, 3, 4, 5, 6].map(|id| format!(":{id}\r\n")));
}

/// The earlier commands and the CLIENT KILL itself are answered before the connection closes.
#[test]
fn a_client_that_kills_its_own_connection_gets_the_reply_first() {
    let by_id = "PING\nCLIENT KILL ID 1 SKIPME no\nSET k 1\n";
    assert_eq!(send(by_id), ("+PONG\n:1\n".into(), true));
    assert_eq!(send("PING\nCLIENT KILL 127.0.0.1:1\nPING\n"), ("+PONG\n+OK\n".into(), true));
    assert_eq!(send("CLIENT KILL ID 1\nPING\n"), (":0\n+PONG\n".into(), false));
}

#[test]
fn clients_are_chosen_by_type_user_and_both_addresses() {
    let (text, closes) = send(
        "CLIENT LIST TYPE pubsub\nCLIENT LIST TYPE replica\nCLIENT LIST TYPE foo\n\
         CLIENT KILL TYPE pubsub SKIPME no\nCLIENT KILL USER nobody\nCLIENT KILL TYPE foo\n\
         CLIENT KILL LADDR 1.2.3.4:5 SKIPME no\nCLIENT KILL USER default LADDR 0.0.0.0:0\n\
         CLIENT KILL ID 1 LADDR\n",
    );
    assert_eq!(
        text,
        "$0\n\n$0\n\n-ERR Unknown client type 'foo'\n:0\n-ERR No such user 'nobody'\n\
         -ERR Unknown client type 'foo'\n:0\n:0\n-ERR syntax error\n"
    );
    assert!(!closes);
}

#[test]
fn config_and_info_show_the_atomicity_and_its_transactions() {
    let mut node = Node::new(None);
    let (replies, _) = node.send("MSET a 1 b 2\nCONFIG SET atomicity all\nCONFIG GET atomicity\n");
    assert_eq!(replies, "+OK\n+OK\n*2\n$9\natomicity\n$3\nall\n");
    assert!(node.send("CONFIG SET atomicity x\n").0.ends_with("all, multi, watch\n"));
    assert_eq!(node.send("MSET a 3 b 4\n").0, "+OK\n");
    assert_eq!(field(&mut node, "piccolo_transactions_committed"), "1");
}

#[test]
fn an_empty_read_resets_the_idle_time_of_its_consumer() {
    let mut node = Node::new(None);
    let read = "XREADGROUP GROUP g c STREAMS s >";
    node.call(node.client, &format!("XGROUP CREATE s g $ MKSTREAM\n{read}"));
    node.now.wall.0 += 100;
    let replies = node.call(node.client, &format!("{read}\nXINFO CONSUMERS s g"));
    assert!(replies.contains("idle :0 "), "{replies}");
}

#[test]
fn info_counts_error_replies_by_code_until_they_are_reset() {
    let mut node = Node::new(None);
    let made_up = |code| format!("EVAL \"return redis.error_reply('{code} text')\" 0\n");
    node.send("SET a 1\nLPOP a\nBLPOP a 0\nSUNION a b\nNOSUCH\n");
    node.send(&[made_up("MINE"), made_up("a:b")].concat());
    let counts = "errorstat_ERR:count=2 errorstat_MINE:count=1 errorstat_WRONGTYPE:count=3";
    let info = node.call(node.client, "INFO errorstats");
    assert!(info.contains(counts), "{info}");
    assert!(!node.call(node.client, "CONFIG RESETSTAT\nINFO").contains("errorstat_"));
}

#[test]
fn info_counts_the_keys_for_which_clients_wait() {
    let mut node = Node::new(None);
    node.send("XGROUP CREATE s g $ MKSTREAM\nXGROUP CREATE s h $ MKSTREAM\n");
    let groups = ["g", "h"].map(|it| format!("XREADGROUP GROUP {it} c BLOCK 0 STREAMS s >"));
    for command in ["BLPOP a 0", "BLPOP a 0", &groups[0], &groups[1]] {
        let client = node.connect();
        node.call(client, command);
    }
    let info = node.call(node.client, "INFO clients");
    assert!(info.contains("total_blocking_keys:2 total_blocking_keys_on_nokey:1"), "{info}");
    node.send("XADD s * f v\n");
    let info = node.call(node.client, "INFO clients");
    assert!(info.contains("total_blocking_keys:1 total_blocking_keys_on_nokey:0"), "{info}");
}
