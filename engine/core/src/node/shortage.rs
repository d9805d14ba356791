//! Reports what the cluster lacks to place its replicas: memory, or a zone.

use std::collections::BTreeSet;

use piccolo_admin_api::shortage::{NodeWithoutRoom, Shortage};
use piccolo_schema::ids::Slot;

use super::{Node, NodeAction};

/// Which shortages are in the log. Each is logged once for as long as it lasts.
#[derive(Debug, Default)]
pub(super) struct LoggedShortages {
    memory: bool,
    zone: bool,
}

impl Node {
    /// What the cluster lacks, by the reports of the live members.
    pub fn shortage(&self) -> Shortage {
        let mut shortage = Shortage::default();
        for (id, report) in self.node_reports().filter(|(_, it)| it.refused_slots > 0) {
            let (slots, bytes) = (report.refused_slots.into(), report.refused_bytes);
            let member = self.members.node(id).filter(|it| it.state.is_live());
            shortage
                .nodes
                .extend(member.map(|it| {
                    NodeWithoutRoom::new(it.name.clone(), it.zone.clone(), slots, bytes)
                }));
        }
        shortage.nodes.sort_by(|a, b| a.name.cmp(&b.name));
        shortage.absent_zones = self.absent_zones();
        shortage
    }

    /// The advice for lacking memory, once all replicas that fit have migrated.
    pub(super) fn lasting_memory_shortage(&self) -> Option<String> {
        let is_migrating = self.are_others_migrating()
            || self.node_reports().next().is_some_and(|(_, own)| own.left > 0);
        self.shortage().memory_advice().filter(|_| self.target.settled && !is_migrating)
    }

    /// Warns when this node `has_refused` replicas, and when a zone is absent.
    pub(super) fn log_shortages(&mut self, has_refused: bool) {
        self.logged_shortages.memory &= has_refused;
        if has_refused
            && !self.logged_shortages.memory
            && self.shard_totals.missing == 0
            && let Some(advice) = self.lasting_memory_shortage()
        {
            self.logged_shortages.memory = true;
            self.actions.push_back(NodeAction::Warn(advice));
        }
        let lacks_zone = !self.absent_zones().is_empty();
        if lacks_zone && !self.logged_shortages.zone {
            self.actions.extend(self.shortage().zone_advice().map(NodeAction::Warn));
        }
        self.logged_shortages.zone = lacks_zone;
    }

    /// The zones that are not on the ring and have no live member, if slots lack replicas for that.
    fn absent_zones(&self) -> Vec<String> {
        let placement = &self.target.placement;
        if placement.zone_limit().is_none()
            || !(1..placement.replicas()).contains(&placement.owners(Slot::default()).len())
        {
            return Vec::new();
        }
        let holders = || self.slot_holders(self.last_tick);
        let mut zones: BTreeSet<&String> = holders().map(|it| &it.zone).collect();
        let live = holders().filter(|it| it.state.is_live()).map(|it| &it.zone);
        for zone in placement.candidates().iter().map(|it| &it.zone).chain(live) {
            zones.remove(zone);
        }
        zones.into_iter().cloned().collect()
    }
}
