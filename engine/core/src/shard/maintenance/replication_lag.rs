//! Measures how long the followers of the slots led here take to acknowledge a change.
//!
//! A timestamp in each change would cost every write. So each round of retransmissions notes the
//! last version of the slots that a follower has not caught up with, and later rounds check them.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_ring::group::Group;
use piccolo_schema::ids::{NodeId, Slot, Version};
use piccolo_schema::time::Moment;

/// A version that a follower has not acknowledged, and since when.
#[derive(Clone, Copy, Debug)]
struct Unacknowledged {
    version: Version,
    since: Moment,
}

#[derive(Debug, Default)]
pub(super) struct ReplicationLag {
    previous_round: BTreeMap<(NodeId, Slot), Unacknowledged>,
    this_round: BTreeMap<(NodeId, Slot), Unacknowledged>,
    longest: Duration,
}

impl ReplicationLag {
    pub(super) fn visit(&mut self, group: &Group, now: Moment) {
        for (follower, acked) in group.acked_versions().filter(|(_, acked)| *acked < group.last()) {
            let key = (follower, group.slot());
            let earlier = self.previous_round.get(&key).filter(|earlier| acked < earlier.version);
            let oldest = *earlier.unwrap_or(&Unacknowledged { version: group.last(), since: now });
            self.this_round.insert(key, oldest);
            self.longest = self.longest.max(now.since(oldest.since));
        }
    }

    /// Returns the longest lag that the round has found.
    pub(super) fn end_round(&mut self) -> Duration {
        self.previous_round = std::mem::take(&mut self.this_round);
        std::mem::take(&mut self.longest)
    }
}
