//! Reports what the cluster lacks to place its replicas: memory, or a zone.

use std::collections::BTreeSet;

use piccolo_admin_api::shortage::{NodeWithoutRoom, Shortage};
use piccolo_schema::ids::Slot;

use super::{NodeAction, NodeState, Outputs};

/// Which shortages are in the log. Each is logged once for as long as it lasts.
#[derive(Debug, Default)]
pub(super) struct LoggedShortages {
    memory: bool,
    zone: bool,
}

impl LoggedShortages {
    /// Warns when this node `has_refused` replicas, and when a zone is absent.
    pub(super) fn log(&mut self, state: &NodeState, log: &mut Outputs, has_refused: bool) {
        self.memory &= has_refused;
        if has_refused
            && !self.memory
            && state.shard_totals.missing == 0
            && let Some(advice) = lasting_memory_shortage(state)
        {
            self.memory = true;
            log.push(NodeAction::Warn(advice));
        }
        let lacks_zone = !absent_zones(state).is_empty();
        if lacks_zone && !self.zone {
            log.extend(shortage(state).zone_advice().map(NodeAction::Warn));
        }
        self.zone = lacks_zone;
    }
}

pub(super) fn shortage(state: &NodeState) -> Shortage {
    let mut shortage = Shortage::default();
    for (id, report) in state.reports().filter(|(_, it)| it.refused_slots > 0) {
        let (slots, bytes) = (report.refused_slots.into(), report.refused_bytes);
        let member = state.members.node(id).filter(|it| it.state.is_live());
        shortage.nodes.extend(
            member.map(|it| NodeWithoutRoom::new(it.name.clone(), it.zone.clone(), slots, bytes)),
        );
    }
    shortage.nodes.sort_by(|a, b| a.name.cmp(&b.name));
    shortage.absent_zones = absent_zones(state);
    shortage
}

/// The advice for lacking memory, once all replicas that fit have migrated.
pub(super) fn lasting_memory_shortage(state: &NodeState) -> Option<String> {
    let is_migrating =
        state.are_others_migrating() || state.reports().next().is_some_and(|(_, own)| own.left > 0);
    shortage(state).memory_advice().filter(|_| state.target.settled && !is_migrating)
}

/// The zones that are not on the ring and have no live member, if slots lack replicas for that.
fn absent_zones(state: &NodeState) -> Vec<String> {
    let placement = &state.target.placement;
    if placement.zone_limit().is_none()
        || !(1..placement.replicas()).contains(&placement.owners(Slot::default()).len())
    {
        return Vec::new();
    }
    let holders = || state.slot_holders(state.last_tick);
    let mut zones: BTreeSet<&String> = holders().map(|it| &it.zone).collect();
    let live = holders().filter(|it| it.state.is_live()).map(|it| &it.zone);
    for zone in placement.candidates().iter().map(|it| &it.zone).chain(live) {
        zones.remove(zone);
    }
    zones.into_iter().cloned().collect()
}
