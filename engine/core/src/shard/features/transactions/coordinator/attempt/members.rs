//! What a batch needs to know of its attempt between two members.

use std::collections::BTreeMap;

use piccolo_schema::ids::Slot;

use super::Attempt;
use crate::shard::protocol::step::AttemptId;

impl Attempt {
    pub(crate) fn id(&self) -> AttemptId {
        self.id
    }

    pub(crate) fn has_written(&self, slot: Slot) -> bool {
        self.participants.get(&slot).is_some_and(|it| it.has_writes)
    }

    /// The slots that have had a step since `step_counts` were last updated, which this does.
    pub(crate) fn slots_used_since(&self, step_counts: &mut BTreeMap<Slot, u32>) -> Vec<Slot> {
        let counts = self.participants.iter().map(|(slot, it)| (*slot, it.step_count));
        let changed =
            counts.filter(|&(slot, count)| step_counts.insert(slot, count) != Some(count));
        changed.map(|(slot, _)| slot).collect()
    }
}
