//! Name takeover: tells gossip which durable voters or cache nodes the cluster can do without, and
//! the operator which nodes are refused their names.

use std::time::Duration;

use piccolo_admin_api::refusal::RefusedNode;
use piccolo_gossip::{NameFault, NameRefusal};
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::time::Moment;

use super::{Node, NodeAction, Observed, TICK_INTERVAL, advice};
use crate::lease_grants::Timing;

/// Time after which no report counts on a member that has gone silent: its leases have expired
/// (0.9 s), the shards have counted their slots (0.35 s), and heartbeats have followed (0.5 s).
/// With long leases it is twice as long.
const REPORT_DELAY_MAX: Duration = Duration::from_secs(2);

/// A takeover that takes longer than this is logged.
const TAKEOVER_WARNING_AFTER: Duration = Duration::from_secs(5);

impl Node {
    /// The nodes that are refused their names, which may include this one.
    pub fn refused_nodes(&self) -> Vec<RefusedNode> {
        self.describe_refusals(|_| true)
    }

    /// Why the members refuse this node its name, unless it has been ready in spite of that.
    pub(super) fn own_refusal_reason(&self) -> Option<String> {
        let refusal =
            self.state.gossip.own_refusal(self.state.last_tick).filter(|_| !self.state.was_ready);
        refusal.map(|refusal| advice::name_refusal_warning(self.state.gossip.me().peer, refusal))
    }

    /// Allows the takeovers that nodes wait for, if the cluster serves without the names' holders.
    /// The permission expires, in case this process is paused.
    pub(super) fn allow_takeovers(&mut self, now: Moment) {
        let is_long = self.lease_peers.longest_timing(now) == Timing::Long;
        let delay = if is_long { 2 * REPORT_DELAY_MAX } else { REPORT_DELAY_MAX };
        let is_holder_silent = |refusal: &&NameRefusal| {
            let answered_at = self.state.heartbeats.last_answered_send_time(refusal.holder.id);
            now.since(refusal.since.max(answered_at.unwrap_or_default())) >= delay
        };
        let waiting = self.state.gossip.refused_nodes(now).filter(is_holder_silent);
        let holders = waiting.map(|refusal| refusal.holder.id);
        let is_replaceable = |holder: &NodeId| match &self.state.cache {
            Some(cache) => cache.has_excluded(*holder, now),
            None => self.are_all_slots_served_without(*holder),
        };
        let holders = holders.filter(is_replaceable).collect();
        self.state.gossip.allow_takeovers(holders, self.state.last_tick + 3 * TICK_INTERVAL);
    }

    /// Logs rolled-back directories at once, and takeovers that do not happen by themselves.
    pub(super) fn warn_of_name_refusals(&mut self, now: Moment) {
        let warnings = self.describe_refusals(|refusal| {
            refusal.fault == NameFault::RolledBack
                || now.since(refusal.since) >= TAKEOVER_WARNING_AFTER
        });
        if self.warning_state.should_warn_of_name_refusals(now, warnings.len()) {
            self.outputs.extend(warnings.into_iter().map(|node| NodeAction::Warn(node.text)));
        }
    }

    fn describe_refusals(&self, is_wanted: impl Fn(&NameRefusal) -> bool) -> Vec<RefusedNode> {
        let own =
            self.state.gossip.own_refusal(self.state.last_tick).map(|refusal| (None, refusal));
        let others =
            self.state.gossip.refused_nodes(self.state.last_tick).map(|it| (Some(it.address), it));
        let wanted = own.into_iter().chain(others).filter(|(_, refusal)| is_wanted(refusal));
        let described = wanted.map(|(peer, refusal)| {
            let text =
                advice::name_refusal_warning(peer.unwrap_or(self.state.gossip.me().peer), refusal);
            RefusedNode::new(refusal.holder.name.clone(), peer.map(|it| it.to_string()), text)
        });
        described.collect()
    }

    /// Whether this node sees a quorum, and the other nodes that answer it lead every slot with a
    /// majority of its voters. A slot in transfer can count twice, so none may be known to wait.
    fn are_all_slots_served_without(&self, holder: NodeId) -> bool {
        let has_replied = |id| self.state.heartbeats.has_recent_reply(id, self.state.last_tick);
        let is_current = |id| id != holder && (id == self.me() || has_replied(id));
        let reports = || self.reports().filter(|(id, _)| is_current(*id)).map(|(_, report)| report);
        let Observed { unrouted, leaderless, .. } = self.state.shard_totals;
        self.state.majority_tracker.sees_majority_now()
            && unrouted + leaderless == 0
            && reports().all(|report| report.stranded == 0 && !report.stalled)
            && reports().map(|report| u32::from(report.led)).sum::<u32>() >= Slot::COUNT.into()
    }
}
