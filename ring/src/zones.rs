//! The zone limit: with three zones or more, none holds a majority of a slot's replicas.

use std::collections::BTreeMap;

/// With fewer zones, one of them holds a majority, or half, whatever the placement.
const ZONES_MIN: usize = 3;

/// The most replicas of a slot that one zone may hold, given the zone of each member. `None` if
/// these members cannot hold `replicas` replicas without a majority in one zone.
pub fn zone_limit<'a>(zones: impl Iterator<Item = &'a str>, replicas: usize) -> Option<usize> {
    let mut members_by_zone: BTreeMap<&str, usize> = BTreeMap::new();
    zones.for_each(|zone| *members_by_zone.entry(zone).or_default() += 1);
    let limit = replicas / 2;
    let capacity: usize = members_by_zone.values().map(|members| limit.min(*members)).sum();
    (members_by_zone.len().min(replicas) >= ZONES_MIN && capacity >= replicas).then_some(limit)
}

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::{NodeId, Slot};

    use super::*;
    use crate::placement::{Candidate, Placement};

    /// A node's id modulo `zones` is its zone.
    fn placement(nodes: u128, zones: u128, replicas: usize) -> Placement {
        let candidate = |id: u128| Candidate {
            name: id.to_string(),
            id: NodeId(id),
            zone: (id % zones).to_string(),
            weight: 1,
        };
        Placement::new(&(1..=nodes).map(candidate).collect::<Vec<_>>(), replicas)
    }

    #[test]
    fn there_is_a_limit_only_if_the_members_can_meet_it() {
        for (zones, replicas, limit) in [
            ("a b c", 3, Some(1)),
            ("a a b b", 3, None),
            ("a b c", 2, None),
            ("a a b b c", 5, Some(2)),
            ("a a a b c", 5, None),
        ] {
            assert_eq!(zone_limit(zones.split(' '), replicas), limit, "{zones}");
        }
    }

    #[test]
    fn the_limit_changes_nothing_for_three_replicas_in_three_zones() {
        let ring = placement(7, 3, 3);
        assert!(ring.ranges().eq(ring.with_zone_limit(1).ranges()));
    }

    #[test]
    fn an_owner_beyond_the_limit_is_replaced_or_left_out() {
        for (zones, replicas, expected) in [(2, 3, 2), (3, 5, 5), (2, 5, 4)] {
            let ring = placement(9, zones, replicas);
            let limited = ring.with_zone_limit(replicas / 2);
            assert_eq!(limited.digest(), ring.digest());
            for slot in Slot::all() {
                let owners = limited.owners(slot);
                assert_eq!((owners.len(), limited.primary(slot)), (expected, ring.primary(slot)));
                let in_zone = |zone| owners.iter().filter(|it| it.0 % zones == zone).count();
                assert!((0..zones).all(|zone| in_zone(zone) <= replicas / 2), "{owners:?}");
            }
        }
    }
}
