//! Where reads were executed, according to the nodes' counters.

use std::ops::AddAssign;

use crate::cluster::Instance;
use crate::table::{Row, row};
use crate::world::World;

/// The reads of all clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ReadCounts {
    /// All plain reads.
    pub all: u64,
    /// Those that their client's node sent to another node.
    pub forwarded: u64,
    /// The executions under a permit. An MGET can have one for each slot.
    pub at_followers: u64,
}

impl ReadCounts {
    pub(crate) fn of(instance: &Instance) -> Self {
        let shards = || instance.shared.iter();
        Self {
            all: shards().map(|it| it.local_reads.reads.get()).sum(),
            forwarded: shards().map(|it| it.local_reads.forwarded_reads.get()).sum(),
            at_followers: shards().map(|it| it.local_reads.follower_reads.get()).sum(),
        }
    }

    /// The rows of a report.
    pub fn rows(self) -> [Row; 3] {
        let share = |count: u64| format!("{count} ({} %)", count * 100 / self.all.max(1));
        [
            row("reads", self.all.to_string()),
            row("reads at their client's node", share(self.all.saturating_sub(self.forwarded))),
            row("reads or parts of MGETs at followers", share(self.at_followers)),
        ]
    }
}

impl AddAssign for ReadCounts {
    fn add_assign(&mut self, other: Self) {
        self.all += other.all;
        self.forwarded += other.forwarded;
        self.at_followers += other.at_followers;
    }
}

impl World {
    /// The totals of all processes so far.
    pub fn read_counts(&self) -> ReadCounts {
        let mut counts = self.local_reads.past_counts;
        for instance in self.hosts.iter().filter_map(|host| host.instance.as_ref()) {
            counts += ReadCounts::of(instance);
        }
        counts
    }
}
