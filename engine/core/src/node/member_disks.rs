//! Decides which members are durable voters, and whose disks have a fault.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_gossip::{Member, State};
use piccolo_schema::features::STORES_VOTES;
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;
use piccolo_wal::message::DiskFault;

use super::NodeState;
use crate::interface::disks::{MemberDisk, MemberDisks};

/// How long writes wait for the slow disk of a follower before they are refused.
const SLOW_DISK_TIMEOUT: Duration = Duration::from_secs(5);

/// A disk that takes longer counts as stalled.
const FSYNC_TIME_MAX: Duration = Duration::from_secs(2);

/// Since when each of these members has reported a slow disk.
#[derive(Debug, Default)]
pub(super) struct SlowDisks(BTreeMap<NodeId, Moment>);

impl SlowDisks {
    pub(super) fn member_disks(&mut self, state: &NodeState, now: Moment) -> MemberDisks {
        let slow_before = std::mem::take(&mut self.0);
        let mut disks = Vec::new();
        for member in state.gossip.members() {
            let report = state.reports.peer_report(member.id).filter(|_| member.state.is_live());
            let mut fault =
                report.and_then(|it| DiskFault::from_metric_value(it.disk_trouble.into()));
            if fault == Some(DiskFault::Stalled) {
                let since = slow_before.get(&member.id).copied().unwrap_or(now);
                self.0.insert(member.id, since);
                fault = fault.filter(|_| now.since(since) >= SLOW_DISK_TIMEOUT);
            }
            let may_return = member.may_hold_data()
                || member.has_stopped() && !state.has_grace_expired_without_data(member);
            let is_expected = may_return && !state.retirements.is_retired(member);
            disks.push(MemberDisk {
                node: member.id,
                keeps_votes: keeps_votes(member),
                is_expected,
                fault,
                has_trouble: report.is_some_and(|it| it.disk_trouble > 0),
                lacks_vote_space: report.is_some_and(|it| it.lacks_vote_space),
                fsync_time: rounded_fsync_time(
                    state.report_of(member.id).map_or(0, |it| it.fsync_millis),
                ),
            });
        }
        MemberDisks::new(disks)
    }
}

/// Rounded, so that the shards seldom need an update.
fn rounded_fsync_time(millis: u16) -> Duration {
    Duration::from_millis(u64::from(millis) / 100 * 100).min(FSYNC_TIME_MAX)
}

fn keeps_votes(member: &Member) -> bool {
    member.features & STORES_VOTES != 0
        && member.may_hold_data()
        && (member.said != State::Leaving || member.returns)
}
