//! Asks slots to serve their blocked clients before the next member of a batch runs.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_schema::ids::Slot;
use piccolo_schema::shard_message::{BlockedClients, ShardMessage};

use crate::shard::protocol::step::AttemptId;
use crate::shard::replicas::routes::Destination;
use crate::shard::runtime::forwarding::direct::{Target, leader_of};
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::{call, task, wait};

/// A batch ends rather than wait longer for an answer.
const ANSWER_TIME_MAX: Duration = Duration::from_millis(25);

/// Asks the leaders of `slots`. The requests are direct, so that they wait for no lock.
pub(super) async fn ask(id: AttemptId, slots: Vec<Slot>) -> BTreeMap<Slot, BlockedClients> {
    let (mut answers, mut open) = (BTreeMap::new(), BTreeMap::new());
    for slot in slots {
        // Spares the request if there is nobody to serve.
        let local = with_shard(|it| {
            let is_here = it.slots.destination(&it.env.context, slot, 0) == Destination::Here;
            is_here.then(|| it.slots.idle_blocked_clients(it.env, slot, id))?
        });
        answers.insert(slot, local.unwrap_or(BlockedClients::Servable));
        if local.is_none() {
            let node = with_shard(|it| leader_of(it.slots, &it.env.context, slot));
            let leader = Target::Once(ShardAddress { node, shard: slot.number() });
            let question = ShardMessage::CheckBlockedClients(slot, id.0);
            open.insert(call::send_direct(0, leader, &question.encode()), slot);
        }
    }
    let deadline = task::now().moment + ANSWER_TIME_MAX;
    while !open.is_empty() && task::now().moment < deadline {
        wait::until_woken(deadline).await;
        for it in call::take_direct_answers(|_| true) {
            if let Some(slot) = open.remove(&it.request)
                && let Some(ShardMessage::BlockedClients(clients)) =
                    it.reply.and_then(|reply| ShardMessage::decode(&reply))
            {
                answers.insert(slot, clients);
            }
        }
    }
    with_shard(|it| open.into_keys().for_each(|request| it.forwarder.direct.forget(request)));
    answers
}
