//! Connects a [cache's list of active nodes](crate::cache) to the membership.

use std::sync::Arc;
use std::time::Duration;

use piccolo_admin_api::cache::CacheStatus;
use piccolo_gossip::{Member, State};
use piccolo_schema::features::{CACHE, KEPT_DIRECTORY, has};
use piccolo_schema::ids::NodeId;
use piccolo_schema::shard_message::cache::ActiveList;
use piccolo_schema::time::Moment;
use piccolo_text::plural::{abridged, join_names};

use super::{NodeAction, NodeState, Outputs, Persistence};
use crate::cache::{Membership, SharedCache};
use crate::quorum::{Tie, is_quorum};
use crate::shard::NodeView;
use crate::users::SharedUsers;

/// How long a node without slots waits to be taken off the list before it exits anyway.
const RESIGNATION_TIME_MAX: Duration = Duration::from_secs(2);

const EXCLUDED_WARNING: &str = "this node discards its keys, because the cache may have replaced \
    it: it was paused or cut off for over a second, or most nodes were lost at once";

/// The node's part of a cache.
#[derive(Debug)]
pub(super) struct NodeCache {
    pub(super) shared: Arc<SharedCache>,
    /// The list from which the ring is computed.
    list: Arc<ActiveList>,
    /// Since when the node has been ready to exit.
    drained_at: Option<Moment>,
}

impl NodeCache {
    /// Whether `node` is not active. Without a lease, this node's list may be outdated.
    pub(super) fn has_excluded(&self, node: NodeId, now: Moment) -> bool {
        self.shared.lease_end() > now && self.shared.with_replica(|it| !it.list.contains(node))
    }

    /// The same, while this node hears more than half of the active nodes.
    pub(super) fn has_excluded_with_majority(&self, node: NodeId, now: Moment) -> bool {
        self.has_excluded(node, now)
            && self.shared.with_replica(|it| it.membership.hears_majority(&it.list))
    }
}

impl NodeState {
    /// Whether this is a cache that would wait for retired members after losing most of its nodes.
    pub(super) fn awaits_retired_members_after_loss(&self) -> bool {
        self.is_cache() && self.config.keeps == Persistence::Nothing
    }

    /// Whether the cluster is a cache in which `node` may hold no slots.
    pub(super) fn is_inactive(&self, node: NodeId) -> bool {
        self.cache.as_ref().is_some_and(|cache| !cache.list.contains(node))
    }

    pub(super) fn has_new_active_list(&self) -> bool {
        self.cache.as_ref().is_some_and(|cache| cache.shared.list_number() != cache.list.number)
    }

    /// Whether a leaving node may exit. The node of a cache first resigns from the list, or several
    /// that leave together would take the quorum with them.
    pub(super) fn has_resigned(&mut self, is_drained: bool, now: Moment) -> bool {
        let is_inactive = self.is_inactive(self.me());
        let Some(cache) = &mut self.cache else { return is_drained };
        cache.drained_at = is_drained.then(|| cache.drained_at.unwrap_or(now));
        cache.drained_at.is_some_and(|at| is_inactive || now.since(at) >= RESIGNATION_TIME_MAX)
    }

    pub(super) fn is_cache(&self) -> bool {
        self.gossip.me().features & CACHE != 0
    }

    pub(super) fn cache_status(&self) -> Option<CacheStatus> {
        let NodeCache { shared, list, .. } = self.cache.as_ref()?;
        let awaited = shared.with_replica(|replica| replica.membership.awaited(list));
        let awaited = self.gossip.members().filter(|member| awaited.contains(&member.id));
        Some(CacheStatus {
            active_nodes: list.nodes.len(),
            is_active: list.contains(self.me()),
            has_lease: shared.lease_end() > self.last_tick,
            awaited: awaited.map(|member| member.name.clone()).collect(),
            awaited_after_loss: Vec::new(),
        })
    }

    /// Why the node of a cache may serve no slots, if it may not.
    pub(super) fn missing_cache_lease_reason(&self) -> Option<String> {
        let status = self.cache_status().filter(|it| !it.has_lease)?;
        Some(match join_names(&abridged(&status.awaited)) {
            _ if status.awaited.is_empty() => "this node has no lease from the cache yet".into(),
            names => format!("the cache has no majority without {names}: see `piccolo status`"),
        })
    }

    pub(super) fn connect_cache(&mut self, users: &SharedUsers) {
        let new = || SharedCache::new(self.me(), self.gossip.me().shards).into();
        self.cache = self.is_cache().then(|| NodeCache {
            shared: users.cache.get_or_init(new).clone(),
            list: Arc::default(),
            drained_at: None,
        });
    }

    /// Whether the members would know if a retired one had returned. A quorum has stored each
    /// return, so that holds unless a quorum has since restarted without its directories.
    fn remembers_returns(&self, list: &ActiveList) -> bool {
        let may_forget = |it: &Member| !list.contains(it.id) && !has(it.features, KEPT_DIRECTORY);
        let counted = self.members().filter(|it| self.counts_toward_majority(it));
        !is_quorum(counted.map(may_forget), Tie::WonByLowestName)
    }

    /// Passes the membership to the list's replica, and takes its latest list.
    pub(super) fn update_cache(&mut self, outputs: &mut Outputs, now: Moment) {
        let Some(cache) = &self.cache else { return };
        let omits_retired = self.remembers_returns(&cache.list);
        let inadmissible = self
            .members()
            .filter(|it| it.state != State::Left && !self.retirements.is_full_member(it));
        let inadmissible = inadmissible.map(|member| member.id).collect();
        let Self {
            cache: Some(cache), members, retired_nodes, gossip, is_leaving, has_left, ..
        } = self
        else {
            return;
        };
        let nodes = || members.nodes.iter().chain(retired_nodes.iter().filter(|_| !omits_retired));
        let me = gossip.me().id;
        let is_silent = |node: &&NodeView| {
            !node.state.is_live()
                || members.bonds.get(node.id).is_some_and(|it| it.silent_at() <= now)
        };
        let membership = Membership {
            members: nodes().map(|node| node.id).collect(),
            inadmissible,
            silent: nodes().filter(is_silent).map(|node| node.id).collect(),
            ended: members.over.iter().copied().chain(has_left.then_some(me)).collect(),
            resigns: *is_leaving && (cache.drained_at.is_some() || !cache.list.contains(me)),
        };
        let list = cache.shared.with_replica(|replica| {
            replica.set_membership(membership);
            replica.list.clone()
        });
        let is_exiting = *has_left || cache.drained_at.is_some();
        if cache.list.contains(me) && !list.has_kept(me, &cache.list) && !is_exiting {
            outputs.push(NodeAction::Warn(EXCLUDED_WARNING.into()));
        }
        cache.list = list;
    }
}
