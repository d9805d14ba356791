//! Tests of stream limits that Redis does not have.

use crate::Node;

#[test]
fn one_read_makes_no_more_entries_pending_than_a_change_can_carry() {
    let (mut node, name) = (Node::new(None), "n".repeat(1024));
    node.send(&"XADD s * f v\n".repeat(5000));
    node.send(&format!("XGROUP CREATE s {name} 0\n"));
    let read = format!("XREADGROUP GROUP {name} {name} STREAMS s >\n");
    let [first, second] = [(); 2].map(|()| node.send(&read).0.matches("\nf\n").count());
    assert!(first < 4000 && first + second == 5000, "{first} and {second}");
}

#[test]
fn a_moved_or_copied_stream_has_the_time_of_a_read_that_skipped_it() {
    let keys: Vec<_> = (0..16).map(|it| format!("s{it}")).collect();
    let read = format!("XREADGROUP GROUP g c STREAMS {}{}\n", keys.join(" "), " >".repeat(16));
    let mut node = Node::new(None);
    for key in &keys {
        node.send(&format!("XGROUP CREATE {key} g 0 MKSTREAM\n"));
    }
    // These two are renamed without a copy, and in pages.
    let add = "for i = 1, 3 do redis.call('xadd', KEYS[1], '*', 'f', string.rep('x', 2^20)) end";
    for key in ["s0", "s1"] {
        node.send(&format!("EVAL \"{add}\" 1 {key}\nXGROUP SETID {key} g $\n"));
    }
    for millis in [500, 7] {
        assert_eq!(node.send(&read).0, "*-1\n");
        node.now.wall.0 += millis;
        node.wait(millis);
    }
    let on_copies = format!("MULTI\n{}EXEC", "COPY s7 d7 REPLACE\n".repeat(8));
    for (lines, key) in [
        ("RENAME s0 {s0}d", "{s0}d"),
        ("RENAME s1 d1", "d1"),
        ("RENAMENX s2 {s2}d", "{s2}d"),
        ("RENAME s3 d3", "d3"),
        ("COPY s4 {s4}d", "{s4}d"),
        ("COPY s5 d5", "d5"),
        ("EVAL \"redis.call('restore', 'd6', 0, redis.call('dump', 's6'))\" 0", "d6"),
        (&on_copies, "d7"),
        ("MOVE s8 1\nSELECT 1", "s8"),
    ] {
        let reply = node.call(node.client, &format!("{lines}\nXINFO CONSUMERS {key} g"));
        assert!(reply.contains("idle :7 "), "{lines}: {reply}");
    }
}
