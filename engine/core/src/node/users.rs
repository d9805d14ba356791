//! Connects the [users](crate::users) to the membership.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use piccolo_gossip::{Member, Refused, State};
use piccolo_schema::features::{HAS_USER_TABLE, RELEASE_0_8, has};
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::time::Moment;

use super::credentials::Credentials;
use super::retirement::is_absent;
use super::{Node, NodeState};
use crate::register::{Cliques, MemberView, Presence, Replica, Voters};
use crate::shard::TargetPlacement;
use crate::simulation::Path;
use crate::users::SharedUsers;

/// How long a node without slots stays for the handover of its vote, which bad disks can prevent.
const VOTE_HANDOVER_TIME_MAX: Duration = Duration::from_secs(5);

/// The node's users, and what it has last told them.
#[derive(Debug)]
pub(super) struct NodeUsers {
    shared: Arc<SharedUsers>,
    /// `None` until the node knows the leader of some slot.
    voters: Option<Voters>,
    cliques: Option<CachedCliques>,
    /// Since when only the handover of its vote has kept the node from exiting.
    handover_since: Option<Moment>,
}

/// The latest cliques, and what they were computed from.
#[derive(Debug)]
struct CachedCliques {
    cliques: Arc<Cliques>,
    target: Arc<TargetPlacement>,
    absent_members: BTreeSet<NodeId>,
}

impl NodeUsers {
    /// The nodes that may vote. Like the slots, the votes wait for the ring to settle, unless an
    /// absent member has lost its place.
    fn cliques(&mut self, state: &NodeState, now: Moment) -> Arc<Cliques> {
        if !has(state.gossip.features(), RELEASE_0_8) {
            // A node of 0.7.0 would undo any other choice.
            let present = state.members().filter(|it| !member_view(state, it, now).is_overdue);
            return Cliques::of_all(present.map(|it| it.name.clone())).into();
        }
        let is_overdue = |it: &Member| is_absent(it) && member_view(state, it, now).is_overdue;
        if !state.target.settled && !state.expected_members().any(is_overdue) {
            return Arc::default();
        }
        let absent = || state.members().filter(|it| !it.state.is_live());
        let ids: BTreeSet<NodeId> = absent().map(|it| it.id).collect();
        self.cliques
            .take_if(|it| !Arc::ptr_eq(&it.target, &state.target) || it.absent_members != ids);
        let compute = || {
            let names: BTreeSet<&str> = absent().map(|it| it.name.as_str()).collect();
            let cliques = Cliques::of_placement(&state.target.placement, |it| !names.contains(it));
            CachedCliques {
                cliques: cliques.into(),
                target: state.target.clone(),
                absent_members: ids,
            }
        };
        self.cliques.get_or_insert_with(compute).cliques.clone()
    }
}

impl Node {
    /// Makes the shards' users those of this node's cluster. Until the node has them, the shards
    /// serve no keys. Call this before the first client connects.
    pub fn set_users(&mut self, shared: Arc<SharedUsers>) {
        shared.await_members();
        self.state.connect_cache(&shared);
        self.connect_settings(shared.clone());
        self.users = Some(NodeUsers { shared, voters: None, cliques: None, handover_since: None });
        self.advertise_user_table(self.state.last_tick);
    }

    /// Makes the node refuse others by the cluster name and the passwords of `users`. Call it
    /// before any input, and after the shards are built. The driver must exit on [`Self::refused`].
    pub fn compare_credentials(&mut self, users: Arc<SharedUsers>) {
        self.credentials = Some(Credentials::new(users, &mut self.state.gossip));
    }

    /// Set if the node has stopped, because a member refuses its cluster name or its passwords.
    pub fn refused(&self) -> Option<&Refused> {
        self.state.gossip.refused()
    }

    pub(super) fn shared_users(&self) -> Option<&SharedUsers> {
        self.users.as_ref().map(|it| &*it.shared)
    }

    /// Whether the node cannot serve clients, because its users may be out of date.
    pub(super) fn are_users_unconfirmed(&self) -> bool {
        self.users.as_ref().is_some_and(|it| it.shared.confirmed_until() <= self.state.last_tick)
    }

    /// Whether a node that has handed over its slots must stay until the voters have changed.
    pub(super) fn awaits_vote_handover(&mut self, now: Moment) -> bool {
        let Some(users) = &mut self.users else { return false };
        if !users.shared.with_replica(|replica| replica.is_vote_awaited(now)) {
            users.handover_since.take().inspect(|_| Path::VoteHandover.count());
            return false;
        }
        now.since(*users.handover_since.get_or_insert(now)) < VOTE_HANDOVER_TIME_MAX
    }

    /// The voters of the user table, and the absent members that keep it from being confirmed.
    pub(super) fn user_voters_and_awaited_members(&self) -> (Vec<String>, Vec<String>) {
        let read = |it: &mut Replica<_>| (it.voter_names(), it.awaited_members());
        self.users.as_ref().map(|it| it.shared.with_replica(read)).unwrap_or_default()
    }

    /// Tells the other nodes that this one has a user table, so that a joining node waits for it.
    pub(super) fn advertise_user_table(&mut self, now: Moment) {
        let has_table =
            |it: &NodeUsers| it.shared.is_active() && it.shared.current().is_replicated();
        if self.state.gossip.me().features & HAS_USER_TABLE == 0
            && self.users.as_ref().is_some_and(has_table)
        {
            self.state.gossip.add_features(now, HAS_USER_TABLE);
        }
    }

    /// The other members may change the users without those that have stopped without keys on disk.
    /// After an outage, such members learn of a leader only from the others, so the users wait too.
    pub(super) fn connect_users_once_routed(&mut self, now: Moment, unrouted_slot_count: u64) {
        if !self.are_users_connected()
            && unrouted_slot_count < u64::from(Slot::COUNT)
            && self.state.gossip.cluster().is_some()
        {
            self.connect_users();
            self.update_user_voters(now);
        }
    }

    /// Lets the next [`Self::update_user_voters`] give the users their voters.
    pub(super) fn connect_users(&mut self) {
        if let Some(users) = &mut self.users {
            users.voters.get_or_insert_default();
        }
    }

    pub(super) fn are_users_connected(&self) -> bool {
        self.users.as_ref().is_some_and(|it| it.voters.is_some())
    }

    pub(super) fn update_user_voters(&mut self, now: Moment) {
        let is_cache = self.is_cache();
        let Some(users) = self.users.as_mut().filter(|it| it.voters.is_some()) else { return };
        let counts = |member: &Member| self.state.counts_toward_majority(member);
        let me = self.state.gossip.me().id;
        let members = || self.state.gossip.members();
        let view = |it: &Member| (it.name.clone(), member_view(&self.state, it, now));
        let mut holders = members().filter(|it| counts(it) || it.has_disk() && it.may_hold_data());
        let voters = Voters {
            me,
            own_name: self.state.gossip.me().name.clone(),
            has_three: self.state.members.has_three,
            members: members().map(view).collect(),
            nodes: members().filter(|it| counts(it)).map(|member| member.id).collect(),
            cliques: users.cliques(&self.state, now),
            has_stopping_member: members().any(|it| it.returns && it.state.is_live()),
            dead: members().filter(|it| !it.state.is_live()).map(|member| member.id).collect(),
            awaits_leader: false,
            abstains: false,
            all_leaders: self.state.all_leaders().unwrap_or_default(),
            has_table: holders.any(|it| it.id != me && it.features & HAS_USER_TABLE != 0),
        };
        if users.voters.as_ref() != Some(&voters) {
            users.shared.with_replica(|replica| {
                replica.is_cache = is_cache;
                replica.set_voters(voters.clone(), now);
            });
            users.voters = Some(voters);
        }
    }
}

pub(super) fn member_view(state: &NodeState, member: &Member, now: Moment) -> MemberView {
    let is_retired = !state.retirements.is_full_member(member);
    let is_overdue = !member.state.is_live()
        && (is_retired || now.since(member.since) >= state.config.down_grace);
    let has_disk = member.has_disk();
    let presence = match member.state {
        State::Left if member.has_stopped() && (has_disk || !is_overdue) => Presence::Stopped,
        State::Left => Presence::Departed,
        State::Dead if member.is_known_only_from_roster() => Presence::Unheard,
        State::Dead => Presence::Dead,
        _ => Presence::Live,
    };
    let holds_slots = state.report_of(member.id).is_some_and(|it| it.held_slots > 0);
    let id = member.id;
    MemberView { id, presence, is_overdue, is_retired, has_disk, holds_slots }
}
