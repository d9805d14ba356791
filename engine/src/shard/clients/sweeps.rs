//! What a command without a key asks of every slot: DBSIZE, FLUSHALL, KEYS, RANDOMKEY, SCAN.

use piccolo_schema::features;
use piccolo_schema::ids::Slot;

use super::session::Door;
use crate::command::Sweep;
use crate::command::sweep_options::{ScanOptions, flush_mode};
use crate::resp::Args;
use crate::shard::context::Context;
use crate::shard::slots::Slots;
use crate::shard::task;
use crate::shard::task::SweepKind;
use crate::slot_set::SlotSet;

/// What is asked, or what is wrong with the arguments.
pub(crate) fn sweep_kind(
    context: &Context,
    sweep: Sweep,
    args: &Args<'_>,
) -> Result<SweepKind, &'static str> {
    Ok(match sweep {
        Sweep::DbSize => SweepKind::DbSize,
        Sweep::FlushAll if context.members.have_databases() => {
            flush_mode(args, 1).map(|()| SweepKind::FlushAll)?
        }
        Sweep::FlushAll | Sweep::FlushDb => flush_mode(args, 1).map(|()| SweepKind::FlushDb)?,
        Sweep::Keys => SweepKind::Keys { pattern: args.get(1).to_vec() },
        // Different for every command, the same in a replay.
        Sweep::RandomKey => SweepKind::RandomKey {
            seed: context.hasher.hash(&context.counters.commands.to_le_bytes()),
        },
        Sweep::Scan => {
            let ScanOptions { cursor, count, filter } = ScanOptions::parse(args)?;
            scan_page(context, cursor, count, filter.into_iter().map(<[u8]>::to_vec).collect())
        }
    })
}

/// What a command without a key is about at a door: every slot, or those led by this node.
pub(crate) fn swept_slots(slots: &Slots, context: &Context, door: Door) -> Option<SlotSet> {
    (door == Door::Cluster)
        .then(|| Slot::all().filter(|slot| slots.routes.get(*slot).leader == context.me).collect())
}

/// The next page of a scan that goes on from the cursor given.
pub(super) fn scan_page(
    context: &Context,
    from: u64,
    count: usize,
    filter: Vec<Vec<u8>>,
) -> SweepKind {
    let short = context.members.features & features::SHORT_CURSORS != 0;
    let (from, slot_keys) = (task::Cursor::read(from), slot_keys(context));
    SweepKind::Scan(task::Scan { from, count, filter, slot_keys, short })
}

/// Keys of a slot led here, on average.
fn slot_keys(context: &Context) -> usize {
    context.counters.tally.led() / (context.counters.slots_led as usize).max(1)
}
