//! CLIENT TRACKING on one shard.

use piccolo_core::shard::ConnectionId;

use crate::Node;

/// A node whose first client writes, and a RESP3 client that tracks with these options.
fn tracking(options: &str) -> (Node, ConnectionId) {
    let mut node = Node::new(None);
    let client = node.connect();
    assert!(node.call(client, &format!("HELLO 3\nCLIENT TRACKING on {options}")).ends_with("+OK"));
    (node, client)
}

fn invalidation(key: &str) -> String {
    format!(">2 $10 invalidate *1 ${} {key}", key.len())
}

#[test]
fn a_key_is_invalidated_once_after_each_read() {
    let script = "EVAL_RO \"return redis.call('get', KEYS[1])\" 1 a";
    for read in ["GET a", "MGET b a", "MULTI\nPTTL a\nEXEC", script] {
        let (mut node, client) = tracking("");
        node.call(client, read);
        node.call(node.client, "SET c 1\nSET a 1\nSET a 2");
        assert_eq!(node.call(client, ""), invalidation("a"), "{read}");
    }
}

#[test]
fn an_expiry_invalidates_its_key_and_a_flush_all_keys() {
    let (mut node, client) = tracking("");
    node.call(client, "SET a 1 PX 10\nSET b 1\nGET a\nGET b");
    node.now.wall.0 += 100;
    node.wait(100);
    assert_eq!(node.call(client, ""), invalidation("a"));
    node.call(node.client, "FLUSHALL");
    assert_eq!(node.call(client, ""), ">2 $10 invalidate _");
}

#[test]
fn client_caching_covers_the_next_command_or_transaction() {
    for (mode, word, tracked) in [("OPTIN", "yes", "a"), ("OPTOUT", "no", "b")] {
        for read in ["GET a", "MULTI\nPING\nGET a\nEXEC"] {
            let (mut node, client) = tracking(mode);
            node.call(client, &format!("CLIENT CACHING {word}\n{read}\nGET b"));
            node.call(node.client, "SET a 1\nSET b 1");
            assert_eq!(node.call(client, ""), invalidation(tracked), "{mode} {read}");
        }
    }
}

#[test]
fn bcast_reports_every_change_under_a_prefix_and_noloop_omits_the_clients_own() {
    let (mut node, client) = tracking("BCAST PREFIX a NOLOOP");
    assert_eq!(node.call(client, "SET a1 1"), "+OK");
    node.call(node.client, "MSET a2 1 b 1 a3 1");
    assert_eq!(node.call(client, ""), ">2 $10 invalidate *2 $2 a2 $2 a3");
}

#[test]
fn a_write_with_noloop_that_changes_nothing_leaves_its_key_tracked() {
    let (mut node, client) = tracking("NOLOOP");
    assert_eq!(node.call(client, "SET a 1\nGET a\nSETNX a 2"), "+OK $1 1 :0");
    node.call(node.client, "SET a 3");
    assert_eq!(node.call(client, ""), invalidation("a"));
}

#[test]
fn a_blocked_client_gets_its_invalidations_at_once() {
    let (mut node, client) = tracking("");
    node.call(client, "GET a\nBLPOP list 0");
    node.call(node.client, "SET a 1");
    assert_eq!(node.call(client, ""), invalidation("a"));
}

#[test]
fn invalidations_are_redirected_until_their_target_disconnects() {
    let (mut node, client) = tracking("");
    let target = node.connect();
    let id = node.call(target, "CLIENT ID")[1..].to_owned();
    node.call(target, "SUBSCRIBE __redis__:invalidate");
    assert!(node.call(client, "CLIENT TRACKING on REDIRECT 99").contains("does not exist"));
    node.call(client, &format!("CLIENT TRACKING on REDIRECT {id}\nGET a\nGET b"));
    node.call(node.client, "SET a 1");
    assert_eq!(node.call(target, ""), "*3 $7 message $20 __redis__:invalidate *1 $1 a");
    node.shard.closed(target);
    node.call(node.client, "SET b 1");
    assert_eq!(node.call(client, ""), format!(">2 $21 tracking-redir-broken :{id}"));
}

#[test]
fn noloop_keeps_a_key_tracked_after_the_clients_own_write() {
    for lines in [
        "GET a\nSET a 1\nGET a",
        "MULTI\nSET a 1\nGET a\nEXEC",
        "MULTI\nSET a 1\nSET b 1\nGET b\nGET a\nEXEC",
        "EVAL \"redis.call('mset','a',1,'b',1) redis.call('get','b') \
         return redis.call('get','a')\" 0",
        "EVAL \"redis.call('set','a',1) return redis.call('get','a')\" 1 a",
    ] {
        let (mut node, client) = tracking("NOLOOP");
        assert!(node.call(client, lines).ends_with("$1 1"), "{lines}");
        node.call(node.client, "SET a 2\nSET a 3");
        assert_eq!(node.call(client, ""), invalidation("a"), "{lines}");
    }
}

#[test]
fn the_oldest_key_is_invalidated_when_too_many_are_tracked() {
    let (mut node, client) = tracking("");
    node.call(client, "CONFIG SET tracking-table-max-keys 2\nGET a\nGET b");
    assert_eq!(node.call(client, "GET c"), format!("_ {}", invalidation("a")));
}

#[test]
fn tracked_keys_count_as_used_memory_and_take_at_most_a_quarter_of_the_limit() {
    let (mut node, client) = tracking("");
    let used_memory = |node: &mut Node| {
        node.wait(100);
        node.call(node.client, "");
        let info = node.call(node.client, "INFO memory");
        let mut words = info.split(' ');
        words.find_map(|it| it.strip_prefix("used_memory:")?.parse::<usize>().ok()).unwrap()
    };
    node.call(node.client, "CONFIG SET maxmemory 1mb");
    let reads: Vec<_> = (0..2000).map(|number| format!("GET k{number}")).collect();
    assert!(!node.call(client, &reads[..500].join("\n")).contains("invalidate"));
    assert!((100_000..200_000).contains(&used_memory(&mut node)));
    assert!(node.call(client, &reads[500..].join("\n")).contains(&invalidation("k0")));
    assert!((250_000..=256 << 10).contains(&used_memory(&mut node)));
    node.call(client, "CLIENT TRACKING off");
    assert_eq!(used_memory(&mut node), 0);
}

#[test]
fn the_keys_that_a_script_reads_are_tracked_although_it_does_not_declare_them() {
    for select in ["SELECT 0", "SELECT 16"] {
        for read in [
            "EVAL \"return redis.call('get', 'a')\" 0",
            "EVAL_RO \"return redis.call('get', redis.call('get', KEYS[1]))\" 1 name",
            "EVAL \"return redis.call('mget', 'b', ARGV[1])\" 1 c a",
            "MULTI\nEVAL \"return redis.call('get', ARGV[1])\" 1 c a\nEXEC",
        ] {
            let (mut node, client) = tracking("");
            node.call(node.client, &format!("{select}\nSET name a\nSET a old"));
            assert!(node.call(client, &format!("{select}\n{read}")).ends_with("old"), "{read}");
            node.call(node.client, "SET c 1\nSET a 1\nSET a 2");
            assert_eq!(node.call(client, ""), invalidation("a"), "{select}, {read}");
        }
    }
}

#[test]
fn a_key_that_a_script_reads_in_another_database_is_tracked_there() {
    let (mut node, client) = tracking("");
    node.call(client, "EVAL \"redis.call('select', 1) return redis.call('get', KEYS[1])\" 1 a");
    node.call(node.client, "SELECT 1\nSET a 1");
    assert_eq!(node.call(client, ""), invalidation("a"));
}

#[test]
fn a_script_that_only_writes_tracks_no_key() {
    for key in ["KEYS[1]", "'a'"] {
        let (mut node, client) = tracking("");
        assert_eq!(
            node.call(client, &format!("EVAL \"return redis.call('incr', {key})\" 1 a")),
            ":1"
        );
        node.call(node.client, "SET a 1");
        assert_eq!(node.call(client, ""), "", "{key}");
    }
}

#[test]
fn a_flush_invalidates_a_key_that_did_not_exist() {
    for flush in ["FLUSHDB", "FLUSHALL"] {
        let (mut node, client) = tracking("");
        node.call(client, "GET absent");
        node.call(node.client, flush);
        assert_eq!(node.call(client, ""), ">2 $10 invalidate _", "{flush}");
    }
}

#[test]
fn noloop_reports_the_keys_that_are_evicted_for_the_clients_own_writes() {
    let (mut node, client) = tracking("BCAST NOLOOP");
    node.call(node.client, "CONFIG SET maxmemory 1mb maxmemory-policy allkeys-lru");
    let writes: Vec<_> = (0..100).map(|it| format!("SETRANGE key:{it} 50000 x")).collect();
    let replies = node.call(client, &writes.join("\n")) + " " + &node.call(client, "");
    let kept: usize = node.call(node.client, "DBSIZE")[1..].parse().unwrap();
    assert!(kept < 50, "{kept}");
    assert_eq!(replies.matches("key:").count(), 100 - kept);
}
