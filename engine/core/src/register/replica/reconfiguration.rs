//! Keeps the table's voters in step with the replicas of the slots.
//!
//! Every change also takes the next step for the voters. Without such changes, the live
//! member with the lowest name proposes the step, and the others follow one by one if it does not.

use std::time::Duration;

use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use super::Replica;
use crate::register::voter_config::{VoterConfig, VoterList};
use crate::register::{MemberView, Presence, Value, Version};

/// How often a node compares the voters with the members.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How long a node leaves a step to each node before it.
const TURN: Duration = Duration::from_secs(1);
/// How often the turn doubles after attempts that have failed, perhaps because disks are slow.
const TURN_DOUBLINGS_MAX: u32 = 4;
/// The time in which gossip reports a new member. A voter that stays unknown for longer was
/// forgotten, or its table was copied from another cluster.
const UNKNOWN_VOTER_WAIT: Duration = Duration::from_secs(10);

/// When this node changes the voters.
#[derive(Debug, Default)]
pub(super) struct Reconfiguration {
    /// The latest version that this node has seen chosen.
    chosen: Version,
    next_check_at: Moment,
    /// The last check has found that the voters need no step.
    pub(super) is_done: bool,
    /// Since when a step has been due without a new ballot, and the ballot at that time.
    due_since: Option<(Moment, Version)>,
    /// The ballots that this node has seen since the step became due.
    attempt_count: u32,
    /// Since when the table has listed a voter that is no member.
    has_unknown_voter_since: Option<Moment>,
}

impl Reconfiguration {
    pub(super) fn on_chosen(&mut self, version: Version) {
        self.chosen = version;
    }
}

impl<V: Value> Replica<V> {
    /// The voters of the next table, if the current one has `config`.
    pub(super) fn next_config(&self, config: &VoterConfig, now: Moment) -> VoterConfig {
        if config.is_joint() {
            let is_chosen = self.reconfiguration.chosen == self.table.version();
            let completed =
                VoterConfig { current: config.current.clone(), ..VoterConfig::default() };
            return if is_chosen { completed } else { config.clone() };
        }
        let current = self.wanted_voters(&config.current, now, |it| self.is_responsive(it.id, now));
        let joint = VoterConfig { current, former: config.current.clone(), is_first: false };
        let is_step = !joint.current.is_empty() && joint.current != joint.former;
        if is_step && self.can_write(&joint, now) { joint } else { config.clone() }
    }

    /// The first voters of a cluster; `None` until all members have reported their ids.
    pub(super) fn first_config(&self, now: Moment) -> Option<VoterConfig> {
        let current =
            self.wanted_voters(&VoterList::new(), now, |it| self.is_responsive(it.id, now));
        let config = VoterConfig { current, former: VoterList::new(), is_first: true };
        (self.voters.can_be_listed(V::VOTERS) && self.can_write(&config, now)).then_some(config)
    }

    /// Whether the voters need a step, and enough nodes answer to take it.
    pub(super) fn needs_reconfiguration(&self, now: Moment) -> bool {
        let Some(config) = &self.table.config else {
            return self.table.is_replicated() && self.first_config(now).is_some();
        };
        self.next_config(config, now) != *config || config.is_joint() && self.can_write(config, now)
    }

    /// Whether a step of the voters is due, for which this node's vote may be needed.
    pub(crate) fn is_vote_awaited(&self, now: Moment) -> bool {
        let is_listed = self.voter_lists().any(|list| list.contains_key(self.own_name()));
        self.confirmed_until > now
            && (!self.proposer.is_idle() || is_listed && !self.are_voters_current(now))
    }

    /// The names of the voters, or of the new ones during a change.
    pub(crate) fn voter_names(&self) -> Vec<String> {
        self.voter_lists().take(1).flat_map(VoterList::keys).cloned().collect()
    }

    /// Whether it is this node's turn to propose a step.
    pub(super) fn poll_reconfiguration(&mut self, now: Moment) -> bool {
        if now < self.reconfiguration.next_check_at {
            return false;
        }
        self.reconfiguration.is_done = self.are_voters_current(now);
        let is_needed = !self.reconfiguration.is_done && self.needs_reconfiguration(now);
        // When the whole cluster stops, its first nodes must not hand their votes to its last ones.
        let awaits_more_stops = self.voters.has_stopping_member;
        let earlier = self.voters.members.values().take_while(|it| it.id != self.voters.me);
        let rank = earlier.filter(|it| self.is_responsive(it.id, now)).count() as u32;
        let Reconfiguration { next_check_at, due_since, attempt_count, .. } =
            &mut self.reconfiguration;
        *next_check_at = now + CHECK_INTERVAL;
        if !is_needed {
            (*due_since, *attempt_count) = (None, 0);
            return false;
        }
        if due_since.take_if(|(_, ballot)| *ballot != self.promised).is_some() {
            *attempt_count = (*attempt_count + 1).min(TURN_DOUBLINGS_MAX);
        }
        // The node that has written a joint table is about to complete it.
        let is_joint = self.table.config.as_ref().is_some_and(VoterConfig::is_joint);
        let waits = is_joint || awaits_more_stops || *attempt_count > 0;
        let turns = (rank + u32::from(waits)) << *attempt_count;
        now.since(due_since.get_or_insert((now, self.promised)).0) >= TURN * turns
    }

    /// Call this after each change of the table or the members.
    pub(super) fn track_unknown_voters(&mut self, now: Moment) {
        let is_unknown = |name| !self.voters.members.contains_key(name);
        let has_unknown =
            self.has_members() && self.voter_lists().flat_map(VoterList::keys).any(is_unknown);
        let since = &mut self.reconfiguration.has_unknown_voter_since;
        *since = has_unknown.then(|| since.unwrap_or(now));
    }

    /// False while a listed voter may be a member that gossip has yet to report.
    pub(super) fn knows_all_members(&self, now: Moment) -> bool {
        let since = self.reconfiguration.has_unknown_voter_since;
        self.voters.members.len() == 1 || since.is_none_or(|at| now.since(at) >= UNKNOWN_VOTER_WAIT)
    }

    pub(super) fn voter_lists(&self) -> impl Iterator<Item = &VoterList> {
        self.table.config.iter().flat_map(VoterConfig::lists)
    }

    /// Whether the voters would need no step, even if every live member answered.
    fn are_voters_current(&self, now: Moment) -> bool {
        let Some(config) = &self.table.config else { return false };
        let is_live = |it: &MemberView| it.presence == Presence::Live;
        !config.is_joint() && self.wanted_voters(&config.current, now, is_live) == config.current
    }

    /// Chooses among the `listed` voters, and the members for which `answers` holds.
    fn wanted_voters(
        &self,
        listed: &VoterList,
        now: Moment,
        answers: impl Fn(&MemberView) -> bool,
    ) -> VoterList {
        let members = &self.voters.members;
        let id_of = |name: &str| {
            let member = members.get(name).filter(|it| !it.is_retired && answers(it));
            member.and_then(|it| self.voter_id_of(it.id, now)).or(listed.get(name).copied())
        };
        let staying = members.iter().filter(|(_, it)| it.presence != Presence::Departed);
        let candidates = staying.map(|(name, it)| (name.as_str(), *it));
        let candidates = candidates.filter(|(name, _)| id_of(name).is_some()).collect();
        let names = if self.knows_all_members(now) {
            self.voters.cliques.choose_voters(listed, &candidates)
        } else {
            listed.keys().map(String::as_str).collect()
        };
        names.into_iter().filter_map(|name| Some((name.to_owned(), id_of(name)?))).collect()
    }

    fn can_write(&self, config: &VoterConfig, now: Moment) -> bool {
        self.is_write_quorum(config, now, |node| self.is_responsive(node, now))
    }

    fn is_responsive(&self, node: NodeId, now: Moment) -> bool {
        self.confirmation_by(node) > now && self.voter_id_of(node, now).is_some()
    }
}
