//! Collects the inputs to the [choice of leaders](crate::leadership) from the members' reports, and
//! orders the target placement by that choice.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use piccolo_admin_api::leaders::{Handover, HandoverReason};
use piccolo_admin_api::slow_node::SlowCause;
use piccolo_admin_api::status::{RangeStatus, SlotRangeStatus};
use piccolo_gossip::{Report, State};
use piccolo_ring::placement::Placement;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::time::Moment;

use super::NodeState;
use super::status::HEALTHY_AFTER;
use crate::leadership::listing::SlotListing;
use crate::leadership::{Leadership, Link, NodeFault};

/// How long a change of the reported links takes to count. The peers of an isolated node report it
/// one after another, and the first should not lose its slots to the second.
const LINKS_DELAY: Duration = Duration::from_secs(1);

/// How long after the end of a fault the return of leadership does not count as rebalancing.
const RETURN_TIME: Duration = Duration::from_secs(20);

/// How long the [`SlotListing`] outlasts gathering. Some slots return only after [`RETURN_TIME`].
const LISTING_TIME: Duration = Duration::from_secs(10);

/// The slots that should not be led by their first owner on the ring.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Handovers(Arc<[(Handover, Vec<Slot>)]>);

impl Handovers {
    /// One item for each node and reason.
    pub fn iter(&self) -> impl Iterator<Item = &Handover> {
        self.0.iter().map(|(handover, _)| handover)
    }

    /// The item that includes a slot.
    pub fn of(&self, slot: Slot) -> Option<&Handover> {
        let found = self.0.iter().find(|(_, slots)| slots.binary_search(&slot).is_ok());
        found.map(|(handover, _)| handover)
    }

    /// The leaders that `target` would have without these handovers; empty if there are none.
    pub fn ring_leaders(&self, target: &[RangeStatus]) -> Vec<SlotRangeStatus> {
        let mut ranges: Vec<SlotRangeStatus> = Vec::new();
        let target = target.iter().filter(|_| !self.0.is_empty());
        for (slot, of) in target.flat_map(|it| (it.first..=it.last).map(move |slot| (slot, it))) {
            let leader = self.of(Slot::of_hash(slot)).map(|it| &it.from).or(of.owners.first());
            match ranges.last_mut() {
                Some(range) if range.leader.as_ref() == leader => range.last = slot,
                _ => ranges.push(SlotRangeStatus {
                    first: slot,
                    last: slot,
                    leader: leader.cloned(),
                }),
            }
        }
        ranges
    }
}

#[derive(Debug, Default)]
pub(super) struct Leaders {
    pub(super) inputs: Arc<Leadership>,
    pub(super) handovers: Handovers,
    /// Since when the reported links have differed from those of the inputs.
    links_differ_since: Option<Moment>,
    last_down_at: BTreeMap<Link, Moment>,
    last_affected_at: BTreeMap<NodeId, Moment>,
    /// The current or former home node, and the fewest slots that it has led since its claim ended.
    last_home: Option<(NodeId, u16)>,
    /// The placement before its owners were sorted.
    ring: Option<Arc<Placement>>,
    listing_ends_at: Moment,
}

impl Leaders {
    /// Updates the inputs, and returns whether they have changed.
    pub(super) fn observe(
        &mut self,
        state: &NodeState,
        now: Moment,
        claims: BTreeMap<Slot, NodeId>,
        home: Option<NodeId>,
    ) -> bool {
        let ailing = state.reports().filter(|(_, report)| report.ails);
        let mut faults: BTreeMap<_, _> = ailing.map(|(node, it)| (node, worst_fault(it))).collect();
        // A slow node's report often expires, which is no sign of recovery.
        let is_unheard = |node| {
            state.report_of(node).is_none()
                && state.gossip.member(node).is_some_and(|it| it.state.is_live())
        };
        faults.extend(self.inputs.faults.iter().filter(|(node, _)| is_unheard(**node)));
        let links = reported_links(state);
        self.links_differ_since =
            (links != self.inputs.down_links).then(|| self.links_differ_since.unwrap_or(now));
        let is_due = self.links_differ_since.take_if(|at| now.since(*at) >= LINKS_DELAY).is_some();
        let down_links = if is_due { links } else { self.inputs.down_links.clone() };
        let unreliable_links =
            recent(&mut self.last_down_at, down_links.iter().copied(), now, HEALTHY_AFTER);
        let affected =
            faults.keys().copied().chain(unreliable_links.iter().flat_map(|it| it.ends()));
        let affected = affected.chain(self.home_with_extra_slots(state, home));
        let affected_nodes = recent(&mut self.last_affected_at, affected, now, RETURN_TIME);
        let inputs =
            Leadership { faults, down_links, unreliable_links, affected_nodes, claims, home };
        let has_changed = inputs != *self.inputs;
        if has_changed {
            self.inputs = Arc::new(inputs);
        }
        has_changed
    }

    /// The home node, or the former one if it has just returned more slots. Beside a recorder, that
    /// can take longer than [`RETURN_TIME`].
    fn home_with_extra_slots(&mut self, state: &NodeState, home: Option<NodeId>) -> Option<NodeId> {
        if let Some(node) = home {
            self.last_home = Some((node, u16::MAX));
            return home;
        }
        self.last_home.take_if(|(node, _)| !self.inputs.affected_nodes.contains(node));
        let (node, fewest) = self.last_home.as_mut()?;
        *fewest = state.report_of(*node).map(|it| it.led).filter(|led| led < fewest)?;
        Some(*node)
    }

    /// What cluster clients are told. `is_gathering` must be true before the first slot moves,
    /// which another node may do before this one knows of the claim.
    pub(super) fn slot_listing(
        &mut self,
        state: &NodeState,
        now: Moment,
        is_gathering: bool,
        is_unreachable: impl Fn(NodeId) -> bool,
    ) -> Option<SlotListing> {
        if is_gathering || self.last_home.is_some() {
            self.listing_ends_at = now + LISTING_TIME;
        }
        let is_healthy = |node: &NodeId| {
            !is_unreachable(*node)
                && !self.inputs.faults.contains_key(node)
                && !self.inputs.unreliable_links.iter().any(|it| it.ends().contains(node))
        };
        let alive = state.members().filter(|it| it.state == State::Alive).map(|it| it.id);
        let ring = self.ring.as_ref()?;
        (now < self.listing_ends_at).then(|| SlotListing {
            ring: ring.clone(),
            healthy_nodes: alive.filter(is_healthy).collect(),
            leadership: self.inputs.clone(),
        })
    }

    /// Sorts each slot's owners by rank, and records why their order differs from the ring's.
    pub(super) fn sort_owners(&mut self, ring: Placement) -> Placement {
        self.ring = Some(Arc::new(ring.clone()));
        let inputs = &*self.inputs;
        if inputs.affects_no_slot() {
            self.handovers = Handovers::default();
            return ring;
        }
        let mut moved: BTreeMap<(NodeId, HandoverReason), Vec<Slot>> = BTreeMap::new();
        for slot in Slot::all() {
            let owners = ring.owners(slot);
            if let Some(reason) = inputs.choose(slot, owners, |_| true).and_then(|it| it.reason) {
                moved.entry((owners[0], reason)).or_default().push(slot);
            }
        }
        let named = moved.into_iter().filter_map(|((node, reason), slots)| {
            let name = ring.candidates().iter().find(|it| it.id == node)?.name.clone();
            Some((Handover::new(name, reason, slots.len()), slots))
        });
        self.handovers = Handovers(named.collect());
        ring.with_owners_sorted_by(&inputs.claims, |slot, node| {
            inputs.rank(slot, ring.owners(slot), node)
        })
    }
}

/// Records the `current` items, and returns all that were current within the last `span`.
fn recent<T: Ord + Copy>(
    last_at: &mut BTreeMap<T, Moment>,
    current: impl Iterator<Item = T>,
    now: Moment,
    span: Duration,
) -> BTreeSet<T> {
    last_at.extend(current.map(|item| (item, now)));
    last_at.retain(|_, at| now.since(*at) < span);
    last_at.keys().copied().collect()
}

fn worst_fault(report: &Report) -> NodeFault {
    match SlowCause::of(report.slow_cause) {
        _ if report.has_unhealthy_disk => NodeFault::Disk,
        Some(SlowCause::Recovering) | None if report.has_wrong_clock => NodeFault::Clock,
        Some(SlowCause::Recovering) => NodeFault::Recovering,
        Some(_) => NodeFault::Slow,
        None => NodeFault::Unnamed,
    }
}

/// The links between live members that either end reports as down.
fn reported_links(state: &NodeState) -> BTreeSet<Link> {
    let live = || state.members().filter(|it| it.state.is_live()).map(|it| it.id);
    let reports = live().filter_map(|node| Some((node, state.report_of(node)?)));
    let reports = reports.filter(|(_, it)| !it.no_tcp.is_empty() || !it.no_udp.is_empty());
    let links = reports.flat_map(|(from, report)| {
        let down = live().filter(|to| report.no_tcp.contains(*to) || report.no_udp.contains(*to));
        down.map(move |to| Link::between(from, to))
    });
    links.collect()
}
