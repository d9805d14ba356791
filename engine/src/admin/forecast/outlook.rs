//! The forecast of survival as the node reports it: only promises that the node can check.

use std::collections::BTreeSet;

use piccolo_admin_api::forecast::{Loss, Survival};
use piccolo_admin_api::health::ClusterReply;
use piccolo_admin_api::summary::members_lacking_zone;
use piccolo_schema::ids::Slot;

use super::Forecast;

/// With fewer replicas or nodes, the loss of one may leave no majority.
const FAILOVER_COUNT_MIN: usize = 3;

impl Forecast<'_> {
    /// Ignores the memory limits, which spares the search for room for each lost replica. That
    /// search decides only whether a loss is repaired, and its time grows with the nodes.
    pub(in crate::admin) fn without_memory_limits(mut self) -> Self {
        for node in &mut self.nodes {
            node.health.memory_limit_bytes = 0;
        }
        self
    }

    /// [`Self::survival`] with its conclusions. `None` instead of a promise while slots are not
    /// served, because the forecast assumes that each has a quorum now.
    pub(in crate::admin) fn outlook(&self, cluster: &ClusterReply) -> Option<Survival> {
        let is_served = cluster.slots_served() == u32::from(Slot::COUNT);
        let mut survival = self.survival().filter(|it| is_served || !it.node.keeps_majorities)?;
        let has_failover = (self.is_cache || self.replicas() >= FAILOVER_COUNT_MIN)
            && self.counted_members().count() >= FAILOVER_COUNT_MIN;
        let zones: BTreeSet<_> = self.counted_members().map(|it| &it.zone).collect();
        let workers: BTreeSet<_> = self.nodes.iter().map(|it| &it.worker).collect();
        let conclude = |loss: &mut Loss, has_others: bool| {
            let do_slots_serve =
                if self.is_cache { loss.keeps_member_quorum } else { loss.keeps_majorities };
            loss.is_survived = do_slots_serve && !loss.loses_user_quorum;
            loss.should_be_survived = has_failover && has_others;
        };
        conclude(&mut survival.node, true);
        survival.worker.iter_mut().for_each(|loss| conclude(loss, workers.len() > 1));
        if let Some(loss) = &mut survival.zone {
            conclude(loss, zones.len() > 1);
            // Placement takes such nodes for a zone of their own, but they may be in any zone.
            if let Some(subject) = members_lacking_zone(self.status.members.iter())
                && loss.is_survived
            {
                (loss.is_survived, loss.keeps_majorities, loss.repairs) = (false, false, false);
                loss.keeps_member_quorum = false;
                loss.text = format!("unknown, {subject}: give every node one");
            }
        }
        Some(survival)
    }
}

#[cfg(test)]
mod tests {
    use piccolo_admin_api::status::{SlotRangeStatus, Status};

    use super::*;
    use crate::admin::Diagnostics;
    use crate::admin::forecast::tests::cluster;

    fn zone_loss(zones: &str) -> Loss {
        let leader = Some("n0".into());
        let slots = vec![SlotRangeStatus { first: 0, last: Slot::COUNT - 1, leader }];
        let status = Status { slots, ..cluster(zones, 10) };
        let forecast = Forecast::of(&status, &Diagnostics::default());
        forecast.outlook(&ClusterReply::of(&status)).unwrap().zone.unwrap()
    }

    #[test]
    fn only_a_cluster_in_several_zones_should_survive_the_loss_of_one() {
        for (zones, expected) in
            [("abc", (true, true)), ("aab", (true, false)), ("aaa", (false, false))]
        {
            let loss = zone_loss(zones);
            assert_eq!((loss.should_be_survived, loss.is_survived), expected, "{zones}");
        }
    }

    #[test]
    fn a_node_without_a_zone_voids_the_promise_for_zones() {
        let loss = zone_loss("abc-");
        assert!(loss.should_be_survived && !loss.is_survived && !loss.keeps_majorities);
        assert_eq!(loss.text, "unknown, n3 has no --zone: give every node one");
    }
}
