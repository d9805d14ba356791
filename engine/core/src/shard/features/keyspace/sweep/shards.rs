//! A shard sweep: one request to each shard, about a set of slots.
//!
//! Each slot is in the request of only one node, so no key is counted twice while leaders change.
//! A slot that no answer covers stays in the set, so correctness needs no answer.

use std::collections::BTreeMap;

use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::shard_message::ShardMessage;
use piccolo_schema::shard_message::shard_sweep::{ShardSweep, SweepRead};
use piccolo_store::slot_set::SlotSet;

use crate::shard::protocol::message::decode_answer;
use crate::shard::runtime::forwarding::direct::Target;
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::{call, shard_query, task};

/// The sum of the shards' answers.
#[derive(Debug, Default)]
pub(super) struct Swept {
    pub(super) slot_count: usize,
    pub(super) key_count: u64,
    pub(super) matches: Vec<(Slot, Vec<u8>)>,
    /// Some shard has stopped at its limit.
    pub(super) is_partial: bool,
    /// Some shard has not answered, so a further sweep would probably wait for it too.
    pub(super) has_failed: bool,
}

/// Reads `slots` at their shards, and removes those that need no further request.
pub(super) async fn sweep_shards(
    read: &SweepRead,
    database: Database,
    slots: &mut SlotSet,
) -> Swept {
    let by_leader: Vec<_> = with_shard(|shard| {
        let all = shard.slots.routes.slots_by_leader().iter();
        all.map(|(node, led)| (*node, led.intersection(slots))).collect()
    });
    let mut requests = BTreeMap::new();
    for (node, led) in by_leader.into_iter().filter(|(_, led)| !led.is_empty()) {
        let sweep = ShardSweep { read: read.clone(), database, slots: led.to_bitmap() };
        let body = ShardMessage::Sweep(sweep).encode();
        for shard in 0..with_shard(|it| shard_query::shard_count(it, node)) {
            let to = ShardAddress { node, shard };
            requests.insert(call::send_direct(shard_query::TAG, Target::Once(to), &body), to);
        }
    }
    let (mut swept, before) = (Swept::default(), slots.len());
    let deadline = task::now().moment + shard_query::timeout();
    call::answers_of_shards(requests, deadline, |_, answer| match decode_answer(answer) {
        Ok(ShardMessage::Swept(answer)) => {
            *slots = slots.difference(&SlotSet::from_bitmap(&answer.slots));
            swept.key_count += answer.key_count;
            swept.matches.extend(answer.matches);
            swept.is_partial |= answer.is_partial;
        }
        _ => swept.has_failed = true,
    })
    .await;
    Swept { slot_count: before - slots.len(), ..swept }
}
