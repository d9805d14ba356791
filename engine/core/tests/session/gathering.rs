//! Tests of cross-slot commands on collections, and other cases where collections differ from
//! Redis.

use piccolo_core::shard::ListenerKind;

use crate::{Node, send};

impl Node {
    /// Adds `count` members of 1 MiB each to a set.
    fn fill(&mut self, key: &str, count: usize) {
        let script = format!(
            "local pad = string.rep('x', 2^20) \
             for i = 1, {count} do redis.call('sadd', KEYS[1], i .. pad) end"
        );
        assert_eq!(self.send(&format!("EVAL \"{script}\" 1 {key}\n")).0, "$-1\n");
    }
}

#[test]
fn a_pipeline_and_a_transaction_keep_their_order() {
    let lines = "SADD a 1\nSADD b 2\nSUNIONSTORE d a b\nSADD a 3\nSMEMBERS d\n";
    let replies = ":1\n:1\n:2\n:1\n*2\n$1\n1\n$1\n2\n";
    assert_eq!(send(lines).0, replies);
    let queued = "+QUEUED\n".repeat(5);
    assert_eq!(send(&format!("MULTI\n{lines}EXEC\n")).0, format!("+OK\n{queued}*5\n{replies}"));
}

#[test]
fn a_small_set_is_compared_with_several_large_ones_without_locks() {
    let mut node = Node::new(None);
    for (key, step) in [("a", 2), ("b", 3), ("c", 5)] {
        let members: Vec<_> = (0..600).map(|it| (it * step).to_string()).collect();
        assert_eq!(node.send(&format!("SADD {key} {}\n", members.join(" "))).0, ":600\n");
    }
    node.send("SADD few 2 3 5 6 7 10 15 30\nZADD z 1 6 2 7 3 3\nSET text x\n");
    // While events are on, a packed result starts with the name of its command.
    for events in ["\"\"", "KA"] {
        node.send(&format!("CONFIG SET notify-keyspace-events {events}\n"));
        for (line, expected) in [
            ("SINTER a few b c", "*1 $2 30"),
            ("SINTER a b none", "*0"),
            ("SINTERCARD 3 a b few", ":2"),
            ("SINTERCARD 2 a b LIMIT 500", ":200"),
            ("SDIFF few a none b c", "*1 $1 7"),
            ("SDIFFSTORE d few a b", ":2"),
            ("ZDIFF 3 z a b WITHSCORES", "*2 $1 7 $1 2"),
            ("ZINTERCARD 3 a b z", ":1"),
            ("SINTER a b text", "-WRONGTYPE"),
            ("EXISTS \"\"", ":0"),
        ] {
            let reply = node.call(node.client, line);
            assert!(reply.starts_with(expected), "{line}: {reply}");
        }
    }
    let (info, _) = node.send("INFO stats\n");
    assert!(info.contains("piccolo_transactions_committed:0"), "{info}");
}

/// Asserts that each command reports one `keymiss`, and adds one miss to INFO.
fn assert_one_miss(node: &mut Node, lines: &[&str]) {
    let listener = node.connect();
    node.send("CONFIG SET notify-keyspace-events Em\n");
    node.call(listener, "SUBSCRIBE __keyevent@0__:keymiss");
    for line in lines {
        node.send("CONFIG RESETSTAT\n");
        assert!(!node.send(&format!("{line}\n")).0.starts_with('-'), "{line}");
        assert_eq!(node.call(listener, "").matches("keymiss").count(), 1, "{line}");
        let (info, _) = node.send("INFO stats\n");
        assert!(info.contains("keyspace_misses:1\n"), "{line}: {info}");
    }
}

#[test]
fn an_absent_source_beside_large_ones_is_missed_once() {
    let mut node = Node::new(None);
    let members: Vec<_> = (0..600).map(|it| it.to_string()).collect();
    node.send(&format!("SADD a {0}\nSADD b {0}\nSADD few 1\n", members.join(" ")));
    let in_transaction = ["ZINTER 3 a b none", "ZINTER 4 a b few {a}none", "SINTERSTORE d d a"];
    assert_one_miss(&mut node, &in_transaction);
    assert_one_miss(&mut node, &["SINTER a b none", "SUNION a b {a}none", "SUNION a b {b}none"]);
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn an_absent_source_of_a_result_above_the_transfer_limit_is_missed_once() {
    let mut node = Node::new(None);
    node.fill("a", 17);
    assert_one_miss(&mut node, &["SUNIONSTORE d a none", "SUNIONSTORE d a {a}none"]);
}

#[test]
fn a_full_node_refuses_to_store_pages_but_renames_them() {
    let mut node = Node::new(None);
    node.fill("a", 3);
    node.send("SADD few 1\nSET d old\nCONFIG SET maxmemory 1mb\n");
    for line in ["COPY a d REPLACE", "SDIFFSTORE few few a"] {
        let (replies, _) = node.send(&format!("{line}\nGET d\n"));
        assert!(replies.starts_with("-OOM") && replies.ends_with("old\n"), "{line}: {replies}");
    }
    assert_eq!(node.send("RENAME a d\nSCARD d\n").0, "+OK\n:3\n");
}

#[test]
fn a_destination_that_is_edited_or_written_in_pages_has_the_events_of_one_write() {
    let mut node = Node::new(None);
    let [listener, watcher] = [(); 2].map(|()| node.connect());
    node.fill("a", 3);
    node.send("SETRANGE b 3000000 x\nCONFIG SET notify-keyspace-events KAn\n");
    node.call(listener, "SUBSCRIBE __keyspace@0__:d");
    for (line, expected) in [
        ("SUNIONSTORE d a", "new sunionstore"),
        ("SINTERSTORE d a", "sinterstore"),
        ("SDIFFSTORE d d none", "sdiffstore"),
        ("SUNIONSTORE d d", "sunionstore"),
        ("COPY a d REPLACE", "new copy_to"),
        ("RENAME b d", "new rename_to"),
        ("BITOP OR d d none", "set"),
    ] {
        node.call(watcher, "WATCH d");
        node.send(&format!("MULTI\n{line}\nEXEC\n"));
        let messages = node.call(listener, "");
        let events: Vec<_> = messages.split(' ').skip(6).step_by(7).collect();
        assert_eq!(events.join(" "), expected, "{line}");
        assert_eq!(node.call(watcher, "MULTI\nEXEC"), "+OK *-1", "{line}");
    }
}

#[test]
fn an_expired_source_is_empty_and_the_destination_loses_its_ttl() {
    let mut node = Node::new(None);
    node.send(
        "SADD a 1\nSADD b 2\nSADD c 3\nPEXPIRE a 5\nPEXPIRE b 5\nSET d 1 EX 9\nSET {c}3 x PX 5\n",
    );
    node.now.wall.0 += 5;
    node.wait(0);
    assert_eq!(node.send("SORT c GET {c}*\nSUNIONSTORE d a b c\nTTL d\n").0, "*1\n$-1\n:1\n:-1\n");
}

/// Commands that sort the list of 1 and 2 by weights that reverse it.
fn sort_by(select: u8, pattern: &str) -> String {
    let [one, two] = ["1", "2"].map(|element| pattern.replace('*', element));
    format!("SELECT {select}\nRPUSH l 1 2\nMSET {one} 9 {two} 8\nSORT l BY {pattern}\n")
}

#[test]
fn the_patterns_of_sort_reach_any_slot() {
    for pattern in ["{l}w*", "w*{l}", "w*", "{m}w*", "{l*}"] {
        let (replies, _) = send(&sort_by(0, pattern));
        assert!(replies.ends_with("*2\n$1\n2\n$1\n1\n"), "{pattern}: {replies}");
    }
    assert_eq!(send("SORT none GET w*\n").0, "*0\n");
    let (replies, _) = send("RPUSH l {m}\nSET {m}{l} v\nSORT l ALPHA GET *{l}\n");
    assert_eq!(replies, ":1\n+OK\n*1\n$1\nv\n");
}

#[test]
fn sort_does_not_repeat_a_long_value_without_end() {
    let lines = format!("SETRANGE {{l}}1 1048576 x\nRPUSH l{}\n", " 1".repeat(64));
    let (replies, _) = send(&format!("{lines}SORT l GET {{l}}* STORE l\nLINDEX l 0\n"));
    assert!(replies.ends_with("request fewer elements with LIMIT\n$1\n1\n"), "{replies}");
}

#[test]
fn only_the_cluster_port_checks_the_slots_of_movable_keys() {
    let mut node = Node::new(None);
    let client = node.shard.accept_client(([127, 0, 0, 1], 2).into(), ListenerKind::Cluster);
    for cross_slot_line in
        ["ZUNION 2 a b", "ZDIFFSTORE b 1 a", "LMPOP 2 a b LEFT", "SORT a STORE b"]
    {
        for (line, is_refused) in
            [(cross_slot_line, true), (&cross_slot_line.replace('b', "{a}b"), false)]
        {
            let (replies, _) = node.send_as(client, &format!("{line}\n"));
            assert_eq!(replies.starts_with("-CROSSSLOT"), is_refused, "{line}: {replies}");
            let script = format!("EVAL return(redis.call(unpack(ARGV))) 1 a {line}\n");
            assert!(node.send(&script).0.starts_with(['*', ':', '$']), "{line}");
        }
    }
}

#[test]
fn the_key_length_limit_applies_to_movable_keys() {
    let (replies, _) =
        send(&format!("*4\n$5\nZDIFF\n$1\n2\n$1\na\n$65537\n{}\n", "k".repeat(65537)));
    assert_eq!(replies, "-ERR key of 65537 bytes exceeds the limit of 65536\n");
}

#[test]
fn listpack_settings_are_accepted_but_keep_their_fixed_values() {
    let name = "hash-max-listpack-value";
    let (replies, _) =
        send(&format!("CONFIG SET {name} 1kb list-max-ziplist-size -2\nCONFIG GET {name}\n"));
    assert_eq!(replies, format!("+OK\n*2\n$23\n{name}\n$4\n4096\n"));
    assert!(send(&format!("CONFIG SET {name} x\n")).0.starts_with("-ERR CONFIG SET failed"));
}
