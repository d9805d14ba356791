//! Each node's fair share of the slots, and the load cap derived from it.

use std::collections::BTreeMap;

use piccolo_schema::ids::Slot;

/// A node's cap as a ratio to its fair share of the slots, as numerator and denominator: 1.10. A
/// lower cap balances better but migrates more when members change (1.05 migrates up to 1.70 x the
/// ideal share).
pub(crate) const CAP_TO_FAIR_SHARE_RATIO: (u128, u128) = (11, 10);

/// The parts of a node that determine its share.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WeightedNode {
    /// Its relative weight; not zero.
    pub(crate) weight: u64,
    /// Its zone, an index below the number of zones.
    pub(crate) zone: usize,
    /// Its worker: the index of the first node that has the same worker and zone.
    pub(crate) worker: usize,
}

/// The most slots that each node may be the primary of: ceil(1.10 x its share by weight).
pub(crate) fn primary_caps(nodes: &[WeightedNode]) -> Vec<u64> {
    let parts: Vec<_> =
        nodes.iter().map(|node| WeightedPart::of(node.weight, 0, SLOT_COUNT)).collect();
    divide_by_weight(FractionalSlotShare::from_slot_count(SLOT_COUNT), &parts)
        .into_iter()
        .map(FractionalSlotShare::slot_cap)
        .collect()
}

/// The most slots that each node may hold a replica of: ceil(1.10 x its share). Each slot has
/// `replicas` replicas, at most `nodes.len()`.
///
/// The share follows the weight as far as possible. No node can hold a slot twice. A zone holds one
/// replica of each slot if there are as many zones as replicas, and at least one if there are
/// fewer. The same goes for a worker.
pub(crate) fn replica_caps(nodes: &[WeightedNode], zones: usize, replicas: usize) -> Vec<u64> {
    let mut tree = vec![BTreeMap::<usize, Vec<usize>>::new(); zones];
    for (index, node) in nodes.iter().enumerate() {
        tree[node.zone].entry(node.worker).or_default().push(index);
    }
    let workers = count_workers(nodes);
    let node_parts = |worker: &[usize]| -> Vec<_> {
        worker.iter().map(|&it| WeightedPart::of(nodes[it].weight, 0, SLOT_COUNT)).collect()
    };
    let worker_parts = |zone: &BTreeMap<usize, Vec<usize>>| -> Vec<_> {
        zone.values().map(|it| failure_domain(&node_parts(it), workers, replicas)).collect()
    };
    let zone_parts: Vec<_> =
        tree.iter().map(|it| failure_domain(&worker_parts(it), zones, replicas)).collect();
    let total = FractionalSlotShare::from_slot_count(SLOT_COUNT * replicas as u64);
    let mut caps = vec![0; nodes.len()];
    for (zone, share) in tree.iter().zip(divide_by_weight(total, &zone_parts)) {
        for (worker, share) in zone.values().zip(divide_by_weight(share, &worker_parts(zone))) {
            for (&node, share) in worker.iter().zip(divide_by_weight(share, &node_parts(worker))) {
                caps[node] = share.slot_cap();
            }
        }
    }
    caps
}

pub(crate) fn count_workers(nodes: &[WeightedNode]) -> usize {
    nodes.iter().enumerate().filter(|(index, node)| node.worker == *index).count()
}

/// One of `domains` zones or workers, which consists of `parts`.
fn failure_domain(parts: &[WeightedPart], domains: usize, replicas: usize) -> WeightedPart {
    let sum = |of: fn(&WeightedPart) -> u128| parts.iter().map(of).sum::<u128>();
    let slots = |repeats: usize| u128::from(SLOT_COUNT) * repeats as u128;
    WeightedPart {
        weight: sum(|it| it.weight),
        slots_min: sum(|it| it.slots_min).max(slots(usize::from(domains <= replicas))),
        slots_max: sum(|it| it.slots_max).min(slots(replicas.saturating_sub(domains) + 1)),
    }
}

const SLOT_COUNT: u64 = Slot::COUNT as u64;

/// An exact number of slots, as a fraction. With floating point, a difference of one bit between
/// two builds would make them disagree about the ring.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct FractionalSlotShare {
    slots_numerator: u128,
    denominator: u128,
}

impl FractionalSlotShare {
    fn from_slot_count(slots: u64) -> Self {
        Self { slots_numerator: u128::from(slots), denominator: 1 }
    }

    /// The most slots that a node with this share may hold: ceil(1.10 x the share), and never more
    /// than there are slots.
    fn slot_cap(self) -> u64 {
        (self.slots_numerator * CAP_TO_FAIR_SHARE_RATIO.0)
            .div_ceil(self.denominator * CAP_TO_FAIR_SHARE_RATIO.1)
            .min(u128::from(SLOT_COUNT)) as u64
    }
}

/// A zone, worker or node in a division by weight. It gets `slots_min ..= slots_max` slots.
#[derive(Clone, Copy, Debug)]
struct WeightedPart {
    weight: u128,
    slots_min: u128,
    slots_max: u128,
}

impl WeightedPart {
    fn of(weight: u64, slots_min: u64, slots_max: u64) -> Self {
        Self {
            weight: u128::from(weight),
            slots_min: u128::from(slots_min),
            slots_max: u128::from(slots_max),
        }
    }
}

/// Divides `total` by weight within each part's bounds. The sum of `slots_min` must be at most
/// `total`, and the sum of `slots_max` at least `total`.
///
/// A part that would leave its bounds is clamped, and the rest is divided again. Each round clamps
/// only the side with the larger total error, since parts on the other side may return within
/// bounds.
fn divide_by_weight(
    total: FractionalSlotShare,
    parts: &[WeightedPart],
) -> Vec<FractionalSlotShare> {
    let mut clamped: Vec<Option<u128>> = vec![None; parts.len()];
    loop {
        let taken: u128 = clamped.iter().flatten().sum();
        let slots = total.slots_numerator - taken * total.denominator;
        let free = || parts.iter().zip(&clamped).filter(|(_, clamped)| clamped.is_none());
        let weights: u128 = free().map(|(part, _)| part.weight).sum();
        // Everything below is in units of 1/of.
        let denominator = total.denominator * weights;
        let over = |part: &WeightedPart| {
            (slots * part.weight).saturating_sub(part.slots_max * denominator)
        };
        let under = |part: &WeightedPart| {
            (part.slots_min * denominator).saturating_sub(slots * part.weight)
        };
        let over_sum: u128 = free().map(|(part, _)| over(part)).sum();
        let under_sum: u128 = free().map(|(part, _)| under(part)).sum();
        if over_sum == 0 && under_sum == 0 {
            let share = |(part, clamped): (&WeightedPart, &Option<u128>)| match *clamped {
                Some(slots_numerator) => FractionalSlotShare { slots_numerator, denominator: 1 },
                None => FractionalSlotShare { slots_numerator: slots * part.weight, denominator },
            };
            return parts.iter().zip(&clamped).map(share).collect();
        }
        for (part, clamped) in
            parts.iter().zip(&mut clamped).filter(|(_, clamped)| clamped.is_none())
        {
            if over_sum >= under_sum && over(part) > 0 {
                *clamped = Some(part.slots_max);
            } else if over_sum < under_sum && under(part) > 0 {
                *clamped = Some(part.slots_min);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(of: &[(u64, usize)]) -> Vec<WeightedNode> {
        of.iter()
            .zip(0..)
            .map(|(&(weight, zone), worker)| WeightedNode { weight, zone, worker })
            .collect()
    }

    #[test]
    fn equal_nodes_are_capped_at_a_tenth_above_the_mean() {
        let five = nodes(&[(1, 0); 5]);
        assert_eq!(primary_caps(&five), [3605; 5]); // ceil(1.1 * 16384 / 5)
        assert_eq!(replica_caps(&five, 1, 3), [10814; 5]); // ceil(1.1 * 3 * 16384 / 5)
    }

    #[test]
    fn weights_divide_the_slots() {
        assert_eq!(primary_caps(&nodes(&[(1, 0), (3, 0)])), [4506, 13517]);
    }

    /// Weight would give the heavy node 20 of every 12 slots; it takes all, the others the rest.
    #[test]
    fn no_node_can_hold_a_slot_twice() {
        let caps = replica_caps(&nodes(&[(10, 0), (1, 0), (1, 0)]), 1, 2);
        assert_eq!(caps, [16384, 9012, 9012]); // ceil(1.1 * 16384 / 2)
    }

    /// Three zones of one, one and four nodes: each zone holds one of three replicas.
    #[test]
    fn zones_outrank_weights() {
        let layout = nodes(&[(1, 0), (1, 1), (1, 2), (1, 2), (1, 2), (1, 2)]);
        let caps = replica_caps(&layout, 3, 3);
        assert_eq!(caps, [16384, 16384, 4506, 4506, 4506, 4506]);
    }

    /// Two zones, three replicas: the zone of one node holds each slot once, the other twice.
    #[test]
    fn with_fewer_zones_than_replicas_each_zone_holds_one_of_each() {
        let caps = replica_caps(&nodes(&[(1, 0), (1, 1), (1, 1), (1, 1), (1, 1)]), 2, 3);
        assert_eq!(caps, [16384, 9012, 9012, 9012, 9012]);
    }

    #[test]
    fn a_division_gives_out_the_total() {
        let parts =
            [WeightedPart::of(5, 0, 4), WeightedPart::of(1, 9, 9), WeightedPart::of(4, 0, 100)];
        let shares = divide_by_weight(FractionalSlotShare::from_slot_count(20), &parts);
        let whole = |slots_numerator| FractionalSlotShare { slots_numerator, denominator: 1 };
        assert_eq!(shares[..2], [whole(4), whole(9)]);
        assert_eq!(shares[2].slots_numerator, 7 * shares[2].denominator);
    }
}
