//! What a node knows about itself and its cluster: the input of all its decisions.

use std::sync::Arc;

use piccolo_gossip::{Gossip, Member, Report, State};
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::time::Moment;

use super::cache::NodeCache;
use super::{Instances, Majority, NodeConfig, Observed, Reports, Retirements};
use crate::lease_grants::{Heartbeats, is_large_cluster};
use crate::shard::{Members, NodeView, TargetPlacement};

/// The parts of a node read this, and not each other.
#[derive(Debug)]
pub(super) struct NodeState {
    pub(super) config: NodeConfig,
    pub(super) gossip: Gossip,
    /// The current and the superseded node ids of each member.
    pub(super) member_instances: Instances,
    pub(super) heartbeats: Heartbeats,
    /// Decides whether this node sees a majority of the members.
    pub(super) majority_tracker: Majority,
    pub(super) retirements: Retirements,
    /// When this node entered its cluster.
    pub(super) entered_cluster_at: Option<Moment>,
    /// This node has been ready at least once since it started.
    pub(super) was_ready: bool,
    /// No other node can join this instance.
    pub(super) is_standalone: bool,
    /// The view of the membership that was last sent to the shards.
    pub(super) members: Arc<Members>,
    /// The peers in `members` that the roster on disk may not list yet.
    pub(super) unstored_peers: Vec<NodeId>,
    /// The retired members that `members` omits, and whose processes may still run.
    pub(super) retired_nodes: Vec<NodeView>,
    pub(super) target: Arc<TargetPlacement>,
    pub(super) last_tick: Moment,
    /// The slot and replica counts that the shards last published, summed.
    pub(super) shard_totals: Observed,
    /// The latest health report of this node and of each peer.
    pub(super) reports: Reports,
    /// The node was asked to leave or to stop.
    pub(super) is_leaving: bool,
    /// The node has sent its leave message, and the process is about to exit.
    pub(super) has_left: bool,
    /// `None` without `--cache`.
    pub(super) cache: Option<NodeCache>,
}

impl NodeState {
    pub(super) fn me(&self) -> NodeId {
        self.gossip.me().id
    }

    pub(super) fn members(&self) -> impl Iterator<Item = &Member> {
        self.gossip.members()
    }

    pub(super) fn reports(&self) -> impl Iterator<Item = (NodeId, &Report)> {
        std::iter::once((self.me(), &self.reports.own_report)).chain(self.reports.peer_reports())
    }

    /// The reports of this node and of the peers that answer it.
    pub(super) fn current_reports(&self) -> impl Iterator<Item = (NodeId, &Report)> {
        self.reports().filter(|(id, _)| *id == self.me() || self.has_recent_reply(*id))
    }

    /// The nodes that lead slots, if this node and the peers that answer it lead every slot.
    pub(super) fn all_leaders(&self) -> Option<Vec<NodeId>> {
        let leaders = || self.current_reports().filter(|(_, report)| report.led > 0);
        let led: u32 = leaders().map(|(_, report)| u32::from(report.led)).sum();
        (led == u32::from(Slot::COUNT)).then(|| leaders().map(|(id, _)| id).collect())
    }

    pub(super) fn report_of(&self, node: NodeId) -> Option<&Report> {
        if node == self.me() { Some(self.own_report()) } else { self.reports.peer_report(node) }
    }

    pub(super) fn own_report(&self) -> &Report {
        &self.reports.own_report
    }

    pub(super) fn are_others_migrating(&self) -> bool {
        let mut live = self.members().filter(|member| member.state.is_live());
        live.any(|member| self.reports.peer_report(member.id).is_some_and(|report| report.left > 0))
    }

    pub(super) fn is_rebalancing_paused(&self) -> bool {
        !self.reports.own_report.pauses.is_multiple_of(2)
    }

    pub(super) fn live_report(&self, node: NodeId) -> Option<&Report> {
        self.gossip.member(node).filter(|it| it.state.is_live()).and(self.report_of(node))
    }

    pub(super) fn live_reports(&self) -> impl Iterator<Item = &Report> {
        self.members().filter_map(|it| self.live_report(it.id))
    }

    pub(super) fn has_recent_reply(&self, node: NodeId) -> bool {
        self.heartbeats.has_recent_reply(node, self.last_tick)
            || self.heartbeats.is_exempt_from_replying(node, self.last_tick)
    }

    pub(super) fn is_in_large_cluster(&self) -> bool {
        is_large_cluster(self.members.peers.len())
    }

    pub(super) fn has_grace_expired_without_data(&self, member: &Member) -> bool {
        member.has_stopped() && !member.may_hold_data() && self.is_past_grace(member)
    }

    /// Whether the member has been in its current state, whichever that is, for the grace period.
    pub(super) fn is_past_grace(&self, member: &Member) -> bool {
        self.last_tick.since(member.since) >= self.config.down_grace
    }

    /// The members that can hold slots. A dead member counts until it is removed or retired,
    /// since this node may be the one that is cut off.
    pub(super) fn slot_holders(&self, now: Moment) -> impl Iterator<Item = &Member> {
        let stays = move |member: &&Member| match member.state {
            State::Left => member.may_hold_data() || self.is_restarting(member, now),
            State::Dead => true,
            _ => member.said != State::Leaving || member.returns,
        };
        self.members()
            .filter(|it| it.weight > 0 && self.retirements.is_full_member(it))
            .filter(stays)
    }

    /// Whether a live member has only a short time to hand over its slots.
    pub(super) fn is_stopping(&self, member: &Member) -> bool {
        // Gossip does not announce a stop during a leave.
        member.state.is_live()
            && member.said == State::Leaving
            && (member.returns || self.report_of(member.id).is_some_and(|it| it.is_stopping))
    }

    /// Whether a member is stopping, or has stopped, for a restart within the grace period. A
    /// removed member is not: it never announced `Left` itself.
    pub(super) fn is_restarting(&self, member: &Member, now: Moment) -> bool {
        let removed = member.state == State::Left && member.said != State::Left;
        let soon = member.state.is_live()
            || (self.member_instances.was_live(member.id)
                && now.since(member.since) < self.config.down_grace);
        member.returns && !removed && soon
    }
}
