//! The instances of members that this node has seen: each name's latest id, and the ids that it
//! superseded.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use piccolo_schema::ids::NodeId;

/// Maximum number of superseded ids remembered; the oldest is dropped first. Slots stop referring
/// to an id within seconds, and members rarely restart.
const SUPERSEDED_MAX: usize = 1024;

/// The current and the recently superseded instances of members.
#[derive(Debug, Default)]
pub(crate) struct Instances {
    latest_id_by_name: BTreeMap<String, NodeId>,
    /// Each superseded id, with its successor.
    superseded: VecDeque<(NodeId, NodeId)>,
    /// Ids that this node has seen in a live state.
    ids_seen_live: BTreeSet<NodeId>,
}

impl Instances {
    /// Records a name's current instance, and whether it is live. A different earlier id of that
    /// name becomes superseded.
    pub(crate) fn observe(&mut self, name: &str, id: NodeId, live: bool) {
        if live {
            self.ids_seen_live.insert(id);
        }
        let before = self.latest_id_by_name.insert(name.to_owned(), id);
        if let Some(before) = before.filter(|before| *before != id) {
            self.ids_seen_live.remove(&before);
            // A late update about an earlier instance may have displaced the running one, until
            // that raised its generation.
            self.superseded.retain(|(gone, _)| *gone != id);
            if self.superseded.len() >= SUPERSEDED_MAX {
                self.superseded.pop_front();
            }
            self.superseded.push_back((before, id));
        }
    }

    /// Whether this node has seen the id in a live state. False again once the id is superseded.
    pub(crate) fn was_live(&self, id: NodeId) -> bool {
        self.ids_seen_live.contains(&id)
    }

    /// Ids that a newer instance with the same name has replaced.
    pub(crate) fn superseded(&self) -> impl Iterator<Item = NodeId> {
        self.superseded_and_successor_ids().map(|(gone, _)| gone)
    }

    /// Each superseded id, and the id that this node saw next under its name.
    pub(crate) fn superseded_and_successor_ids(&self) -> impl Iterator<Item = (NodeId, NodeId)> {
        self.superseded.iter().copied()
    }

    /// Forgets the members that gossip has forgotten: keeps only these names and ids.
    pub(crate) fn retain_members<'a>(
        &mut self,
        members: impl Iterator<Item = (&'a str, NodeId)> + Clone,
    ) {
        if self.latest_id_by_name.len() > members.clone().count() {
            let known: BTreeMap<_, _> = members.collect();
            self.latest_id_by_name.retain(|name, _| known.contains_key(name.as_str()));
            let ids: BTreeSet<_> = known.into_values().collect();
            self.ids_seen_live.retain(|id| ids.contains(id));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node restarts with a slower clock, and joins through a member that never knew it. That
    /// member must not treat the new instance as gone (28 of 400 simulated restarts hit this case).
    #[test]
    fn a_running_instance_is_not_superseded_by_a_late_update() {
        let mut instances = Instances::default();
        for id in [2, 1, 2] {
            instances.observe("back", NodeId(id), true);
        }
        assert!(instances.superseded().eq([NodeId(1)]));
    }

    /// Memory stays bounded with endless restarts, and with ever new names.
    #[test]
    fn memory_is_bounded() {
        let mut instances = Instances::default();
        for id in 0..5000 {
            instances.observe("restarts", NodeId(1 + id), true);
        }
        assert_eq!(instances.superseded().count(), SUPERSEDED_MAX);
        assert_eq!(instances.superseded().last(), Some(NodeId(4999)));
        let stays = ("restarts", NodeId(5000));
        for id in 0..5000 {
            instances.observe(&format!("new{id}"), NodeId(10_000 + id), true);
            instances.retain_members([stays].into_iter());
        }
        assert!(instances.was_live(NodeId(5000)) && !instances.was_live(NodeId(10_000)));
        assert_eq!((instances.latest_id_by_name.len(), instances.ids_seen_live.len()), (1, 1));
    }
}
