//! Which nodes suffice for a lease, a promise or an accepted table.

use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use super::Replica;
use crate::register::Value;
use crate::register::voter_config::{VoterConfig, VoterId, VoterList};
use crate::register::voters::{MemberView, Presence, majority_value};

impl<V: Value> Replica<V> {
    /// The greatest value that a quorum has reached: a majority of each list, or else all members.
    /// The latter outlasts the loss of most voters, and leaves no node to form another quorum.
    pub(super) fn quorum_value<T: Ord + Copy + Default>(
        &self,
        config: &VoterConfig,
        now: Moment,
        of: impl Fn(NodeId) -> T,
    ) -> T {
        let of_majorities = config.lists().map(|list| self.list_value(list, now, &of)).min();
        let of_all = self.needed_members(config).map(|(_, it)| of(it.id)).min();
        let of_all = of_all.filter(|_| self.knows_all_members(now));
        of_majorities.flatten().max(of_all).unwrap_or_default()
    }

    /// The absent members without which the others would be a quorum.
    pub(crate) fn awaited_members(&self) -> Vec<String> {
        let needed = self.table.config.iter().flat_map(|config| self.needed_members(config));
        needed.filter(|(_, it)| it.presence != Presence::Live).map(|it| it.0.clone()).collect()
    }

    /// The members that are a quorum together. A retired one that stays listed could be part of a
    /// majority.
    fn needed_members(&self, config: &VoterConfig) -> impl Iterator<Item = (&String, &MemberView)> {
        let is_listed = move |name: &String| config.lists().any(|list| list.contains_key(name));
        let members = self.voters.members.iter();
        members.filter(move |(name, it)| it.may_serve() || it.may_return() && is_listed(name))
    }

    /// The end of the lease from these confirmations. In a cache, half of each list renews
    /// a lease. The first lease needs a quorum, which may have changed the table during a restart.
    pub(super) fn lease_end(
        &self,
        config: &VoterConfig,
        now: Moment,
        of: impl Fn(NodeId) -> Moment,
    ) -> Moment {
        let of_quorum = self.quorum_value(config, now, &of);
        if !self.is_cache || self.confirmed_until == Moment(0) {
            return of_quorum;
        }
        let of_half =
            |list: &VoterList| self.value_of_count(list, list.len().div_ceil(2), now, &of);
        of_quorum.max(config.lists().map(of_half).min().flatten().unwrap_or_default())
    }

    /// Whether the nodes that have voted suffice to write a table with `config`.
    pub(super) fn is_write_quorum(
        &self,
        config: &VoterConfig,
        now: Moment,
        has_voted: impl Fn(NodeId) -> bool,
    ) -> bool {
        self.has_second_voter(&has_voted)
            && self.quorum_value(config, now, &has_voted)
            && (!config.is_first || self.voters.first_voters().all(has_voted))
    }

    /// One node of three or more never suffices, even before the third is listed.
    pub(super) fn has_second_voter(&self, has_voted: impl Fn(NodeId) -> bool) -> bool {
        !self.voters.has_three || self.voters.nodes.iter().filter(|it| has_voted(**it)).count() > 1
    }

    /// The id under which a member votes, once it does.
    pub(super) fn voter_id_of(&self, node: NodeId, now: Moment) -> Option<VoterId> {
        if node != self.voters.me {
            self.peers.get(&node)?.voter_id
        } else if self.stores_vote {
            self.stored_vote.map(|vote| vote.voter)
        } else {
            self.has_recovered_vote(now).then_some(VoterId::IN_MEMORY)
        }
    }

    /// Whether a node without a directory has learned what its previous instance may have accepted.
    /// Its first lease shows that, since a quorum has granted that lease without its vote.
    ///
    /// If one node of three restarts while another is down, no such quorum exists. So it also
    /// suffices to have the tables of nodes that lead every slot. With several replicas, only one
    /// side of a partition has such nodes.
    fn has_recovered_vote(&self, now: Moment) -> bool {
        let leaders = &self.voters.all_leaders;
        let has_heard_leaders =
            !leaders.is_empty() && leaders.iter().all(|it| self.confirmation_by(*it) > Moment(0));
        self.confirmed_until > Moment(0) || has_heard_leaders && !self.awaits_first_answers(now)
    }

    fn list_value<T: Ord + Copy + Default>(
        &self,
        list: &VoterList,
        now: Moment,
        of: impl Fn(NodeId) -> T,
    ) -> Option<T> {
        let of_voter = |voter| self.node_of(voter, now).map(&of).unwrap_or_default();
        if self.is_cache {
            self.value_of_count(list, list.len() / 2 + 1, now, &of)
        } else if list.len() != 2 {
            majority_value(&list.iter().map(of_voter).collect::<Vec<_>>())
        } else if self.decides_for_pair(list, now) {
            list.get_key_value(&self.voters.own_name).map(of_voter)
        } else {
            list.iter().map(of_voter).min()
        }
    }

    /// The greatest value that `count` voters have reached.
    fn value_of_count<T: Ord + Copy + Default>(
        &self,
        list: &VoterList,
        count: usize,
        now: Moment,
        of: impl Fn(NodeId) -> T,
    ) -> Option<T> {
        let of_voter = |voter| self.node_of(voter, now).map(&of).unwrap_or_default();
        let mut values: Vec<T> = list.iter().map(of_voter).collect();
        values.sort_unstable();
        values.get(values.len().checked_sub(count)?).copied()
    }

    /// The member that votes as this voter.
    fn node_of(&self, (name, id): (&String, &VoterId), now: Moment) -> Option<NodeId> {
        let node = self.voters.members.get(name).map(|member| member.id);
        node.filter(|node| self.voter_id_of(*node, now) == Some(*id))
    }

    /// Of two voters, the lowest name that has not stopped decides alone. It must hold a lease to
    /// take that role: after a restart or a partition, the other voter may have decided alone.
    fn decides_for_pair(&self, pair: &VoterList, now: Moment) -> bool {
        let has_stopped = |name: &String| {
            let presence = self.voters.members.get(name).map(|member| member.presence);
            matches!(presence, Some(Presence::Stopped | Presence::Departed))
        };
        self.confirmed_until > now
            && pair.keys().find(|name| !has_stopped(name)) == Some(&self.voters.own_name)
    }
}
