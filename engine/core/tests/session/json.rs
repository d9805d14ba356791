//! JSON documents in several slots.

use crate::Node;

/// The replies to a command alone, in a transaction and in a script.
fn replies(node: &mut Node, line: &str) -> [String; 3] {
    let script = format!("EVAL 'return redis.pcall(unpack(ARGV))' 0 {line}");
    [line, &format!("MULTI\n{line}\nEXEC"), &script]
        .map(|lines| node.call(node.client, lines).replace("+OK +QUEUED *1 ", ""))
}

#[test]
fn mget_applies_its_path_in_every_slot() {
    let node = &mut Node::new(None);
    assert_eq!(replies(node, "JSON.MSET a $ [1] b $ [2] {a}2 $ [3]"), ["+OK"; 3]);
    assert_eq!(replies(node, "JSON.MGET a b c {a}2 [0]"), ["*4 $1 1 $1 2 $-1 $1 3"; 3]);
}

#[test]
fn an_error_of_mset_in_one_slot_changes_no_other() {
    let node = &mut Node::new(None);
    for line in ["JSON.MSET a $ 1 b $.x 2", "JSON.MSET b $ 1 a $.x 2"] {
        assert_eq!(replies(node, line), ["-ERR new objects must be created at the root"; 3]);
    }
    assert_eq!(node.call(node.client, "EXISTS a b"), ":0");
}

#[test]
fn an_edit_invalidates_a_tracked_document_and_aborts_a_watch() {
    let mut node = Node::new(None);
    let reader = node.connect();
    node.call(node.client, "JSON.SET b $ [1]");
    node.call(reader, "HELLO 3\nCLIENT TRACKING on\nJSON.MGET a b $\nWATCH b");
    node.call(node.client, "JSON.NUMINCRBY b $[0] 1");
    assert_eq!(node.call(reader, ""), ">2 $10 invalidate *1 $1 b");
    assert_eq!(node.call(reader, "MULTI\nJSON.DEL b\nEXEC"), "+OK +QUEUED _");
}

#[test]
fn the_modules_are_named_wherever_libraries_look() {
    let mut node = Node::new(None);
    for line in ["MODULE LIST", "HELLO"] {
        let reply = node.call(node.client, line);
        assert!(reply.contains("name $6 ReJSON $3 ver :80800") && reply.contains("name $2 bf"));
    }
    assert!(node.call(node.client, "INFO").contains("# Modules module:name=ReJSON,ver=80800,"));
}
