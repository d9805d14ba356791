//! The target owners of a slot: the ring's choice, except members too old for the slot's data.

use std::borrow::Cow;

use piccolo_gossip::State;
use piccolo_schema::ids::{NodeId, Slot};

use super::Slots;
use crate::shard::context::Context;

impl Slots {
    /// The nodes that should hold a slot, its preferred leader first. A member that would lose
    /// entries is replaced by another, and every node picks the same replacement.
    pub(crate) fn owners<'a>(&self, context: &'a Context, slot: Slot) -> Cow<'a, [NodeId]> {
        let (members, target_owners) = (&context.members, context.target.placement.owners(slot));
        if !target_owners.iter().any(|node| self.is_too_new_for(context, slot, *node)) {
            return target_owners.into();
        }
        let rotated = members.nodes.iter().cycle().skip(slot.index() % members.nodes.len());
        let others = rotated.take(members.nodes.len()).filter(|node| {
            node.state.is_live()
                && node.state != State::Leaving
                && node.weight > 0
                && !target_owners.contains(&node.id)
        });
        let all = target_owners.iter().copied().chain(others.map(|node| node.id));
        all.filter(|node| !members.old.contains(node)).take(target_owners.len()).collect()
    }

    /// Whether a slot holds data that an older node may not support, and would lose.
    pub(crate) fn is_too_new_for(
        &self,
        Context { members, hasher, .. }: &Context,
        slot: Slot,
        node: NodeId,
    ) -> bool {
        let tables = &self.local_slots[self.slot_index(slot)].table;
        members.old.contains(&node)
            && (!members.all_support_databases() && tables.next_from(1).is_some()
                || tables.has_collections(hasher))
    }
}
