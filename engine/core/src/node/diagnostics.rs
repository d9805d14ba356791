//! What the node knows about the health of its cluster, for the admin API.

use std::collections::BTreeMap;

use piccolo_admin_api::cache::CacheStatus;
use piccolo_admin_api::changes::{Changes, MemberDetails};
use piccolo_admin_api::clock::WrongClock;
use piccolo_admin_api::differences::Difference;
use piccolo_admin_api::health::{HeldReplicas, MissingReplicas};
use piccolo_admin_api::leaders::Home;
use piccolo_admin_api::service::{ServiceStatus, Unavailable};
use piccolo_admin_api::shortage::Shortage;
use piccolo_admin_api::slow_node::SlowNode;
use piccolo_gossip::{Member, Report};
use piccolo_schema::ids::NodeId;
use piccolo_text::plural::{abridged, names_phrase};

use super::{Handovers, Node, differences, shortage, slowness};

impl Node {
    /// Whether the node runs with `--cache`.
    pub fn is_cache(&self) -> bool {
        self.state.is_cache()
    }

    /// `None` unless the node runs with `--cache`.
    pub fn cache_status(&self) -> Option<CacheStatus> {
        let awaited_after_loss =
            self.retired_members_awaited_after_loss().map(str::to_owned).collect();
        Some(CacheStatus { awaited_after_loss, ..self.state.cache_status()? })
    }

    /// What tells a routine change from a fault that lasts.
    pub fn changes(&self) -> Changes {
        self.service.changes.changes()
    }

    /// What needs an operator, although the cluster serves as well as ever. The worst comes first.
    pub fn warnings(&self) -> Vec<String> {
        let lacks_name = |it: &&Member| {
            it.state.is_live()
                && self.state.report_of(it.id).is_some_and(|it| it.certificate_lacks_name)
        };
        let names: Vec<_> = self.members().filter(lacks_name).map(|it| it.name.clone()).collect();
        let certificates = (!names.is_empty()).then(|| {
            format!(
                "{} a name that its certificate lacks, so cluster and Sentinel clients cannot \
                 connect: issue the certificate with that name, or use --tls-ca-key",
                names_phrase(&abridged(&names), "announces", "each announce")
            )
        });
        let seeds = self.state.gossip.are_seeds_stale(self.state.last_tick).then(|| {
            format!(
                "no address in the --join of {} leads to a member, so a new node with that setting \
                 cannot join: list members there, or a DNS name for them",
                self.name()
            )
        });
        let claim = self.state.gossip.unsigned_claimant(self.state.last_tick).map(|by| {
            format!(
                "{by} is in another cluster, which may list {0} as a member: if so, restart {0} \
                 with --join {by} and an empty directory",
                self.name()
            )
        });
        [claim, self.peer_port_warning(), certificates, seeds].into_iter().flatten().collect()
    }

    /// Sets whether clients cannot verify this node under a name that it announces.
    pub fn set_certificate_lacks_name(&mut self, lacks_name: bool) {
        self.update_own_report(|own| own.certificate_lacks_name = lacks_name);
    }

    /// What the states of the members do not say, by name.
    pub fn member_details(&self) -> BTreeMap<String, MemberDetails> {
        let details = |member: &Member| match self.retirement_of(member) {
            Some(retirement) => MemberDetails {
                retired: true,
                replaced: retirement.is_replaced,
                hidden: retirement.is_hidden,
                ..MemberDetails::default()
            },
            None => MemberDetails {
                team: self.state.target.placement.teams().get(&member.name).copied(),
                ..self.service.changes.details(&self.state, member)
            },
        };
        let all = self.members().map(|member| (&member.name, details(member)));
        let special = all.filter(|(_, it)| *it != MemberDetails::default());
        special.map(|(name, details)| (name.clone(), details)).collect()
    }

    /// The reads and writes that fail through this node, by the leaders' reports.
    pub fn service_status(&self) -> ServiceStatus {
        let mut status = self.service.status(&self.state, &self.links);
        status.are_users_unconfirmed =
            self.service.are_users_overdue() && self.are_users_unconfirmed();
        (status.user_voters, status.users_await) = self.user_voters_and_awaited_members();
        status.users_await.retain(|_| status.are_users_unconfirmed);
        status.is_electing = self.is_electing();
        status.is_read_only = self.is_read_only();
        status.ignoring_teams = super::old_members::live_names(&self.state);
        status
    }

    /// Why clients should use another node, if they should.
    ///
    /// A fault that all nodes share counts only if it affects most slots. So a few unavailable
    /// slots, rebalancing and a full memory or disk are no reason.
    pub fn unavailable_because(&self) -> Option<Unavailable> {
        if self.state.own_report().loading {
            Some(Unavailable::Replaying)
        } else if !self.cluster().is_some() {
            Some(Unavailable::NoCluster)
        } else if self.leaving() {
            Some(Unavailable::Leaving)
        } else if self.links.has_stalled_shard {
            Some(Unavailable::Stalled)
        } else if self.service.are_most_slots_unwritable() {
            Some(Unavailable::Slots)
        } else if self.service.does_peer_serve_more() {
            Some(Unavailable::Links)
        } else {
            self.service.are_users_overdue().then_some(Unavailable::Users)
        }
    }

    /// Whether the clients of another node could read every slot here.
    pub(super) fn serves_all_slots(&self) -> bool {
        self.service.has_long_reached_all_slots() && self.unavailable_because().is_none()
    }

    pub(crate) fn are_moves_stalled(&self) -> bool {
        self.service.are_moves_stalled()
    }

    /// The latest report of this node and of each peer.
    pub fn reports(&self) -> impl Iterator<Item = (NodeId, &Report)> {
        self.state.reports()
    }

    /// Whether another live member last reported slots to migrate.
    pub fn are_others_migrating(&self) -> bool {
        self.state.are_others_migrating()
    }

    /// Whether an operator has paused rebalancing in the whole cluster.
    pub fn is_rebalancing_paused(&self) -> bool {
        self.state.is_rebalancing_paused()
    }

    /// Whether a peer answers its heartbeats, so that its report has all urgent changes.
    pub fn has_recent_reply(&self, node: NodeId) -> bool {
        self.state.has_recent_reply(node)
    }

    /// Whether a member has stopped without a disk and its grace period is over, so that nothing
    /// waits for it.
    pub fn has_grace_expired_without_data(&self, member: &Member) -> bool {
        self.state.has_grace_expired_without_data(member)
    }

    /// The known workers, by member name.
    pub fn member_workers(&self) -> BTreeMap<String, String> {
        let known = self.workers.by_member.iter();
        known.map(|(name, worker)| (name.clone(), worker.as_str().to_owned())).collect()
    }

    /// Whether the placement ignores workers for lack of memory.
    pub fn are_workers_vetoed(&self) -> bool {
        self.workers.is_vetoed
    }

    /// Whether a member was restarted, and joins once it has replayed its WAL.
    pub fn is_replaying(&self, member: &Member) -> bool {
        self.wal_replay_announcements.is_replaying(&self.state, member)
    }

    /// The replicas on each live member that reports any, by name.
    pub fn held_replicas(&self) -> BTreeMap<String, HeldReplicas> {
        let held = |member: &Member| {
            let report = self.state.live_report(member.id).filter(|it| it.held_slots > 0)?;
            let held = HeldReplicas { slots: report.held_slots.into(), keys: report.held_keys };
            Some((member.name.clone(), held))
        };
        self.state.members().filter_map(held).collect()
    }

    /// The replicas that the live members still have to copy.
    pub fn missing_replicas(&self) -> MissingReplicas {
        let mut missing = MissingReplicas::default();
        for report in self.state.members().filter_map(|it| self.state.live_report(it.id)) {
            missing.replicas += u64::from(report.missing_replicas);
            missing.bytes += u64::from(report.missing_kibibytes) * 1024;
        }
        missing
    }

    /// The version of each live member, by name.
    pub fn member_versions(&self) -> BTreeMap<String, String> {
        differences::member_versions(&self.state)
    }

    /// The settings that should be equal on the live members but are not, and likewise the version.
    pub fn differences(&self) -> Vec<Difference> {
        differences::differences(&self.state)
    }

    /// Why `local-reads` has no effect although it is on at this node, and what to change.
    pub fn local_reads_obstacle(&self) -> Option<String> {
        super::local_reads::obstacle(&self.state)
    }

    /// What the cluster lacks, by the reports of the live members.
    pub fn shortage(&self) -> Shortage {
        shortage::shortage(&self.state)
    }

    /// The members, including this node, whose system clocks differ from cluster time.
    pub fn wrong_clocks(&self) -> Vec<WrongClock> {
        self.clock.wrong_clocks(&self.state)
    }

    /// The live members, including this node, that let others lead because they are or were slow.
    pub fn slow_nodes(&self) -> Vec<SlowNode> {
        slowness::slow_nodes(&self.state)
    }

    /// The slots whose leader is chosen by health or load, with the reasons.
    pub fn handovers(&self) -> &Handovers {
        &self.leaders.handovers
    }

    /// The node on which leaders have gathered, if they have.
    pub fn home_node(&self) -> Option<Home> {
        self.home.describe(&self.state)
    }

    /// Whether a peer has answered no heartbeat for a whole grant, or TCP to or from it is down.
    /// That does not count while a third node relays requests to it.
    pub fn is_unreachable(&self, node: NodeId) -> bool {
        self.links.is_unreachable(&self.state, node)
    }
}
