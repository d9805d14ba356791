//! The settings and the slots of the sweeps for DBSIZE, FLUSHALL, KEYS, RANDOMKEY and SCAN.

use piccolo_schema::ids::Slot;
use piccolo_store::slot_set::SlotSet;

use super::SweepSettings;
use crate::shard::clients::session::ListenerKind;
use crate::shard::clients::topology::listed_node;
use crate::shard::context::Context;
use crate::shard::slots::Slots;

/// What a sweep that starts now needs to know of this shard.
pub(crate) fn sweep_settings(context: &Context) -> SweepSettings {
    SweepSettings {
        keys_per_slot: average_keys_per_slot(context),
        seeds: (context.attempt_ids.clone(), context.hasher),
    }
}

/// The slots that a command without a key covers: all (`None`), or on the cluster port those that
/// are listed under this node.
pub(crate) fn swept_slots(
    slots: &Slots,
    context: &Context,
    listener_kind: ListenerKind,
) -> Option<SlotSet> {
    (listener_kind == ListenerKind::Cluster).then(|| {
        if context.conditions.slot_listing.is_none() {
            return slots.routes.slots_by_leader().get(&context.me).cloned().unwrap_or_default();
        }
        let is_swept =
            |&slot: &Slot| listed_node(context, slot, slots.routes.get(slot).leader) == context.me;
        Slot::all().filter(is_swept).collect()
    })
}

/// Average number of keys in the slots that this shard leads, or else in those that it follows.
fn average_keys_per_slot(context: &Context) -> usize {
    let totals = &context.counters.entry_and_byte_totals;
    match context.counters.slots_led {
        0 => (totals.led() + totals.followed()) / (context.report.replicas as usize).max(1),
        led => totals.led() / led as usize,
    }
}
