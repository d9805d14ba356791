//! Rebalancing progress: how much has migrated since the rebalancing began, an estimate of the
//! remaining time, and whether anything moves at all.

use std::time::Duration;

use piccolo_gossip::Report;
use piccolo_schema::time::Moment;

use crate::interface::report::MigrationWork;

/// The steps of one migration take about as long as copying this many bytes.
const SLOT_COST_BYTES: u64 = 64 << 10;

/// The first slots wait for the other nodes' rings, so their rate says little. An estimate needs
/// this share of the work to be done, or this much time.
const ESTIMATE_AFTER_PERCENT: u64 = 2;
const ESTIMATE_AFTER: Duration = Duration::from_secs(10);

/// Time without progress after which moves count as stalled. A new ring settles well within it.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);

/// Totals of slot migrations.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MigrationTotals {
    /// Slots whose migration has finished.
    pub slots: u64,
    /// Bytes sent for them.
    pub bytes: u64,
}

/// A node's slots that still have to migrate.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PendingMigrations {
    /// Migrations in progress.
    pub moving: u64,
    /// Migrations that are queued, or paused by an operator.
    pub waiting: u64,
    /// Whether other nodes have pending migrations.
    pub elsewhere: bool,
}

/// The progress of a node's slot migrations.
#[derive(Debug, Default)]
pub struct Progress {
    /// The totals when the rebalancing began on any node, and the time that this node has spent
    /// migrating since.
    rebalancing_start: Option<(MigrationTotals, Duration)>,
    /// [`MigrationWork::finished_bytes`] when the rebalancing began.
    finished_bytes_at_start: u64,
    /// The most slots that were pending at once in this rebalancing.
    pending_peak: u64,
    updated_at: Moment,
}

impl Progress {
    /// Takes the pending migrations and the totals since the node started. Returns the totals of
    /// the current rebalancing, and the remaining time at that rate if it can be estimated. Time
    /// without an active migration does not count. The totals are reported until all nodes are
    /// done, so that their sum over the cluster only grows.
    pub fn update(
        &mut self,
        now: Moment,
        left: PendingMigrations,
        moved: MigrationTotals,
    ) -> (MigrationTotals, Option<Duration>) {
        self.update_with_sizes(now, left, moved, MigrationWork::default())
    }

    /// As [`Self::update`], and the estimate also weighs the sizes of the replicas.
    pub(crate) fn update_with_sizes(
        &mut self,
        now: Moment,
        left: PendingMigrations,
        moved: MigrationTotals,
        work: MigrationWork,
    ) -> (MigrationTotals, Option<Duration>) {
        let passed = now.since(std::mem::replace(&mut self.updated_at, now));
        let count = left.moving + left.waiting;
        if count == 0 && !left.elsewhere {
            self.rebalancing_start = None;
            return (MigrationTotals::default(), None);
        }
        let Some((before, spent)) = &mut self.rebalancing_start else {
            self.rebalancing_start = Some((moved, Duration::ZERO));
            (self.finished_bytes_at_start, self.pending_peak) = (work.finished_bytes, count);
            return (MigrationTotals::default(), None);
        };
        if left.moving > 0 {
            *spent += passed;
        }
        let done = MigrationTotals {
            slots: moved.slots - before.slots,
            bytes: moved.bytes - before.bytes,
        };
        self.pending_peak = self.pending_peak.max(count);
        let cost_left = count * SLOT_COST_BYTES + work.bytes;
        // The next leader completes some slots, so `done` may lack them.
        let cost_done = done.slots.max(self.pending_peak - count) * SLOT_COST_BYTES
            + work.finished_bytes.saturating_sub(self.finished_bytes_at_start);
        let rest = || spent.mul_f64(cost_left as f64 / cost_done as f64);
        let is_known = cost_done * 100 >= (cost_done + cost_left) * ESTIMATE_AFTER_PERCENT
            || cost_done > 0 && *spent >= ESTIMATE_AFTER;
        (done, (is_known && count > 0).then(rest))
    }
}

/// Detects that slots await a migration or a replica, and that no node makes progress. One node
/// alone cannot tell, since it may be waiting for its turn.
#[derive(Debug, Default)]
pub(super) struct StallDetector {
    /// When the cluster last made progress; `None` while it has no work.
    progressed_at: Option<Moment>,
    moved: MigrationTotals,
    had_migrations: bool,
    /// The slots that lacked a replica at `progressed_at`.
    short: u64,
    nodes: usize,
}

impl StallDetector {
    pub(super) fn observe<'a>(
        &mut self,
        now: Moment,
        reports: impl ExactSizeIterator<Item = &'a Report>,
        replicas: usize,
        is_paused: bool,
    ) {
        let (mut moved, mut short, mut has_migrations) = (MigrationTotals::default(), 0, false);
        let nodes = reports.len();
        for report in reports {
            moved.slots += u64::from(report.moved);
            moved.bytes = moved.bytes.wrapping_add(report.moved_bytes);
            short += u64::from(report.short);
            has_migrations |= report.left > 0 && !is_paused;
        }
        // With too few nodes, there is nothing to repair.
        if (short == 0 || nodes < replicas) && !has_migrations {
            self.progressed_at = None;
        } else if self.progressed_at.is_none()
            || moved != self.moved
            || short != self.short
            || nodes != self.nodes
            || has_migrations && !self.had_migrations
        {
            *self = Self {
                progressed_at: Some(now),
                moved,
                had_migrations: has_migrations,
                short,
                nodes,
            };
        }
    }

    pub(super) fn is_stalled(&self, now: Moment) -> bool {
        self.progressed_at.is_some_and(|at| now.since(at) >= STALL_TIMEOUT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remaining_time_follows_the_rate_so_far() {
        let mut progress = Progress::default();
        let mut update = |seconds, moving, waiting, slots| {
            let now = Moment(5) + Duration::from_secs(seconds);
            let moved = MigrationTotals { slots, bytes: slots * 100 };
            let left = PendingMigrations { moving, waiting, elsewhere: false };
            let (done, rest) = progress.update(now, left, moved);
            assert_eq!(done.bytes, done.slots * 100);
            (done.slots, rest.map(|rest| rest.as_secs()))
        };
        assert_eq!(update(0, 0, 0, 7), (0, None));
        assert_eq!(update(1, 10, 90, 7), (0, None), "no rate is known yet");
        assert_eq!(update(11, 10, 65, 32), (25, Some(30)));
        assert_eq!(update(600, 0, 75, 32), (25, Some(30)), "paused");
        assert_eq!(update(610, 10, 40, 57), (50, Some(20)));
        assert_eq!(update(620, 0, 0, 107), (0, None));
        assert_eq!(update(630, 0, 10, 107), (0, None), "others");
    }

    #[test]
    fn the_first_few_slots_give_an_estimate_only_after_a_while() {
        let mut progress = Progress::default();
        let mut has_estimate = |seconds, slots| {
            let left = PendingMigrations { moving: 8, waiting: 1000 - slots, elsewhere: false };
            let now = Moment(5) + Duration::from_secs(seconds);
            progress.update(now, left, MigrationTotals { slots, bytes: 0 }).1.is_some()
        };
        assert!(!has_estimate(0, 0) && !has_estimate(2, 1) && has_estimate(10, 2));
    }

    #[test]
    fn large_slots_that_remain_lengthen_the_estimate() {
        let mut progress = Progress::default();
        let mut update = |seconds, moving, finished_bytes: u64| {
            let left = PendingMigrations { moving, waiting: 0, elsewhere: false };
            let work = MigrationWork {
                bytes: (10 << 30) - finished_bytes,
                finished_bytes,
                ..MigrationWork::default()
            };
            let now = Moment(5) + Duration::from_secs(seconds);
            progress
                .update_with_sizes(now, left, MigrationTotals::default(), work)
                .1
                .map(|it| it.as_secs())
        };
        assert_eq!([update(0, 20, 0), update(10, 10, 1 << 30)], [None, Some(89)]);
    }

    #[test]
    fn a_repair_stalls_only_if_it_has_enough_nodes_and_nothing_changes() {
        let mut detector = StallDetector::default();
        let mut is_stalled = |seconds, nodes, short| {
            let (now, mut report) = (Moment(5) + Duration::from_secs(seconds), Report::default());
            report.short = short;
            detector.observe(now, std::iter::repeat_n(&report, nodes), 3, false);
            detector.is_stalled(now)
        };
        assert!(!is_stalled(0, 2, 90) && !is_stalled(60, 2, 90));
        assert!(!is_stalled(61, 3, 10) && !is_stalled(62, 3, 90) && !is_stalled(80, 3, 50));
        assert!(is_stalled(100, 3, 50));
    }

    #[test]
    fn totals_are_reported_until_all_nodes_are_done() {
        let mut progress = Progress::default();
        let mut update = |seconds, moving, elsewhere, slots| {
            let moved = MigrationTotals { slots, bytes: 0 };
            let left = PendingMigrations { moving, waiting: 0, elsewhere };
            let (done, rest) =
                progress.update(Moment(5) + Duration::from_secs(seconds), left, moved);
            (done.slots, rest.map(|rest| rest.as_secs()))
        };
        assert_eq!(update(0, 0, true, 7), (0, None), "another began earlier");
        assert_eq!(update(10, 5, true, 12), (5, Some(10)));
        assert_eq!(update(20, 0, true, 17), (10, None));
        assert_eq!(update(30, 0, false, 17), (0, None));
    }
}
