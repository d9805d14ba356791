//! What a command without a key asks of every slot: DBSIZE, FLUSHALL, KEYS, RANDOMKEY, SCAN.

use piccolo_schema::features;
use piccolo_schema::ids::Slot;

use super::session::Door;
use crate::command::Sweep;
use crate::resp::{Args, number};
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
    const SYNTAX: &str = "ERR syntax error";
    Ok(match sweep {
        Sweep::DbSize => SweepKind::DbSize,
        Sweep::FlushAll => match args.len() {
            1 => SweepKind::FlushAll,
            2 if args.get(1).eq_ignore_ascii_case(b"sync")
                || args.get(1).eq_ignore_ascii_case(b"async") =>
            {
                SweepKind::FlushAll
            }
            _ => return Err(SYNTAX),
        },
        Sweep::Keys => SweepKind::Keys { pattern: args.get(1).to_vec() },
        // Different for every command, the same in a replay.
        Sweep::RandomKey => SweepKind::RandomKey {
            seed: context.hasher.hash(&context.counters.commands.to_le_bytes()),
        },
        Sweep::Scan => {
            let cursor = cursor(args.get(1)).ok_or("ERR invalid cursor")?;
            let (mut count, mut filter) = (Some(10), Vec::new());
            let mut rest = args.iter().skip(2);
            while let (Some(option), value) = (rest.next(), rest.next()) {
                let value = value.ok_or(SYNTAX)?;
                if option.eq_ignore_ascii_case(b"count") {
                    let given = number::parse_i64(value)
                        .ok_or("ERR value is not an integer or out of range")?;
                    count = usize::try_from(given).ok().filter(|count| *count > 0);
                    let Some(_) = count else { return Err(SYNTAX) };
                } else if option.eq_ignore_ascii_case(b"match")
                    || option.eq_ignore_ascii_case(b"type")
                {
                    filter.extend([option.to_vec(), value.to_vec()]);
                } else {
                    return Err(SYNTAX);
                }
            }
            scan_page(context, cursor, count.unwrap_or(10), filter)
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

/// A cursor as Redis reads it: nothing is 0, and a negative one lies behind every key.
fn cursor(text: &[u8]) -> Option<u64> {
    match text {
        b"" => Some(0),
        [b'-', digits @ ..] => number::parse_u64(digits).map(u64::wrapping_neg),
        _ => number::parse_u64(text),
    }
}
