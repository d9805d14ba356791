//! Workers: machines that may run several nodes. Unlike a zone, a worker has no limit, so replicas
//! share one if no other is left.

use std::collections::BTreeMap;

use piccolo_schema::ids::NodeId;

use crate::assignment::{Member, replica_caps};
use crate::placement::Candidate;

/// The part of its limit that a node with an enlarged share keeps free, for the writes that arrive
/// while the extra replicas migrate away.
const HEADROOM_PERCENT: u64 = 20;
/// The rate of writes does not shrink with the limit.
const HEADROOM_BYTES_MIN: u64 = 32 << 20;

/// The worker of each node. A node without an entry has a worker of its own.
pub type Workers = BTreeMap<NodeId, String>;

/// The nodes that get a larger share because of `workers`, with the most slots that each may hold.
/// There are none if the nodes are spread evenly.
pub fn enlarged_shares(
    candidates: &[Candidate],
    replicas: usize,
    workers: &Workers,
) -> Vec<(NodeId, u64)> {
    let weighted = || candidates.iter().filter(|it| it.weight > 0);
    let caps = |workers: &Workers| {
        let members: Vec<_> = weighted().map(|it| Member::of(it, workers)).collect();
        replica_caps(&members, replicas.min(members.len()))
    };
    let shares = weighted().zip(caps(workers)).zip(caps(&Workers::new()));
    shares
        .filter_map(|((node, with), without)| (with > without).then_some((node.id, with)))
        .collect()
}

/// `bytes` in percent of what an enlarged share may take of a node's limit, which is 0 for none.
pub fn usage_percent(bytes: u64, limit_bytes: u64) -> u64 {
    if limit_bytes == 0 {
        return 0;
    }
    let headroom = (limit_bytes / 100 * HEADROOM_PERCENT).max(HEADROOM_BYTES_MIN);
    bytes.saturating_mul(100).checked_div(limit_bytes.saturating_sub(headroom)).unwrap_or(100)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::placement::Placement;

    /// Each word is a node's worker, whose first letter is the zone.
    fn nodes(layout: &str) -> (Vec<Candidate>, Workers) {
        let node = |(worker, number): (&str, u128)| {
            let (name, id) = (format!("db-{number}"), NodeId(number));
            (Candidate { name, id, zone: worker[..1].into(), weight: 1 }, (id, worker.to_owned()))
        };
        layout.split(' ').zip(0..).map(node).unzip()
    }

    #[test]
    fn replicas_use_as_many_zones_and_workers_as_possible() {
        for layout in
            ["a1 a2 a3 a1 a2", "a1 a1 a1 a2", "a1 a1 a2 a2 b1 b1", "a1 a1 a1 a2 b1 b2 c1 c1"]
        {
            let (candidates, workers) = nodes(layout);
            let all: Vec<_> = workers.keys().copied().collect();
            let domains = |nodes: &[NodeId]| {
                [1, 2].map(|end| {
                    nodes.iter().map(|it| &workers[it][..end]).collect::<BTreeSet<_>>().len()
                })
            };
            for replicas in 1..=5 {
                for (_, owners) in Placement::on_workers(&candidates, replicas, &workers).ranges() {
                    assert_eq!(owners.len(), replicas.min(all.len()));
                    assert_eq!(
                        domains(owners),
                        domains(&all).map(|it| it.min(replicas)),
                        "{layout}"
                    );
                }
            }
        }
    }

    #[test]
    fn no_replica_moves_where_workers_make_no_difference() {
        for layout in ["a1 a1 a1 a1 a1", "a1 a2 a3 a4 a5", "a1 a1 a2 b1 b1 c1"] {
            let (candidates, workers) = nodes(layout);
            let placed = Placement::on_workers(&candidates, 3, &workers);
            assert!(placed.ranges().eq(Placement::new(&candidates, 3).ranges()), "{layout}");
        }
    }

    #[test]
    fn only_uneven_workers_enlarge_a_share() {
        let enlarged = |layout| {
            let (candidates, workers) = nodes(layout);
            enlarged_shares(&candidates, 3, &workers)
        };
        assert_eq!(enlarged("a1 a2 a3 a1 a2"), [(NodeId(2), 16384)]);
        assert_eq!(enlarged("a1 a2 a3 a1 a2 a3"), []);
        assert_eq!(enlarged("a1 a1 a1 a1"), []);
    }
}
