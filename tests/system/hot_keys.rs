//! Hot keys, hits, evictions and errors in `piccolo top`, the admin API and `redis-cli --hotkeys`.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};

use crate::harness::process::{folder, piccolo, run_ok};
use crate::harness::{Cluster, HANG_TIMEOUT, Node, until};

#[test]
#[ignore = "needs redis-cli"]
fn every_node_shows_the_hot_keys_of_the_cluster_as_text() {
    let cluster = Cluster::start("hot-keys", 3, &[]);
    let (mut client, long) = (cluster.nodes[0].connect(), "x".repeat(1000));
    client.call_retrying(&["SET", "cold", "v"]);
    for key in [&b"\x1b[2J\xff\n"[..], long.as_bytes(), b"plain"] {
        client.call_retrying(&[b"SET", key, b"v"]);
        client.call_all(&vec![[b"GET", key]; 2000]);
    }
    for node in &cluster.nodes {
        until_top_shows(node, &[], &[r#""\x1b[2J\xff\n""#, &format!("\"{}\"...", &long[..128])]);
        let port = node.client.port().to_string();
        let found = run_ok(Command::new("redis-cli").args(["-p", &port, "--hotkeys"]));
        assert_eq!(found.matches("hot key found with counter").count(), 3, "{found}");
        assert!(found.contains("plain") && !found.contains("cold"), "{found}");
    }
}

#[test]
fn top_shows_utf_8_as_text_and_the_released_field_stays_ascii() {
    let node = Node::start_single("hot-keys-text", &[]);
    node.connect().call_all(&vec![["GET", "caf\u{e9}\u{202e}"]; 2000]);
    until_top_shows(&node, &[], &["\"caf\u{e9}\\xe2\\x80\\xae\""]);
    let (_, body) = node.admin.get("/v1/cluster/activity").unwrap();
    let reply: Value = serde_json::from_str(&body).unwrap();
    assert_eq!(reply["hot_keys"][0]["key"], r"caf\xc3\xa9\xe2\x80\xae");
}

#[test]
fn with_a_password_or_users_key_names_need_the_admin_token() {
    let token = folder("hot-keys-token").join("token");
    fs::write(&token, "a-token-of-the-cases\n").unwrap();
    let flag = format!("--admin-token={}", token.display());
    let (password, user) = (["CONFIG", "SET", "requirepass", "p"], ["ACL", "SETUSER", "u", "on"]);
    for (flags, restriction) in [(&[][..], password), (&[], user), (&[&*flag], password)] {
        let node =
            Node::start_single("hot-keys-hidden", &[flags, &["--admin-open-probes"]].concat());
        let mut client = node.connect();
        client.call_all(&vec![["GET", "secret"]; 2000]);
        until_top_shows(&node, flags, &["secret"]);
        assert_eq!(client.call(&restriction).error(), None);
        let shows_names = !flags.is_empty();
        until_top_shows(&node, flags, &[if shows_names { "secret" } else { "keys are hidden" }]);
        assert!(!node.admin.get("/v1/cluster/activity").unwrap().1.contains("secret"));
    }
}

#[test]
fn the_admin_api_counts_hits_misses_evictions_and_errors() {
    let node = Node::start_single("activity", &["--max-memory=16m", "--evict=allkeys-lru"]);
    let (mut client, value) = (node.connect(), "v".repeat(100_000));
    client.call_all(&[["INCR", "k"], ["GET", "k"], ["GET", "a"], ["GET", "b"]]);
    client.call_all(&[["LPOP", "k"]; 3]);
    for key in 0..200 {
        assert_eq!(client.call(&["SET", &key.to_string(), &value]).error(), None);
    }
    until(HANG_TIMEOUT, "the totals are complete", || {
        let (_, body) = node.admin.get("/v1/cluster/activity")?;
        let evictions = node.admin.metric("piccolo_evicted_keys_total")?;
        let expected = json!({"hits": 1, "misses": 2, "errors": 3, "evictions": evictions.max(1)});
        let reply: Value = serde_json::from_str(&body).unwrap();
        if reply["total"] == expected { Ok(()) } else { Err(body) }
    });
}

#[track_caller]
fn until_top_shows(node: &Node, flags: &[&str], texts: &[&str]) {
    let mut top = Command::new(piccolo());
    top.args(["top", "-n1", &format!("--admin={}", node.admin.0)]).args(flags);
    until(HANG_TIMEOUT, &format!("top shows {texts:?}"), || {
        let screen = run_ok(&mut top);
        if texts.iter().all(|text| screen.contains(text)) { Ok(()) } else { Err(screen) }
    });
}
