//! Measures a node's clients for the [pace](crate::pace) of rebalancing, and combines the paces in
//! the members' reports.

use std::time::Duration;

use piccolo_schema::time::Moment;

use super::NodeState;
use crate::interface::ShardReports;
use crate::pace::{Pace, PaceController, Sample};
use crate::stats::work::WorkTotals;

/// The least duration of a sample: several ticks of a shard.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

/// Finds the pace that this node's clients tolerate.
#[derive(Debug, Default)]
pub(super) struct PaceMeter {
    controller: PaceController,
    sampled_at: Moment,
    /// Each shard's totals at the last sample, with their time.
    totals: Vec<(Moment, WorkTotals)>,
}

impl PaceMeter {
    /// Returns the pace for this node's report, if a sample is due.
    pub(super) fn sample_if_due(
        &mut self,
        state: &NodeState,
        now: Moment,
        shards: &ShardReports,
    ) -> Option<Pace> {
        let duration = now.since(self.sampled_at);
        if duration < SAMPLE_INTERVAL {
            return None;
        }
        self.sampled_at = now;
        let totals = shards.iter().filter_map(|it| Some((it.ticked_at?, it.work))).collect();
        let earlier = std::mem::replace(&mut self.totals, totals);
        let is_rebalancing = state.live_reports().any(|it| it.left > 0);
        let mut sample = Sample { duration, is_rebalancing, ..Sample::default() };
        for ((start, before), (end, after)) in earlier.iter().zip(&self.totals) {
            let added = |total: fn(&WorkTotals) -> u64| total(after).saturating_sub(total(before));
            let busy = 100 * added(|it| it.busy_micros);
            let busy = busy.checked_div(end.since(*start).as_micros() as u64);
            sample.busy_percent = sample.busy_percent.max(busy.unwrap_or(0));
            sample.has_clients |= added(|it| it.commands + it.published_messages) > 0;
            sample.timed_commands += added(|it| it.timed_commands);
            sample.latency_micros += added(|it| it.latency_micros);
        }
        Some(self.controller.update(&sample))
    }
}

/// The pace of this node's migrations: the slowest that a member reports. Any node may forward
/// commands to the sender, the receiver or a follower of a slot.
pub(super) fn common_pace(state: &NodeState) -> Pace {
    let (mut slowest, mut has_stopping_member) = (Pace::Idle, false);
    for member in state.members().filter(|it| it.state.is_live()) {
        let report = state.report_of(member.id);
        let pace = report.map_or(Pace::Full, |it| Pace::from_number(it.rebalancing_pace));
        // A passive peer shares no slot with this node, and its report may be old.
        let is_passive = state.heartbeats.is_passive(member.id);
        slowest = slowest.min(if is_passive { pace.max(Pace::Full) } else { pace });
        has_stopping_member |= state.is_stopping(member);
    }
    // A stopping node waits for the steps of other leaders too, but only until `--drain` ends.
    if has_stopping_member { slowest.max(Pace::Full) } else { slowest }
}
