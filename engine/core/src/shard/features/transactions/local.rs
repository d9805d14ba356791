//! The fast path of a transaction: all its slots are in this shard and have no followers. It then
//! runs at once, without locks, and is one block of the WAL.

use std::ops::Range;

use piccolo_resp::reply::REPLY_BYTES_MAX;
use piccolo_resp::{Reply, value};
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::link::RequestKind;

use super::leader::execution::execution;
use super::per_slot::PerSlot;
use super::queue::{QueuedCommand, WatchedKey};
use crate::shard::env::ShardEnv;
use crate::shard::protocol::{Kind, SlotRequest};
use crate::shard::slots::Slots;

/// Whether the fast path applies to writes in all these slots.
pub(crate) fn can_run_at_once(
    slots: &mut Slots,
    env: &ShardEnv,
    mut used: impl Iterator<Item = (Slot, Database)>,
) -> bool {
    let context = &env.context;
    !context.is_full()
        && !slots.is_turn_budget_exhausted()
        && used.all(|(slot, database)| {
            slots.slot_index_if_fast_path(context, slot, database, true).is_some()
        })
}

/// Checks watched keys whose slots [can run at once](can_run_at_once).
pub(crate) fn has_watched_key_changed(
    slots: &mut Slots,
    env: &mut ShardEnv,
    keys: &[WatchedKey],
) -> bool {
    let Slots { replicas, scripts, .. } = slots;
    PerSlot::new(keys, &[]).requests().into_iter().any(|request| {
        let (SlotRequest { slot, database, kind, body, .. }, mut answer) = (request, Vec::new());
        replicas.mutate_and_replicate(env, replicas.slot_index(slot), |keyspace| {
            keyspace.select(database);
            execution(slot, &body, &mut Vec::new(), scripts).run(
                kind,
                keyspace,
                &mut Reply::new(&mut answer, false),
            );
        });
        value::array_items(&answer).is_none()
    })
}

/// Runs commands whose slots [can run at once](can_run_at_once), as one change for each
/// slot. Returns their replies, and the range of each command's reply. Once the replies exceed
/// `reply_bytes_max`, each further one is an error.
pub(crate) fn run_at_once(
    slots: &mut Slots,
    env: &mut ShardEnv,
    commands: &[&QueuedCommand],
    resp3: bool,
    reply_bytes_max: usize,
) -> (Vec<u8>, Vec<Range<usize>>) {
    for queued in commands {
        env.context.sample_request(queued.database, Kind::Command, &queued.encoded_resp);
    }

    // Commands on different slots commute, so each slot runs all of its own together.
    let used = commands.iter().map(|queued| queued.slot.unwrap_or_default());
    let mut order: Vec<(Slot, u32)> = used.zip(0..).collect();
    order.sort_unstable();
    let (mut replies, mut ranges) = (Vec::new(), vec![0..0; commands.len()]);
    let Slots { replicas, scripts, .. } = slots;
    let mut spans = std::mem::take(&mut replicas.scratch.argument_spans);

    // A power cut keeps or loses a block of the WAL as a whole, which makes the slots atomic.
    replicas.feed.disk.iter_mut().for_each(|disk| disk.wal.keep_in_one_block(true));
    for of_slot in order.chunk_by(|one, next| one.0 == next.0) {
        let (slot, slot_start) = (of_slot[0].0, replies.len());
        replicas.mutate_and_replicate(env, replicas.slot_index(slot), |keyspace| {
            for &(_, position) in of_slot {
                let (queued, start) = (commands[position as usize], replies.len());
                let reply = &mut Reply::new(&mut replies, resp3).after(start - slot_start);
                spans.clear();
                keyspace.select(queued.database);
                execution(slot, &queued.encoded_resp, &mut spans, scripts).run(
                    RequestKind::Command,
                    keyspace,
                    reply,
                );
                let is_over_limit = slot_start > reply_bytes_max;
                if is_over_limit || replies.len() - slot_start > REPLY_BYTES_MAX {
                    replies.truncate(start);
                    let limit = if is_over_limit { reply_bytes_max } else { REPLY_BYTES_MAX };
                    Reply::new(&mut replies, resp3).too_long(limit);
                }
                ranges[position as usize] = start..replies.len();
            }
        });
    }
    replicas.feed.disk.iter_mut().for_each(|disk| disk.wal.keep_in_one_block(false));
    replicas.scratch.recycle_spans(spans);
    replicas.charge_turn(replies.len());
    (replies, ranges)
}
