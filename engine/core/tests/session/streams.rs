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
