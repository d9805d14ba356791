//! The fast path of a transaction: all its slots are in this shard and have no followers. It then
//! runs at once, without locks, and is one block of the WAL.

use std::ops::Range;

use piccolo_resp::reply::REPLY_BYTES_MAX;
use piccolo_resp::{Reply, value};
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::link::RequestKind;

use super::execution::execution;
use crate::shard::env::ShardEnv;
use crate::shard::features::transactions::per_slot::PerSlot;
use crate::shard::features::transactions::queue::{QueuedCommand, WatchedKey};
use crate::shard::protocol::Kind;
use crate::shard::protocol::SlotRequest;
use crate::shard::replicas::Slots;

impl Slots {
    /// Whether the fast path applies to writes in all these slots.
    pub(crate) fn can_run_at_once(
        &mut self,
        env: &ShardEnv,
        mut slots: impl Iterator<Item = (Slot, Database)>,
    ) -> bool {
        let context = &env.context;
        !context.is_full()
            && !self.is_turn_budget_exhausted()
            && slots.all(|(slot, database)| {
                self.slot_index_if_fast_path(context, slot, database, true).is_some()
            })
    }

    /// Checks watched keys whose slots [can run at once](Self::can_run_at_once).
    pub(crate) fn has_watched_key_changed(
        &mut self,
        env: &mut ShardEnv,
        keys: &[WatchedKey],
    ) -> bool {
        PerSlot::new(keys, &[]).requests().into_iter().any(|request| {
            let (SlotRequest { slot, database, kind, body, .. }, mut answer) =
                (request, Vec::new());
            self.mutate_and_replicate(env, self.slot_index(slot), |keyspace, scripts| {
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

    /// Runs commands whose slots [can run at once](Self::can_run_at_once), as one change for each
    /// slot. Returns their replies, and the range of each command's reply. Once the replies exceed
    /// `reply_bytes_max`, each further one is an error.
    pub(crate) fn run_at_once(
        &mut self,
        env: &mut ShardEnv,
        commands: &[&QueuedCommand],
        resp3: bool,
        reply_bytes_max: usize,
    ) -> (Vec<u8>, Vec<Range<usize>>) {
        for queued in commands {
            env.context.sample_request(queued.database, Kind::Command, &queued.encoded_resp);
        }
        let slots = commands.iter().map(|queued| queued.slot.unwrap_or_default());
        let mut order: Vec<(Slot, u32)> = slots.zip(0..).collect();
        order.sort_unstable();
        let (mut replies, mut ranges) = (Vec::new(), vec![0..0; commands.len()]);
        let mut spans = std::mem::take(&mut self.scratch.argument_spans);
        self.feed.disk.iter_mut().for_each(|disk| disk.wal.keep_in_one_block(true));
        for of_slot in order.chunk_by(|one, next| one.0 == next.0) {
            let (slot, slot_start) = (of_slot[0].0, replies.len());
            self.mutate_and_replicate(env, self.slot_index(slot), |keyspace, scripts| {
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
        self.feed.disk.iter_mut().for_each(|disk| disk.wal.keep_in_one_block(false));
        self.scratch.recycle_spans(spans);
        self.held_requests.budget.spend(replies.len());
        (replies, ranges)
    }
}
