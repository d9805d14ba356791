//! Tells the shards which members are durable voters, whose disks have a fault, and whether slots
//! lack replicas.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_gossip::{Member, State};
use piccolo_schema::features::{DURABLE_VOTERS, STORES_VOTES};
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;
use piccolo_wal::message::DiskFault;

use super::Node;
use crate::shard::SharedCounters;
use crate::stats::peers::MemberDisk;

/// How long writes wait for the slow disk of a follower before they are refused.
const SLOW_DISK_TIMEOUT: Duration = Duration::from_secs(5);

/// Since when each of these members has reported a slow disk.
#[derive(Debug, Default)]
pub(super) struct SlowDisks(BTreeMap<NodeId, Moment>);

impl Node {
    /// The driver calls this once the next instance in the data directory would resume this node's
    /// replicas. Further calls do nothing.
    pub fn on_votes_stored(&mut self, now: Moment) {
        if self.gossip.me().features & STORES_VOTES == 0 && !self.leave.is_finished {
            self.gossip.add_features(now, STORES_VOTES);
        }
    }

    pub(super) fn publish_member_disks(&mut self, now: Moment, shared: &[SharedCounters]) {
        let slow_before = std::mem::take(&mut self.slow_disks.0);
        let mut disks = Vec::new();
        for member in self.gossip.members() {
            let report = self.reports.peer_report(member.id).filter(|_| member.state.is_live());
            let mut fault =
                report.and_then(|it| DiskFault::from_metric_value(it.disk_trouble.into()));
            if fault == Some(DiskFault::Stalled) {
                let since = slow_before.get(&member.id).copied().unwrap_or(now);
                self.slow_disks.0.insert(member.id, since);
                fault = fault.filter(|_| now.since(since) >= SLOW_DISK_TIMEOUT);
            }
            let is_expected = member.may_hold_data()
                || member.has_stopped() && !self.has_grace_expired_without_data(member);
            let is_old = member.features & DURABLE_VOTERS == 0;
            disks.push(MemberDisk {
                node: member.id,
                keeps_votes: keeps_votes(member),
                is_expected,
                is_old,
                fault,
            });
        }
        disks.sort_unstable_by_key(|disk| disk.node);
        let short = self.reports().map(|(_, report)| u64::from(report.short)).sum();
        for shard in shared {
            shard.cluster_slots_short.set(short);
            // If the shard is reading, the next call publishes.
            shard.member_disks.try_publish(disks.iter().copied());
        }
    }
}

fn keeps_votes(member: &Member) -> bool {
    member.features & STORES_VOTES != 0
        && member.may_hold_data()
        && (member.said != State::Leaving || member.returns)
}
