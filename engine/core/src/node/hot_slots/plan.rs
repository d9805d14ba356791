//! Chooses the hot slots that a busy leader gives away, and their recipients.

use piccolo_gossip::HotSlotReport;
use piccolo_schema::ids::{NodeId, Slot};

use crate::stats::slot_load::LeaderLoad;

/// With the slot, a recipient may have at most this fraction of the load that the leader had. So
/// each transfer lowers the higher load, and a sampling error does not justify the reverse.
const RECIPIENT_LOAD_FRACTION_MAX: f64 = 0.8;

/// A slot with a smaller share of its node's load is not worth a claim.
const SLOT_SHARE_MIN: f64 = 0.02;

/// An owner of a slot that could lead it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Recipient {
    pub(super) node: NodeId,
    pub(super) weight: u16,
    /// Its accesses per second as leader.
    pub(super) load: u64,
    pub(super) claims_left: usize,
}

/// Gives each slot, in descending order, to the recipient that then has the least load for its
/// weight. The hottest slot stays: moving it alone would only move the problem.
pub(super) fn plan_transfers(
    load: &LeaderLoad,
    weight: u16,
    recipients: impl Fn(Slot) -> Vec<Recipient>,
) -> Vec<(Slot, NodeId)> {
    let per_weight = |load: u64, weight: u16| load as f64 / f64::from(weight.max(1));
    let mut slots = load.hottest_first();
    slots.retain(|(_, rate)| *rate as f64 >= SLOT_SHARE_MIN * load.total as f64);
    let (mut transfers, mut own_load) = (Vec::<(Slot, NodeId)>::new(), load.total);
    for (slot, rate) in slots.into_iter().skip(1) {
        let loads_after = recipients(slot).into_iter().filter_map(|it| {
            let planned = || transfers.iter().filter(|(_, to)| *to == it.node);
            let added: u64 = planned().map(|(slot, _)| load.hot_slots[slot]).sum();
            let load_after = per_weight(it.load + added + rate, it.weight);
            (planned().count() < it.claims_left).then_some((load_after, it.node))
        });
        if let Some((load_after, to)) = loads_after.min_by(|a, b| a.0.total_cmp(&b.0))
            && load_after <= RECIPIENT_LOAD_FRACTION_MAX * per_weight(own_load, weight)
        {
            transfers.push((slot, to));
            own_load = own_load.saturating_sub(rate);
        }
    }
    transfers.truncate(HotSlotReport::OFFERS_MAX);
    transfers
}

/// The mean load of these windows, with the slots that were hot in each.
pub(super) fn average(windows: &[LeaderLoad]) -> LeaderLoad {
    let Some(first) = windows.first() else { return LeaderLoad::default() };
    let count = windows.len() as u64;
    let with_mean = |slot: &Slot| {
        let sum: Option<u64> = windows.iter().map(|it| it.hot_slots.get(slot)).sum();
        Some((*slot, sum? / count))
    };
    LeaderLoad {
        total: windows.iter().map(|it| it.total).sum::<u64>() / count,
        hot_slots: first.hot_slots.keys().filter_map(with_mean).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The index of each transfer's recipient, among these with a load, a weight and claims left.
    fn recipients(rates: &[u64], others: &[(u64, u16, usize)]) -> Vec<u128> {
        let hot_slots = Slot::all().zip(rates.iter().copied()).collect();
        let load = LeaderLoad { total: rates.iter().sum(), hot_slots };
        let others = (0..).zip(others).map(|(id, &(load, weight, claims_left))| Recipient {
            node: NodeId(id),
            weight,
            load,
            claims_left,
        });
        plan_transfers(&load, 1, |_| others.clone().collect()).iter().map(|it| it.1.0).collect()
    }

    #[test]
    fn recipients_get_slots_by_load_weight_and_room() {
        assert_eq!(recipients(&[100; 6], &[(0, 1, 9), (0, 1, 9)]), [0, 1, 0, 1]);
        assert_eq!(recipients(&[100; 6], &[(0, 1, 9), (0, 5, 9)]), [1; 4]);
        assert_eq!(recipients(&[100; 6], &[(0, 1, 1), (600, 1, 9)]), [0]);
    }

    #[test]
    fn a_transfer_that_would_only_swap_the_loads_is_not_planned() {
        assert!(recipients(&[130, 70], &[(100, 1, 9)]).is_empty());
    }

    #[test]
    fn one_hot_slot_stays_even_if_another_node_is_larger() {
        assert!(recipients(&[1000, 1], &[(0, 5, 9)]).is_empty());
    }
}
