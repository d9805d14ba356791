//! A leader whose replica is known to be damaged.

use std::time::Duration;

use piccolo_gossip::State::Alive;
use piccolo_ring::group::Step;
use piccolo_ring::placement::{Candidate, Placement};

use super::cluster::{A, B, C, Cluster, slot};
use super::messaging::call_at;
use crate::shard::{Control, TargetPlacement};

#[test]
fn a_damaged_leader_sends_no_snapshot_while_it_can_transfer_leadership() {
    for is_damaged in [false, true] {
        let mut cluster = Cluster::new();
        cluster.set_states(A, [Alive; 3]);
        cluster.add_learner(C, 2);
        cluster.step(A, Step::Promote(C));
        call_at(&mut cluster, A, "SET k v");
        cluster.act(B, |group, _, out| group.refuse_snapshot(out));
        // The scrub, which starts the transfer, is then not due again before the test ends.
        cluster.wait(Duration::from_millis(200));
        let shard = cluster.shard(A);
        let candidates = [A, B, C].map(|id| Candidate {
            name: id.0.to_string(),
            id,
            zone: String::new(),
            weight: 1,
        });
        let target = TargetPlacement {
            placement: Placement::new(&candidates, 3),
            settled: true,
            leaving: false,
        };
        shard.control(Control::Wish(target.into()));
        if is_damaged {
            shard.slots.mark_damaged(&mut shard.env.context, slot());
        }
        cluster.wait(Duration::from_millis(20));
        let snapshots = cluster.shard(A).env.context.counters.snapshots_sent;
        assert_eq!((is_damaged, snapshots), (is_damaged, u64::from(!is_damaged)));
    }
}
