//! The settings and the slots of the sweeps for DBSIZE, FLUSHALL, KEYS, RANDOMKEY and SCAN.

use piccolo_schema::ids::Slot;
use piccolo_schema::key_slot::{hashtag, slot_of};
use piccolo_store::slot_set::SlotSet;

use super::{SweepKind, SweepSettings};
use crate::shard::clients::session::ListenerKind;
use crate::shard::clients::topology::{listed_node, sweeping_node};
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
/// are listed under this node. Clients route a pattern by its hashtag.
pub(crate) fn swept_slots(
    slots: &Slots,
    context: &Context,
    listener_kind: ListenerKind,
    kind: &SweepKind,
) -> Option<SlotSet> {
    (listener_kind == ListenerKind::Cluster).then(|| {
        if context.conditions.slot_listing.is_none() {
            return slots.routes.slots_by_leader().get(&context.me).cloned().unwrap_or_default();
        }
        let tagged = pattern_of(kind).filter(|it| hashtag(it) != *it).map(slot_of);
        let is_swept = |&slot: &Slot| {
            let leader = slots.routes.get(slot).leader;
            sweeping_node(context, slot, leader) == context.me
                || tagged == Some(slot) && listed_node(context, slot, leader) == context.me
        };
        Slot::all().filter(is_swept).collect()
    })
}

fn pattern_of(kind: &SweepKind) -> Option<&[u8]> {
    match kind {
        SweepKind::Keys { pattern } => Some(pattern),
        SweepKind::Scan(scan) => {
            let mut options = scan.filter_args.chunks_exact(2);
            options.rfind(|it| it[0].eq_ignore_ascii_case(b"match")).map(|it| &it[1][..])
        }
        _ => None,
    }
}

/// Average number of keys in the slots that this shard leads, or else in those that it follows.
fn average_keys_per_slot(context: &Context) -> usize {
    let totals = &context.counters.entry_and_byte_totals;
    match context.counters.slots_led {
        0 => (totals.led() + totals.followed()) / (context.report.replicas as usize).max(1),
        led => totals.led() / led as usize,
    }
}
