//! Matches the nodes that join with the absent members whose places they take.

use std::collections::{BTreeMap, BTreeSet};

use piccolo_gossip::{Member, State};
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use super::is_absent;
use crate::node::NodeState;

/// What this node has seen of each member, by name.
#[derive(Debug, Default)]
pub(super) struct Replacements(BTreeMap<String, Sighting>);

#[derive(Debug)]
struct Sighting {
    /// `None` if the member may have joined before this node.
    joined_at: Option<Moment>,
    /// When it was last known to serve.
    served_at: Moment,
}

impl Replacements {
    pub(super) fn observe(&mut self, state: &NodeState, now: Moment) {
        // The name of a member that has left can join again.
        let members = || state.members().filter(|it| it.state.is_live() || is_absent(it));
        for member in members() {
            let is_serving = member.state == State::Alive;
            let answered_at = state.heartbeats.last_answered_send_time(member.id);
            let served_at = answered_at.filter(|_| is_serving).unwrap_or_default();
            if let Some(known) = self.0.get_mut(&member.name) {
                known.served_at = known.served_at.max(served_at);
            } else {
                let joined_at = (state.was_ready && member.state.is_live()).then_some(now);
                self.0.insert(member.name.clone(), Sighting { joined_at, served_at });
            }
        }
        if self.0.len() > members().count() {
            let names: BTreeSet<&String> = members().map(|member| &member.name).collect();
            self.0.retain(|name, _| names.contains(name));
        }
    }

    /// For absent members that are not replaced yet: a node that has joined in their absence, and
    /// replaces no other. The latest absence comes first, since its alerts are the ones that fire.
    pub(super) fn assign(&self, state: &NodeState) -> BTreeMap<NodeId, String> {
        let records = &state.retirements.records;
        let is_replaced =
            |it: &Member| records.get(&it.name).is_some_and(|it| it.replaced_by.is_some());
        let sighted = || state.members().filter_map(|it| Some((it, self.0.get(&it.name)?)));
        let mut absent: Vec<_> =
            sighted().filter(|(it, _)| is_absent(it) && !is_replaced(it)).collect();
        absent.sort_by_key(|(member, seen)| (member.may_hold_data(), seen.served_at));
        let is_used = |name| records.values().any(|it| it.replaced_by.as_ref() == Some(name));
        let mut assigned = BTreeMap::new();
        for (joiner, seen) in sighted().filter(|(it, _)| it.state == State::Alive) {
            let is_earlier = |(_, it): &(_, &Sighting)| Some(it.served_at) < seen.joined_at;
            if let Some(at) = absent.iter().rposition(is_earlier)
                && !is_used(&joiner.name)
            {
                assigned.insert(absent.remove(at).0.id, joiner.name.clone());
            }
        }
        assigned
    }
}
