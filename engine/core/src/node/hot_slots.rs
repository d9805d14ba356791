//! Spreads the leaders of hot slots among their replicas, through the nodes' reports.
//!
//! A busy leader *offers* a slot to one of its other owners, which accepts with a *claim*. Every
//! node then puts that owner first in its target placement, and the leader transfers the slot.
//! A claim is in the report of the node that sees the slot's load, and ends with that node.

mod plan;

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_gossip::{HotSlotReport, State};
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::time::Moment;

use super::{NodeAction, NodeState, Outputs};
use crate::stats::slot_load::{LeaderLoad, WINDOW};
use plan::{Recipient, average, plan_transfers};

/// Below this many accesses per second, a node is not busy enough to gain from a transfer.
const BUSY_RATE_MIN: u64 = 5_000;

/// The reported rate is a multiple of this, so that a nearly idle node's report does not change.
const REPORTED_RATE_STEP: u64 = 100;

/// How many windows in a row must call for a transfer.
const IMBALANCED_WINDOWS_MIN: usize = 3;

/// How long new load may take to show in a node's report. Meanwhile the node accepts no further
/// offers, since all busy nodes may have chosen it.
const ACCEPT_INTERVAL_MIN: Duration = Duration::from_secs(15);

/// A claim ends once its slot has not been hot for this long.
const COLD_TIME_MAX: Duration = Duration::from_mins(5);

/// How long after the end of a claim a transfer of its slot does not count as rebalancing.
const RETURN_TIME: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct HotSlots {
    own_claims: BTreeMap<Slot, Claim>,
    /// Each stands for one window.
    offers: Vec<(Slot, NodeId)>,
    /// The latest windows, as long as each has called for a transfer.
    imbalanced_windows: Vec<LeaderLoad>,
    next_window_at: Moment,
    accepts_from: Moment,
    /// The highest claim of any live member for each slot: its generation and its node.
    winning_claims: BTreeMap<Slot, (u16, NodeId)>,
    /// When each slot last had a claim, for [`RETURN_TIME`].
    last_claimed_at: BTreeMap<Slot, Moment>,
}

#[derive(Debug)]
struct Claim {
    generation: u16,
    last_hot_at: Moment,
}

impl HotSlots {
    /// The node that has claimed each slot; `NodeId::NONE` if the claim has just ended.
    pub(super) fn leaders(&self) -> BTreeMap<Slot, NodeId> {
        let leader = |slot| self.winning_claims.get(slot).map_or(NodeId::NONE, |(_, node)| *node);
        self.last_claimed_at.keys().map(|slot| (*slot, leader(slot))).collect()
    }

    /// Finds the winning claims in the members' reports.
    pub(super) fn update_leaders_by_load(&mut self, state: &NodeState, now: Moment) {
        let mut winning = BTreeMap::new();
        for (node, report) in state.reports() {
            let claims = report.hot_slots.claims.items();
            let is_live = || state.members.node(node).is_some_and(|it| it.state.is_live());
            if !claims.is_empty() && !report.ails && is_live() {
                for &(slot, generation) in claims {
                    let best = winning.entry(slot).or_insert((generation, node));
                    *best = (generation, node).max(*best);
                }
            }
        }
        self.last_claimed_at.extend(winning.keys().map(|slot| (*slot, now)));
        self.last_claimed_at.retain(|_, at| now.since(*at) < RETURN_TIME);
        self.winning_claims = winning;
    }

    /// Updates this node's claims, offers and load, and returns them for its report.
    pub(super) fn balance(
        &mut self,
        state: &NodeState,
        log: &mut Outputs,
        now: Moment,
        load: LeaderLoad,
        home: Option<NodeId>,
    ) -> HotSlotReport {
        let mut report = HotSlotReport::default();
        report.accesses_per_second =
            (load.total - load.total % REPORTED_RATE_STEP).try_into().unwrap_or(u32::MAX);
        self.end_claims(state, now, &load);
        if let Some(home) = home {
            // It has CPU time to spare, or else separate leaders would bring conflicts back.
            self.own_claims.retain(|slot, _| !state.target.placement.owners(*slot).contains(&home));
        }
        if !may_move_hot_slots(state) || home == Some(state.me()) {
            self.offers.clear();
            self.imbalanced_windows.clear();
        } else if now >= self.next_window_at {
            self.next_window_at = now + WINDOW;
            self.update_offers(state, load);
        } else if now >= self.accepts_from {
            self.accept_offers(state, log, now);
        }
        let Self { own_claims, offers, .. } = self;
        report.claims = own_claims.iter().map(|(slot, claim)| (*slot, claim.generation)).collect();
        report.offers = offers.iter().map(|(slot, to)| (*slot, id_hash(*to))).collect();
        report
    }

    /// Drops the claims that have lost, and those for slots that are cold or no longer owned here.
    fn end_claims(&mut self, state: &NodeState, now: Moment, load: &LeaderLoad) {
        let (me, is_allowed) = (state.me(), may_have_claims(state));
        let is_paused = is_paused(state);
        let Self { own_claims, winning_claims, .. } = self;
        own_claims.retain(|slot, claim| {
            if load.hot_slots.contains_key(slot) {
                claim.last_hot_at = now;
            }
            is_allowed
                && (is_paused || now.since(claim.last_hot_at) < COLD_TIME_MAX)
                && state.target.placement.owners(*slot).contains(&me)
                && winning_claims.get(slot).is_none_or(|best| *best <= (claim.generation, me))
        });
    }

    /// Takes the load of one more window, and makes offers if the imbalance has lasted.
    fn update_offers(&mut self, state: &NodeState, load: LeaderLoad) {
        let mut windows = std::mem::take(&mut self.imbalanced_windows);
        // The window after an offer still has load of the slots that have gone.
        let is_stale = !std::mem::take(&mut self.offers).is_empty();
        if is_stale || plan_offers(state, &load).is_empty() {
            return;
        }
        windows.push(load);
        if windows.len() < IMBALANCED_WINDOWS_MIN {
            self.imbalanced_windows = windows;
        } else {
            self.offers = plan_offers(state, &average(&windows));
        }
    }

    /// Claims the slots that one of their leaders offers to this node.
    fn accept_offers(&mut self, state: &NodeState, log: &mut Outputs, now: Moment) {
        let (me, placement) = (state.me(), &state.target.placement);
        let offered = state.reports().find_map(|(from, report)| {
            let offers = report.hot_slots.offers.items().iter().filter(|(slot, to)| {
                let Some((first, others)) = placement.owners(*slot).split_first() else {
                    return false;
                };
                *to == id_hash(me) && *first == from && others.contains(&me)
            });
            let slots: Vec<Slot> = offers.map(|(slot, _)| *slot).collect();
            if slots.is_empty() {
                None
            } else {
                Some((state.members.node(from)?.name.clone(), slots))
            }
        });
        let Some((from, slots)) = offered else { return };
        let Some(Recipient { claims_left, .. }) = as_recipient(state, me) else { return };
        for slot in slots.into_iter().take(claims_left) {
            let before = self.winning_claims.get(&slot);
            let generation = before.map_or(0, |(generation, _)| generation.saturating_add(1));
            self.own_claims.insert(slot, Claim { generation, last_hot_at: now });
            let line = format!("taking the leadership of hot slot {slot} from the busier {from}");
            log.push(NodeAction::Say(line));
        }
        self.accepts_from = now + ACCEPT_INTERVAL_MIN;
    }
}

fn may_have_claims(state: &NodeState) -> bool {
    !state.is_leaving && state.report_of(state.me()).is_some_and(|own| !own.ails)
}

fn may_move_hot_slots(state: &NodeState) -> bool {
    may_have_claims(state) && state.target.settled && !is_paused(state)
}

/// An import would copy a slot that moves again, and scan its whole target.
fn is_paused(state: &NodeState) -> bool {
    state.is_rebalancing_paused() || state.own_report().home.is_followed
}

fn plan_offers(state: &NodeState, load: &LeaderLoad) -> Vec<(Slot, NodeId)> {
    if load.total < BUSY_RATE_MIN {
        return Vec::new();
    }
    let recipients = |slot| match state.target.placement.owners(slot) {
        [first, others @ ..] if *first == state.me() => {
            others.iter().filter_map(|node| as_recipient(state, *node)).collect()
        }
        _ => Vec::new(),
    };
    plan_transfers(load, state.gossip.me().weight, recipients)
}

/// `None` unless the member is healthy, and has all its replicas already.
fn as_recipient(state: &NodeState, node: NodeId) -> Option<Recipient> {
    let (view, report) = (state.members.node(node)?, state.report_of(node)?);
    let is_healthy = view.state == State::Alive && !report.ails && report.disk_trouble == 0;
    (is_healthy && report.ready && report.refused_slots == 0).then(|| Recipient {
        node,
        weight: view.weight,
        load: report.hot_slots.accesses_per_second.into(),
        claims_left: HotSlotReport::CLAIMS_MAX - report.hot_slots.claims.items().len(),
    })
}

/// Tells the few owners of a slot apart. If two collide, both claim the slot and one wins.
fn id_hash(node: NodeId) -> u16 {
    const LARGEST_PRIME: u128 = 65_521;
    (node.0 % LARGEST_PRIME) as u16
}
