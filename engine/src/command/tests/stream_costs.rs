//! What commands on large streams cost, in [steps](crate::store::collection::steps).

use super::slot::{Slot, slot};
use crate::store::collection::steps::steps_of;

/// The stream `s` with so many entries, and its group `g`.
fn stream(entries: usize) -> Slot {
    let mut slot = slot();
    slot.run("XGROUP CREATE s g 0 MKSTREAM");
    for id in 1..=entries {
        slot.run(&format!("XADD s {id} a 1"));
    }
    slot
}

#[test]
fn the_summary_of_xpending_passes_over_consumers_without_pending_entries() {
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
