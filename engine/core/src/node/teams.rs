//! Assigns the members on the ring to [teams](piccolo_ring::teams), has the cluster store the
//! result, and merges incomplete teams. `docs/internals/teams.md` explains the design.

use std::collections::BTreeSet;
use std::time::Duration;

use piccolo_gossip::{Member, State};
use piccolo_ring::placement::Candidate;
use piccolo_ring::teams::{TeamRules, Teams, team_name};
use piccolo_ring::workers::Workers;
use piccolo_schema::time::Moment;

use super::retirement::is_absent;
use super::turn::Turn;
use super::{NodeAction, NodeState, Outputs};
use crate::simulation::Path;
use crate::users::{SettingsChange, StoredSettings};

/// A merge copies a node's data, so it waits for this many grace periods without a fault or a
/// migration. A new node may fill the vacancy meanwhile.
const MERGE_AFTER_GRACE_PERIODS: u32 = 20;
const MERGE_AFTER_MAX: Duration = Duration::from_mins(10);

/// This node's part in assigning teams.
#[derive(Debug, Default)]
pub(super) struct TeamState {
    /// The flag `--placement` is `teams`.
    pub(super) are_for_new_cluster: bool,
    /// The setting `placement` is `teams`.
    is_wanted: bool,
    /// The teams in the settings table.
    stored: Teams,
    /// The teams that should replace those.
    due: Option<Teams>,
    /// When a member was last absent, or a slot was migrating.
    changing_at: Moment,
    turn: Turn<SettingsChange>,
}

impl TeamState {
    /// Takes the teams of a new settings table, and logs a change of this node's team.
    pub(super) fn adopt(&mut self, state: &NodeState, table: &StoredSettings, log: &mut Outputs) {
        let (before, name) =
            (std::mem::replace(&mut self.stored, table.teams()), &state.gossip.me().name);
        if let Some(team) = self.stored.get(name).filter(|it| before.get(name) != Some(it)) {
            log.push(NodeAction::Say(format!("{name} is in {}", team_name(*team))));
        }
        // A single node may have stored the setting before it became a cache.
        (self.is_wanted, self.due) = (table.wants_teams() && !state.is_cache(), None);
    }

    /// Returns the teams by which to place replicas on these candidates; none for the plain ring.
    pub(super) fn update(
        &mut self,
        state: &NodeState,
        (candidates, replicas, workers): (&[Candidate], usize, &Workers),
        now: Moment,
    ) -> Teams {
        let is_on_ring =
            |it: &Member| candidates.binary_search_by(|of| of.name.cmp(&it.name)).is_ok();
        let has_left = |it: &Member| it.state == State::Left && !it.has_stopped();
        let is_retired = |it: &&Member| state.retirements.is_retired(it);
        // After an outage, the ring lacks the members that have not started yet.
        let has_team =
            |it: &&Member| !has_left(it) && !is_retired(it) && self.stored.contains_key(&it.name);
        if !self.is_wanted {
            self.due = (!self.stored.is_empty()).then(Teams::new);
            self.changing_at = now;
            return Teams::new();
        }
        let holders =
            state.slot_holders(now).filter(|it| it.said != State::Joining || is_on_ring(it));
        let zones = holders.map(|it| &it.zone).collect::<BTreeSet<_>>().len();
        let rules = TeamRules::new(candidates, replicas, zones, workers);
        let is_present = |it: &&Candidate| !state.gossip.member(it.id).is_some_and(is_absent);
        let present: Vec<_> = candidates.iter().filter(is_present).collect();
        // These get their places back if they return before others have taken them.
        let may_return = |it: &&Member| is_absent(it) || !is_on_ring(it);
        let absent: Vec<_> =
            state.members().filter(has_team).filter(may_return).map(candidate).collect();
        let retired: Vec<_> = state.members().filter(is_retired).map(candidate).collect();
        let (absent, retired) = (Vec::from_iter(&absent), Vec::from_iter(&retired));
        let assign =
            |claims: &Teams| rules.assign_with_retired(&present, &absent, &retired, claims);
        let mut teams = assign(&self.stored);

        // A new node with the name of a member that has left must not find that member's team.
        let gone = state.members().filter(|it| has_left(it)).map(|it| &it.name);
        let mut names = present.iter().map(|it| &it.name).chain(gone);
        let is_stored = names.all(|name| teams.get(name) == self.stored.get(name));
        if !is_stored || !is_at_rest(state, now) {
            self.changing_at = now;
        }
        let merge_after = MERGE_AFTER_MAX.min(state.config.down_grace * MERGE_AFTER_GRACE_PERIODS);
        // A new node may yet get the place of a member that has just crashed.
        let has_suspect = state.members().any(|it| it.state == State::Suspect);
        self.due = (!is_stored && !has_suspect).then(|| teams.clone());
        if is_stored && now.since(self.changing_at) >= merge_after {
            if let Some((member, team)) = rules.next_merge(&present, &teams) {
                let mut merged = teams.clone();
                merged.insert(member.name.clone(), team);
                self.due = Some(assign(&merged));
            } else {
                self.changing_at = now;
            }
        }
        teams.retain(|name, _| candidates.binary_search_by(|it| it.name.cmp(name)).is_ok());
        teams
    }

    /// The change for this node to propose now. Until the ring has settled, the members that have
    /// no stored team may still change theirs.
    pub(super) fn take_due_change(
        &mut self,
        state: &NodeState,
        table: &StoredSettings,
        now: Moment,
    ) -> Option<SettingsChange> {
        let due = self.due.clone().map(|teams| table.teams_change(teams));
        let due = Vec::from_iter(due.filter(|_| state.target.settled));
        self.turn.wait(due, state, now).pop().inspect(|_| Path::TeamsChange.count())
    }
}

/// Whether every member that can hold slots serves, and no slot has to migrate.
fn is_at_rest(state: &NodeState, now: Moment) -> bool {
    state.target.settled
        && !state.is_rebalancing_paused()
        && state.slot_holders(now).all(|it| it.state == State::Alive)
        && state.live_reports().all(|it| it.left == 0 && it.short == 0 && it.refused_slots == 0)
}

pub(super) fn candidate(member: &Member) -> Candidate {
    let Member { name, id, zone, weight, .. } = member;
    Candidate { name: name.clone(), id: *id, zone: zone.clone(), weight: *weight }
}
