//! Builds the sweep over all slots for DBSIZE, FLUSHALL, KEYS, RANDOMKEY and SCAN.

use piccolo_command::Sweep;
use piccolo_command::sweep::{ScanOptions, check_flush_mode};
use piccolo_resp::Args;
use piccolo_schema::features;
use piccolo_schema::ids::Slot;
use piccolo_store::slot_set::SlotSet;

use crate::shard::clients::session::ListenerKind;
use crate::shard::context::Context;
use crate::shard::slots::Slots;
use crate::shard::task;
use crate::shard::task::SweepKind;

/// The sweep for a command, or the error in its arguments.
pub(crate) fn sweep_kind(
    context: &Context,
    sweep: Sweep,
    args: &Args<'_>,
) -> Result<SweepKind, &'static str> {
    Ok(match sweep {
        Sweep::DbSize => SweepKind::DbSize,
        Sweep::FlushAll if context.members.all_support_databases() => {
            check_flush_mode(args, 1).map(|()| SweepKind::FlushAll)?
        }
        Sweep::FlushAll | Sweep::FlushDb => {
            check_flush_mode(args, 1).map(|()| SweepKind::FlushDb)?
        }
        Sweep::Keys => SweepKind::Keys { pattern: args.get(1).to_vec() },
        // Differs for every command, but is deterministic for replays.
        Sweep::RandomKey => SweepKind::RandomKey {
            seed: context.hasher.hash(&context.counters.commands.to_le_bytes()),
        },
        Sweep::Scan => {
            let ScanOptions { cursor, count, match_and_type_args } = ScanOptions::parse(args)?;
            scan_page(
                context,
                cursor,
                count,
                match_and_type_args.into_iter().map(<[u8]>::to_vec).collect(),
            )
        }
    })
}

/// The slots that a command without a key covers: all (`None`), or on the cluster port those that
/// this node leads.
pub(crate) fn swept_slots(
    slots: &Slots,
    context: &Context,
    listener_kind: ListenerKind,
) -> Option<SlotSet> {
    (listener_kind == ListenerKind::Cluster)
        .then(|| Slot::all().filter(|slot| slots.routes.get(*slot).leader == context.me).collect())
}

/// The sweep for the next page of a scan, from cursor `from`.
pub(crate) fn scan_page(
    context: &Context,
    from: u64,
    keys_wanted: usize,
    filter_args: Vec<Vec<u8>>,
) -> SweepKind {
    let allows_short_cursor = context.members.features & features::SHORT_CURSORS != 0;
    let (start_cursor, keys_per_slot) =
        (task::Cursor::decode(from), average_keys_per_led_slot(context));
    SweepKind::Scan(task::Scan {
        start_cursor,
        keys_wanted,
        filter_args,
        keys_per_slot,
        allows_short_cursor,
    })
}

/// Average number of keys in the slots that this shard leads.
fn average_keys_per_led_slot(context: &Context) -> usize {
    context.counters.entry_and_byte_totals.led() / (context.counters.slots_led as usize).max(1)
}
