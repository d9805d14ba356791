//! Tests of the cost of commands on large streams, in [steps](piccolo_store::collection::testing).

use piccolo_schema::ids::ClusterId;
use piccolo_store::apply::apply;
use piccolo_store::collection::testing::steps_of;
use piccolo_store::{KeyHasher, Tables};

use super::fixture::{Slot, slot};

/// A slot with the stream `s` of `entries` entries, and its group `g`.
fn stream(entries: usize) -> Slot {
    let mut slot = slot();
    slot.run("XGROUP CREATE s g 0 MKSTREAM");
    for id in 1..=entries {
        slot.run(&format!("XADD s {id} a 1"));
    }
    slot
}

#[test]
fn the_summary_of_xpending_skips_consumers_without_pending_entries() {
    let mut slot = stream(3);
    for number in 0..500 {
        slot.run(&format!("XGROUP CREATECONSUMER s g gone{number}"));
    }
    slot.run("XREADGROUP GROUP g z COUNT 1 STREAMS s >");
    slot.run("XREADGROUP GROUP g busy STREAMS s >");
    let (reply, steps) = steps_of(|| slot.run("XPENDING s g"));
    assert_eq!(reply, "*4 :3 $3 1-0 $3 3-0 *2 *2 $4 busy $1 2 *2 $1 z $1 1");
    assert!(steps < 20, "{steps} steps");
}

/// Pages have four elements in these tests. Removing an element by its name takes two steps.
#[test]
fn adjacent_elements_are_removed_page_by_page_on_leader_and_follower() {
    let (mut leader, mut follower) = (stream(1000), Tables::new());
    let hasher = KeyHasher::new(ClusterId(7));
    for (consumer, count) in [("a", 400), ("b", 1), ("a", 1), ("b", 1), ("a", 99), ("c", 498)] {
        leader.run(&format!("XREADGROUP GROUP g {consumer} COUNT {count} STREAMS s >"));
    }
    for (line, reply, elements) in [
        ("XLEN s", ":1000", None),
        ("XGROUP DELCONSUMER s g a", ":500", Some(1000)),
        ("XPENDING s g", "*4 :500 $5 401-0 $6 1000-0 *2 *2 $1 b $1 2 *2 $1 c $3 498", None),
        ("XTRIM s MAXLEN 10", ":990", Some(990)),
        ("XGROUP DESTROY s g", ":1", Some(1000)),
        ("XRANGE s - + COUNT 1", "*1 *2 $5 991-0 *2 $1 a $1 1", None),
    ] {
        let (actual, leader_steps) = steps_of(|| leader.run(line));
        let records = std::mem::take(&mut leader.changes).records.into();
        let (applied, follower_steps) =
            steps_of(|| apply(&mut follower, hasher, &records, &mut vec![]));
        assert_eq!((&actual[..], applied), (reply, Ok(false)));
        assert_eq!(follower.digest(&hasher), leader.table.digest(&hasher), "{line}");
        let is_cheap =
            elements.is_none_or(|elements| leader_steps.max(follower_steps) < elements / 2);
        assert!(is_cheap, "{line}: {leader_steps} and {follower_steps} steps");
    }
}
