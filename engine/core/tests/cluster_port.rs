//! Tests of the cluster port (the Redis Cluster protocol), on a node that leads every slot.

use std::net::{Ipv6Addr, SocketAddr};

use piccolo_core::interface::ClusterView;
use piccolo_core::shard::{Control, ListenerKind, Members, NodeView, Shard, ShardConfig};
use piccolo_gossip::State;
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::time::{Moment, Now, UnixMillis};

/// Sends `lines` to the given port of a new node, and returns the replies.
fn send(listener_kind: ListenerKind, lines: &str) -> String {
    send_with_cluster_address(([127, 0, 0, 1], 7382).into(), listener_kind, lines)
}

/// Like [`send`], for a node whose cluster port has the address `cluster_client`.
fn send_with_cluster_address(
    cluster_client: SocketAddr,
    listener_kind: ListenerKind,
    lines: &str,
) -> String {
    let now = Now { moment: Moment(1), wall: UnixMillis(1_700_000_000_000) };
    let mut shard = Shard::new(&ShardConfig::single_shard(NodeId(0xabc)), now);
    shard.control(Control::Enter { cluster: ClusterId(7), create: true });
    let node = NodeView {
        id: NodeId(0xabc),
        name: "anna".into(),
        client: ([127, 0, 0, 1], 7379).into(),
        cluster_client,
        peer: ([127, 0, 0, 1], 7380).into(),
        state: State::Alive,
        zone: String::new(),
        weight: 1,
        shards: 1,
    };
    let members = Members { nodes: vec![node], majority: true, ..Members::default() };
    shard.set_view(ClusterView::of_members(members));
    let client = shard.accept_client(([127, 0, 0, 1], 1).into(), listener_kind);
    shard.received(client, lines.replace('\n', "\r\n").as_bytes());
    for _ in 0..500 {
        shard.turn();
    }
    let replies = String::from_utf8_lossy(shard.output(client)).into_owned();
    shard.sent(client, replies.len());
    replies.replace("\r\n", "\n")
}

fn send_to_cluster_port(lines: &str) -> String {
    send(ListenerKind::Cluster, lines)
}

const ID: &str = "00000000000000000000000000000abc00000000";

#[test]
fn the_slot_map_lists_cluster_ports() {
    assert_eq!(
        send_to_cluster_port("CLUSTER SLOTS\n"),
        format!("*1\n*3\n:0\n:16383\n*4\n$9\n127.0.0.1\n:7382\n$40\n{ID}\n*0\n")
    );
    let resp3 = send_to_cluster_port("HELLO 3\nCLUSTER SLOTS\n");
    assert!(resp3.ends_with(&format!("{ID}\n%0\n")), "{resp3}");
    let line = format!("{ID} 127.0.0.1:7382@7380 myself,master - 0 0 1 connected 0-16383\n");
    assert_eq!(send_to_cluster_port("CLUSTER NODES\n"), format!("${}\n{line}\n", line.len()));
    assert_eq!(send_to_cluster_port("CLUSTER MYID\n"), format!("$40\n{ID}\n"));
    let shards = send_to_cluster_port("CLUSTER SHARDS\n");
    assert!(shards.starts_with("*1\n*4\n$5\nslots\n*2\n:0\n:16383\n$5\nnodes\n*1\n*14\n"));
    assert!(shards.contains("$8\nendpoint\n$9\n127.0.0.1\n$4\nrole\n$6\nmaster\n"), "{shards}");
    let info = send_to_cluster_port("CLUSTER INFO\n");
    assert!(info.contains("cluster_state:ok\ncluster_slots_assigned:16384\n"), "{info}");
}

#[test]
fn keys_of_a_slot_are_counted_and_named() {
    let lines = "SET a{t} 1\nSET b{t} 2\nSET other 3\nCLUSTER KEYSLOT {t}\n";
    assert_eq!(send_to_cluster_port(lines), "+OK\n+OK\n+OK\n:15891\n");
    let replies = send_to_cluster_port(&format!("{lines}CLUSTER COUNTKEYSINSLOT 15891\n"));
    assert!(replies.ends_with(":15891\n:2\n"), "{replies}");
    let replies = send_to_cluster_port(&format!("{lines}CLUSTER GETKEYSINSLOT 15891 1\n"));
    assert!(
        replies.ends_with("*1\n$4\na{t}\n") || replies.ends_with("*1\n$4\nb{t}\n"),
        "{replies}"
    );
    assert_eq!(send_to_cluster_port("CLUSTER COUNTKEYSINSLOT 16384\n"), "-ERR Invalid slot\n");
    let invalid = "-ERR Invalid slot or number of keys\n";
    assert_eq!(send_to_cluster_port("CLUSTER GETKEYSINSLOT 1 -1\n"), invalid);
    assert_eq!(send_to_cluster_port("CLUSTER GETKEYSINSLOT 16384 1\n"), invalid);
    let integer = "-ERR value is not an integer or out of range\n";
    assert_eq!(send_to_cluster_port("CLUSTER COUNTKEYSINSLOT x\n"), integer);
    assert_eq!(send_to_cluster_port("CLUSTER GETKEYSINSLOT 1 x\n"), integer);
    assert_eq!(send_to_cluster_port("DBSIZE\n"), ":0\n");
}

#[test]
fn slot_stats_are_selected_and_sorted_as_in_valkey() {
    for (query, rows) in [
        ("SLOTSRANGE 15890 15891", &[(15890, 0), (15891, 2)][..]),
        ("ORDERBY key-count LIMIT 3", &[(15891, 2), (15495, 1), (0, 0)]),
        ("orderby KEY-COUNT asc limit 2", &[(0, 0), (1, 0)]),
    ] {
        let row = |(slot, keys): &(u16, u8)| format!("*2\n:{slot}\n*2\n$9\nkey-count\n:{keys}\n");
        let rows: Vec<String> = rows.iter().map(row).collect();
        let lines = format!("MSET a{{t}} 1 b{{t}} 2\nSET a 3\nCLUSTER SLOT-STATS {query}\n");
        let expected = format!("+OK\n+OK\n*{}\n{}", rows.len(), rows.concat());
        assert_eq!(send_to_cluster_port(&lines), expected);
    }
}

#[test]
fn slot_stats_have_the_errors_of_valkey() {
    for (query, error) in [
        ("ORDERBY", "wrong number of arguments"),
        ("SLOTSRANGE 1", "unknown subcommand or wrong number"),
        ("SLOTSRANGE 2 1", "Start slot number 2 is greater"),
        ("SLOTSRANGE 1 16384", "Invalid or out of range slot"),
        ("ORDERBY cpu-usec", "Unrecognized sort metric"),
        ("ORDERBY key-count LIMIT", "syntax error"),
        ("ORDERBY key-count LIMIT 0", "Limit has to lie"),
        ("ORDERBY key-count ASC DESC", "Multiple filters"),
    ] {
        let reply = send_to_cluster_port(&format!("CLUSTER SLOT-STATS {query}\n"));
        assert!(reply.starts_with(&format!("-ERR {error}")), "{query}: {reply}");
    }
}

/// GETKEYSINSLOT returns any number of keys, although one scan step is bounded.
#[test]
fn all_keys_of_a_slot_are_named() {
    let sets: Vec<String> = (0..10_000).map(|i| format!("SET {{t}}{i:05} v\n")).collect();
    let sets = sets.concat();
    for (count, expected) in [(20_000, 10_000), (9_999, 9_999), (0, 0)] {
        let replies = send_to_cluster_port(&format!("{sets}CLUSTER GETKEYSINSLOT 15891 {count}\n"));
        let replies = &replies[10_000 * "+OK\n".len()..];
        assert!(replies.starts_with(&format!("*{expected}\n")), "{}", &replies[..20]);
        let mut keys: Vec<&str> = replies.lines().filter(|line| line.starts_with("{t}")).collect();
        keys.sort_unstable();
        keys.dedup();
        assert_eq!(keys.len(), expected);
    }
}

#[test]
fn an_unknown_node_id_is_an_error() {
    for sub in ["REPLICAS", "SLAVES", "COUNT-FAILURE-REPORTS"] {
        assert_eq!(
            send_to_cluster_port(&format!("CLUSTER {sub} foo\n")),
            "-ERR Unknown node foo\n",
            "{sub}"
        );
    }
    assert_eq!(send_to_cluster_port(&format!("CLUSTER REPLICAS {ID}\n")), "*0\n");
}

#[test]
fn addresses_of_ipv6_have_no_brackets() {
    let address = SocketAddr::from((Ipv6Addr::LOCALHOST, 7382));
    let line = format!("{ID} ::1:7382@7380 myself,master - 0 0 1 connected 0-16383\n");
    let replies = send_with_cluster_address(address, ListenerKind::Cluster, "CLUSTER NODES\n");
    assert_eq!(replies, format!("${}\n{line}\n", line.len()));
}

#[test]
fn keys_of_several_slots_are_refused_as_by_a_cluster() {
    let cross = "-CROSSSLOT Keys in request don't hash to the same slot\n";
    for line in ["MGET a b\n", "MSET a 1 b 2\n", "DEL a b\n", "WATCH a b\n"] {
        assert_eq!(send_to_cluster_port(line), cross, "{line}");
        assert!(!send(ListenerKind::Client, line).starts_with('-'), "{line}");
    }
    for line in ["MSETNX a 1 b 2\n", "RENAME a b\n", "RENAMENX a b\n", "COPY a b\n"] {
        assert_eq!(send_to_cluster_port(line), cross, "{line}");
        assert!(!send(ListenerKind::Client, line).contains("CROSSSLOT"), "{line}");
    }
    assert_eq!(
        send_to_cluster_port("MSET {t}a 1 {t}b 2\nMGET {t}a {t}b\n"),
        "+OK\n*2\n$1\n1\n$1\n2\n"
    );
    assert_eq!(
        send_to_cluster_port("MULTI\nMGET a b\nEXEC\n"),
        format!("+OK\n{cross}-EXECABORT Transaction discarded because of previous errors.\n")
    );
    assert_eq!(
        send_to_cluster_port("MULTI\nSET a 1\nSET b 1\nEXEC\nEXISTS a\n"),
        format!("+OK\n+QUEUED\n+QUEUED\n{cross}:0\n")
    );
}

#[test]
fn only_the_cluster_port_reports_cluster_mode() {
    let disabled = "-ERR This instance has cluster support disabled\n";
    for line in ["CLUSTER SLOTS\n", "ASKING\n", "CLUSTER KEYSLOT a\n"] {
        assert_eq!(send(ListenerKind::Client, line), disabled, "{line}");
    }
    assert_eq!(send_to_cluster_port("READONLY\nREADWRITE\nASKING\n"), "+OK\n+OK\n+OK\n");
    let queued = "MULTI\nREADONLY\nREADWRITE\nASKING\nEXEC\n";
    assert!(send_to_cluster_port(queued).ends_with("*3\n+OK\n+OK\n+OK\n"));
    assert!(send_to_cluster_port("INFO cluster\n").contains("cluster_enabled:1\n"));
    assert!(send(ListenerKind::Client, "INFO cluster\n").contains("cluster_enabled:0\n"));
    assert!(send_to_cluster_port("INFO server\n").contains("redis_mode:cluster\n"));
    assert!(send_to_cluster_port("HELLO 2\n").contains("$4\nmode\n$7\ncluster\n"));
    assert!(send_to_cluster_port("CONFIG GET cluster-enabled\n").contains("yes"));
}

#[test]
fn manual_slot_assignment_is_refused() {
    for line in ["CLUSTER MEET 127.0.0.1 7000\n", "CLUSTER SETSLOT 1 NODE x\n"] {
        assert!(send_to_cluster_port(line).starts_with("-ERR the cluster manages slots"), "{line}");
    }
    assert!(send_to_cluster_port("CLUSTER NOSUCH\n").starts_with("-ERR unknown subcommand"));
}

#[test]
fn clusterscan_refuses_wrong_arguments_and_the_client_port() {
    for (arguments, error) in [
        ("x", "Invalid cursor"),
        ("0 SLOT", "syntax error"),
        ("0 COUNT 0", "syntax error"),
        ("0 SLOT 16384", "Invalid or out of range slot"),
        ("0 SLOT 1 SLOT 1", "SLOT option can only be specified once"),
        ("1 SLOT 7", "Cursor slot mismatch with SLOT argument"),
    ] {
        assert_eq!(
            send_to_cluster_port(&format!("CLUSTERSCAN {arguments}\n")),
            format!("-ERR {error}\n")
        );
    }
    assert!(send(ListenerKind::Client, "CLUSTERSCAN 0\n").contains("cluster support disabled"));
}
