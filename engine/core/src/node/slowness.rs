//! Observes whether this node is much slower than the others, and reports why.
//!
//! Each node scores its own symptoms, and reports the score. Only an outlier counts as slow: if
//! several nodes are overloaded, moving leaders would only add to their load. Disks are compared
//! separately, since a follower writes as much as a leader.

mod fsync_latency;

use std::time::Duration;

use piccolo_admin_api::slow_node::{SlowCause, SlowNode};
use piccolo_gossip::Report;
use piccolo_schema::time::Moment;

use super::{NodeAction, NodeState, Outputs};
use crate::lease_grants::RetryHistory;
use fsync_latency::FsyncLatency;
pub(super) use fsync_latency::FsyncTotals;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A timer that fires this late counts as a pause of the process.
const PAUSE_MIN: Duration = Duration::from_millis(100);

/// The score from which a node is slow.
const SLOW_SCORE_MIN: u32 = 8;

/// As `SLOW_SCORE_MIN`, for stalls. It is higher because a failover aborts a long command.
const STALLED_SCORE_MIN: u32 = 16;

/// An outlier's score is at least this many times that of every other node.
const OUTLIER_FACTOR: u32 = 6;

/// The retries on all its links that make a node an outlier. With fewer, loss in the whole network
/// has too often spared the others' links by chance.
const OUTLIER_RETRIES_MIN: u32 = 14;

/// How long a node must be the outlier, for each peer. The others' reports may be about to show
/// that they are slow too, and take longer to arrive in a large cluster.
const CONFIRMATION_TIME_PER_PEER: Duration = Duration::from_millis(500);
const CONFIRMATION_TIME_MAX: Duration = Duration::from_secs(10);

/// How long a node must be healthy before it leads again. It doubles with each relapse, because a
/// node may be slow only while it leads.
const RECOVERY_TIME_MIN: Duration = Duration::from_mins(1);
const RECOVERY_TIME_MAX: Duration = Duration::from_mins(32);

/// How long the running shards get to transfer their slots before a stalled one's must fail over.
const TRANSFER_TIME: Duration = Duration::from_secs(3);

/// This node's symptoms, and the decision that follows from them.
#[derive(Debug, Default)]
pub(super) struct Slowness {
    checked_at: Moment,
    /// A bit for each of the latest checks, set if the process was paused before it.
    pauses: u16,
    /// Likewise, set if a shard was stalled.
    stalls: u32,
    /// The score that the peers compare theirs with.
    score: u32,
    /// The retried heartbeats in the histories of all links.
    retried_count: u32,
    /// A peer may soon be an outlier. Regular heartbeats are too few to show in time whether this
    /// node loses packets too.
    pub(super) measures_loss: bool,
    pub(super) fsync_totals: FsyncTotals,
    fsync_latency: FsyncLatency,
    outlier_since: Option<Moment>,
    /// Why and since when other nodes should lead.
    yielding: Option<(SlowCause, Moment)>,
    /// When this node last had a symptom while it yielded.
    last_slow_at: Moment,
    recovery_time: Duration,
    /// A stalled shard cannot transfer its slots, so the node lets its leases expire.
    pub(super) gives_up_leases: bool,
}

/// The state of the live peers.
#[derive(Clone, Copy, Debug, Default)]
struct Others {
    count: u32,
    score_max: u32,
    /// Likewise, of those that do not count as slow yet.
    undecided_score_max: u32,
    /// The lower median of the working disks; 0 if none has had a recent fsync.
    fsync_millis: u16,
    /// They cannot take over, or one of them ails and some member cannot rank faults.
    need_this_node: bool,
}

impl Slowness {
    pub(super) fn cause(&self) -> Option<SlowCause> {
        self.yielding.map(|(cause, _)| cause)
    }

    /// Records by how much the node's timer was late.
    pub(super) fn record_timer_delay(&mut self, late: Duration) {
        self.pauses |= u16::from(late >= PAUSE_MIN);
    }

    pub(super) fn fill_report(&self, report: &mut Report) {
        report.slow_score = self.score as u8;
        report.fsync_millis = self.fsync_latency.reported_millis();
        report.slow_cause = self.cause_number();
    }

    pub(super) fn cause_number(&self) -> u8 {
        self.cause().map_or(0, |cause| cause as u8)
    }

    /// Updates the score. Returns the worst symptom that makes this node slow, with its score.
    fn measure(&mut self, links: &[RetryHistory], is_stalled: bool) -> Option<(SlowCause, u32)> {
        self.stalls = self.stalls << 1 | u32::from(is_stalled);
        let (pauses, stalls) = (self.pauses.count_ones(), self.stalls.count_ones());
        self.pauses <<= 1;
        // A median ignores the link to a slow peer. A mean detects this node's own fault sooner.
        self.score = lower_median(links, RetryHistory::highest_percent).max(pauses).max(stalls);
        self.retried_count = links.iter().map(|it| it.retried_count()).sum();
        let network = match lower_median(links, RetryHistory::recent_percent) {
            0 => 0,
            _ => links.iter().map(|it| it.recent_percent()).sum::<u32>() / links.len() as u32,
        };
        let symptoms = [
            (network >= SLOW_SCORE_MIN).then_some((SlowCause::Network, network)),
            (pauses >= SLOW_SCORE_MIN).then_some((SlowCause::Pauses, pauses)),
            (stalls >= STALLED_SCORE_MIN).then_some((SlowCause::Stalls, stalls)),
        ];
        symptoms.into_iter().flatten().max_by_key(|(_, score)| *score)
    }

    /// Starts, continues or stops yielding.
    fn decide(&mut self, now: Moment, symptom: Option<(SlowCause, u32)>, others: Others) {
        let has_outlying_score = others.count >= 2
            && symptom.is_some_and(|(cause, score)| {
                score >= OUTLIER_FACTOR * others.score_max
                    && (cause != SlowCause::Network || self.retried_count >= OUTLIER_RETRIES_MIN)
            });
        let has_slow_disk = self.fsync_latency.is_slow_beside(others.fsync_millis);
        let symptom = if has_slow_disk && !has_outlying_score {
            Some(SlowCause::Disk)
        } else {
            symptom.map(|(cause, _)| cause)
        };
        let is_outlier = !others.need_this_node && (has_outlying_score || has_slow_disk);
        self.outlier_since = is_outlier.then(|| self.outlier_since.unwrap_or(now));
        let needed = (CONFIRMATION_TIME_PER_PEER * others.count).min(CONFIRMATION_TIME_MAX);
        let is_confirmed = self.outlier_since.is_some_and(|since| now.since(since) >= needed);
        let healthy_for = now.since(self.last_slow_at);
        self.yielding = match (self.yielding, symptom) {
            _ if others.need_this_node => None,
            (None, Some(cause)) if is_confirmed => {
                let is_relapse = healthy_for < 2 * RECOVERY_TIME_MAX;
                let doubled = if is_relapse { 2 * self.recovery_time } else { Duration::ZERO };
                self.recovery_time = doubled.clamp(RECOVERY_TIME_MIN, RECOVERY_TIME_MAX);
                Some((cause, now))
            }
            (Some((_, since)), Some(cause)) => Some((cause, since)),
            (Some((_, since)), None) if healthy_for < self.recovery_time => {
                Some((SlowCause::Recovering, since))
            }
            _ => None,
        };
        if self.yielding.is_some() && symptom.is_some() {
            self.last_slow_at = now;
        }
    }

    /// Checks once a second whether this node is the slow one, and logs a change.
    pub(super) fn observe(
        &mut self,
        state: &NodeState,
        log: &mut Outputs,
        now: Moment,
        is_stalled: bool,
    ) {
        if now.since(self.checked_at) < CHECK_INTERVAL {
            return;
        }
        self.checked_at = now;
        let links = state.heartbeats.retry_histories(now);
        // A node that starts is busy. But a slow disk may be why it does not become ready.
        let symptom = if state.was_ready { self.measure(&links, is_stalled) } else { None };
        self.fsync_latency.sample(now, self.fsync_totals);
        let (before, others) = (self.cause(), state_of_others(state));
        self.decide(now, symptom, others);
        // A large cluster has enough links to compare.
        self.measures_loss = others.count >= 2
            && !others.need_this_node
            && !state.is_in_large_cluster()
            && 2 * others.undecided_score_max >= SLOW_SCORE_MIN.max(OUTLIER_FACTOR * self.score);
        self.gives_up_leases = is_stalled
            && self.yielding.is_some_and(|(_, since)| now.since(since) >= TRANSFER_TIME)
            && can_fail_over(state);
        log.extend(match (before, self.cause()) {
            (None, Some(cause)) => {
                let name = state.gossip.me().name.clone();
                Some(NodeAction::Warn(SlowNode::new(name, cause).to_string()))
            }
            (Some(_), None) => {
                Some(NodeAction::Say("this node no longer counts as slow: it leads again".into()))
            }
            _ => None,
        });
    }
}

pub(super) fn slow_nodes(state: &NodeState) -> Vec<SlowNode> {
    let slow = state.reports().filter_map(|(id, report)| {
        let cause = SlowCause::of(report.slow_cause)?;
        let member = state.gossip.member(id).filter(|it| it.state.is_live())?;
        Some(SlowNode::new(member.name.clone(), cause))
    });
    slow.collect()
}

fn state_of_others(state: &NodeState) -> Others {
    let need_this_node = state.target.placement.replicas() < 2;
    let mut others = Others { need_this_node, ..Others::default() };
    let mut fsync_millis = Vec::new();
    let live = state.members().filter(|it| it.state.is_live());
    for report in live.filter_map(|it| state.reports.peer_report(it.id)) {
        others.count += 1;
        others.score_max = others.score_max.max(report.slow_score.into());
        if report.slow_cause == 0 {
            others.undecided_score_max = others.undecided_score_max.max(report.slow_score.into());
        }
        if report.fsync_millis > 0 && report.disk_trouble == 0 {
            fsync_millis.push(report.fsync_millis);
        }
    }
    others.fsync_millis = lower_median(&fsync_millis, u32::from) as u16;
    others
}

/// Whether this node leads slots, and the others can elect leaders for them without it.
fn can_fail_over(state: &NodeState) -> bool {
    state.target.placement.replicas() >= 3
        && state.members.peers.len() >= 2
        && state.own_report().led > 0
        && state.members.peers.iter().all(|peer| {
            state.has_recent_reply(peer.id)
                && state.report_of(peer.id).is_some_and(|it| !it.stalled)
        })
}

/// The highest value that more than half of the items have or exceed; 0 without items.
fn lower_median<T: Copy>(items: &[T], value_of: fn(T) -> u32) -> u32 {
    let mut values: Vec<u32> = items.iter().copied().map(value_of).collect();
    values.sort_unstable();
    values.get(values.len().saturating_sub(1) / 2).copied().unwrap_or(0)
}
