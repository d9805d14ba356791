//! Ring membership: which members have a position on the ring, which of them are restarting, and
//! whether the ring has settled.

use std::collections::BTreeSet;
use std::time::Duration;

use piccolo_gossip::{Member, State};
use piccolo_ring::placement::{Candidate, Placement};
use piccolo_ring::teams::Teams;
use piccolo_ring::workers::Workers;
use piccolo_ring::zones::zone_limit;
use piccolo_schema::ids::NodeId;
use piccolo_schema::limits::VOTERS_MAX;
use piccolo_schema::time::Moment;

use crate::node::NodeState;
use crate::node::teams::candidate;

/// How long the target placement must be unchanged before slots migrate toward it.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// The longest that migrations wait for the placement to settle while it keeps changing.
const SETTLE_TIME_MAX: Duration = Duration::from_secs(10);

/// The current ring, and how long it has been changing.
#[derive(Debug)]
pub(crate) struct RingTracker {
    pub(super) members: RingMembers,
    /// When the ring's layout last changed.
    layout_changed_at: Moment,
    /// When the layout first changed after it was last settled.
    unsettled_since: Moment,
}

impl RingTracker {
    pub(crate) fn new(now: Moment) -> Self {
        Self { members: RingMembers::default(), layout_changed_at: now, unsettled_since: now }
    }

    /// Whether no member on the ring can take slots.
    pub(crate) fn is_empty(&self) -> bool {
        self.members.candidates.iter().all(|of| self.members.restarting.contains(&of.id))
    }

    /// Adopts the latest members; `settled` is the state of the current target placement. If the
    /// members have changed or the ring has just settled, returns whether it is settled now.
    pub(super) fn update(
        &mut self,
        now: Moment,
        members: RingMembers,
        mut settled: bool,
    ) -> Option<bool> {
        let mut has_changed = members != self.members;
        if has_changed && !members.has_same_layout(&self.members) {
            if settled {
                self.unsettled_since = now;
            }
            self.layout_changed_at = now;
            settled = false;
        } else if !settled {
            settled = now.since(self.layout_changed_at) >= SETTLE_TIME
                || now.since(self.unsettled_since) >= SETTLE_TIME_MAX;
            has_changed |= settled;
        }
        self.members = members;
        has_changed.then_some(settled)
    }

    /// Computes the ring's members from the current membership.
    pub(super) fn compute_ring_members(&self, state: &NodeState, now: Moment) -> RingMembers {
        let mut ring = RingMembers { replication_factor: 1, ..RingMembers::default() };
        for member in state.members().filter(|it| state.retirements.is_full_member(it)) {
            let (id, restarting) = if is_serving(state, member, now) {
                (member.id, false)
            } else if state.is_restarting(member, now) {
                (member.id, true)
            } else if let Some(before) = self.previous_ring_id(state, member, now) {
                (before, self.members.restarting.contains(&before))
            } else {
                continue;
            };
            ring.replication_factor =
                ring.replication_factor.max(usize::from(member.copies).min(VOTERS_MAX));
            ring.restarting.extend((restarting || state.is_inactive(id)).then_some(id));
            ring.candidates.push(Candidate { id, ..candidate(member) });
        }
        if ring.candidates.is_empty() {
            ring.replication_factor = usize::from(state.gossip.me().copies).clamp(1, VOTERS_MAX);
        }
        // A joining node keeps a limit in force, but sets none before it can take replicas.
        let has_limit = self.members.zone_limit.is_some();
        let holders = state.slot_holders(now).filter(|it| has_limit || it.said != State::Joining);
        let zones = holders.map(|member| member.zone.as_str());
        ring.zone_limit = zone_limit(zones, ring.replication_factor);
        ring
    }

    /// The id of the previous instance, which keeps the name's position on the ring while the new
    /// instance is still joining.
    fn previous_ring_id(&self, state: &NodeState, member: &Member, now: Moment) -> Option<NodeId> {
        let is_joining = member.said == State::Joining
            && member.state.is_live()
            && now.since(member.since) < state.config.down_grace;
        let held = self.members.candidates.iter().find(|of| is_joining && of.name == member.name);
        held.map(|of| of.id)
    }
}

/// The members on the ring: the input of the placement.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct RingMembers {
    /// The members, sorted by name.
    pub(super) candidates: Vec<Candidate>,
    /// The workers by which replicas are placed.
    pub(super) workers: Workers,
    /// Empty unless replicas are placed by teams.
    pub(super) teams: Teams,
    /// Members that are stopping, or have stopped, for a restart. In a cache, also inactive nodes.
    restarting: BTreeSet<NodeId>,
    /// The replication factor: the highest that any of the members requests.
    pub(super) replication_factor: usize,
    /// The most replicas of a slot in one zone. The zones of absent members count too.
    zone_limit: Option<usize>,
}

impl RingMembers {
    /// Computes the placement, without restarting members.
    pub(super) fn placement(&self) -> Placement {
        let placement = Placement::with_teams(
            &self.candidates,
            self.replication_factor,
            &self.workers,
            &self.teams,
        );
        let placement =
            self.zone_limit.map(|it| placement.with_zone_limit(it)).unwrap_or(placement);
        if self.restarting.is_empty() { placement } else { placement.without(&self.restarting) }
    }

    /// Whether the ring has the same layout. Instances and restarts may differ.
    fn has_same_layout(&self, other: &Self) -> bool {
        self.replication_factor == other.replication_factor
            && self.zone_limit == other.zone_limit
            && self.teams == other.teams
            && self.layout().eq(other.layout())
    }

    fn layout(&self) -> impl Iterator<Item = (&String, &String, Option<&String>, u16)> {
        self.candidates.iter().map(|it| (&it.name, &it.zone, self.workers.get(&it.id), it.weight))
    }
}

/// Whether a member is serving, or was until recently.
fn is_serving(state: &NodeState, member: &Member, now: Moment) -> bool {
    member.said == State::Alive
            && member.state != State::Left
            && !state.config.is_dead_past_grace(member, now)
            // A member that died before this node joined is past its grace period, or nearly.
            && (member.state.is_live() || state.member_instances.was_live(member.id))
            // A cache has replaced an excluded member, so its ring agrees with that of a new node.
            && (member.state.is_live() || !state.is_inactive(member.id))
            // A dead member may return within its grace period, but a leaving node cannot wait.
            && (!state.is_leaving || member.state.is_live())
}
