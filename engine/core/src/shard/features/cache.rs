//! The tasks of each shard in a [cache](crate::cache): one drives the list of active nodes, and one
//! recreates the slots that no active node holds.

use std::collections::BTreeMap;
use std::sync::Arc;

use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_schema::ids::{Era, NodeId, Slot};
use piccolo_schema::shard_message::ShardMessage;
use piccolo_schema::shard_message::cache::LostSlots;
use piccolo_schema::time::Moment;
use piccolo_store::slot_set::SlotSet;

use crate::cache::SharedCache;
use crate::lease_grants::LEASE;
use crate::shard::context::Context;
use crate::shard::protocol::message::decode_answer;
use crate::shard::replicas::activation::raise_era_to_wall_clock;
use crate::shard::replicas::cache::list_in_force;
use crate::shard::replicas::partition::shard_on;
use crate::shard::runtime::forwarding::direct::Target;
use crate::shard::runtime::io::ShardIo;
use crate::shard::runtime::task_runner::queue::TaskQueue;
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::{call, task, wait};
use crate::simulation::Path;

/// Starts the tasks if the shard has entered a cache.
pub(crate) fn start(context: &Context, tasks: &mut TaskQueue) {
    if let Some(shared) = context.cache.as_ref().map(|cache| cache.shared.clone()) {
        tasks.spawn(move || exchange_reports(shared));
        tasks.spawn(recreate_lost_slots);
    }
}

/// Every shard does this, so that one busy shard does not cost the node its lease. A lost request
/// needs no handling, because the next poll repeats it.
async fn exchange_reports(shared: Arc<SharedCache>) {
    loop {
        let (now, answers) = (task::now().moment, call::take_direct_answers(|_| true));
        let requests = shared.with_replica(|replica| {
            for answer in answers {
                let message = answer.reply.and_then(|it| ShardMessage::decode(&it));
                if let Some(ShardMessage::CacheReport(report)) = message {
                    replica.on_answer(*report, Moment(answer.tag), now);
                }
            }
            with_shard(|shard| replica.advance(now, |node| shard.can_reach(node)))
        });
        let own = with_shard(|shard| {
            shard.slots.refresh_cache(shard.env);
            shard.own_address()
        });
        for (node, report) in requests {
            // Any shard can answer. The peer takes the index modulo its number of shards.
            let to = Target::Once(ShardAddress { node, ..own });
            call::send_direct(now.0, to, &ShardMessage::CacheReport(report.into()).encode());
        }
        wait::until_woken(wait::retry_time(now)).await;
    }
}

/// Asks all active nodes for the slots that seem lost, and recreates those that none of them holds.
async fn recreate_lost_slots() {
    let own_slots: SlotSet = with_shard(|shard| shard.slots.partition.slots().collect());
    loop {
        wait::until_retry().await;
        let Some(queries) = with_shard(|shard| begin_search(shard, &own_slots)) else { continue };
        // A node remembers for a little longer that it has led a slot.
        let deadline = task::now().moment + LEASE;
        let send = |(to, query): (&ShardAddress, &LostSlots)| {
            let body = ShardMessage::LostSlots(query.clone()).encode();
            (call::send_direct(0, Target::Once(*to), &body), *to)
        };
        let mut objections = SlotSet::default();
        call::answers_of_shards(queries.iter().map(send).collect(), deadline, |from, answer| {
            let lacking: SlotSet = match decode_answer(answer) {
                Ok(ShardMessage::LostSlots(answer)) => answer.slots.into_iter().collect(),
                _ => SlotSet::default(),
            };
            objections
                .extend(queries[&from].slots.iter().copied().filter(|it| !lacking.contains(*it)));
        })
        .await;
        if task::now().moment < deadline {
            with_shard(|shard| finish_search(shard, &objections));
        }
    }
}

/// The query for each shard of the other active nodes; `None` if no slot can be recreated now.
fn begin_search(
    shard: &mut ShardIo<'_>,
    own_slots: &SlotSet,
) -> Option<BTreeMap<ShardAddress, LostSlots>> {
    let mut lost = slots_to_recreate(shard, own_slots)?;
    lost.retain(|slot| !shard.slots.holds_live_replica(shard.env, slot, NodeId::NONE));
    let (context, mut queries) = (&shard.env.context, BTreeMap::new());
    let list = list_in_force(context).filter(|_| !lost.is_empty())?;
    for node in list.nodes.keys().filter(|node| **node != context.me) {
        for slot in lost.iter() {
            let new = || LostSlots { list_number: list.number, slots: Vec::new() };
            let to = shard_on(&context.members, *node, slot)?;
            queries.entry(to).or_insert_with(new).slots.push(slot);
        }
    }
    shard.slots.lost_slot_search.queried = lost;
    Some(queries)
}

/// The slots of inactive nodes that the ring assigns to this node, and those that other nodes
/// expect here. After an outage the ring is empty, and the slots are divided evenly instead.
fn slots_to_recreate(shard: &ShardIo<'_>, own_slots: &SlotSet) -> Option<SlotSet> {
    let context = &shard.env.context;
    let nodes = &list_in_force(context)?.nodes;
    nodes.keys().all(|node| shard.can_reach(*node)).then_some(())?;
    let own_index = nodes.range(..context.me).count();
    let is_assigned = |slot: Slot| match context.target.placement.primary(slot) {
        Some(owner) => owner == context.me,
        None => slot.index() % nodes.len() == own_index,
    };
    let not_led = own_slots.difference(context.counters.entry_and_byte_totals.led_slots());
    let mut lost = SlotSet::default();
    for (leader, slots) in shard.slots.routes.slots_by_leader() {
        if *leader == context.me {
            lost.extend(slots.intersection(&not_led).iter());
        } else if !nodes.contains_key(leader) {
            lost.extend(slots.intersection(&not_led).iter().filter(|slot| is_assigned(*slot)));
        }
    }
    Some(lost)
}

fn finish_search(ShardIo { slots, env, .. }: &mut ShardIo<'_>, objections: &SlotSet) {
    // An excluded node may return with an era that it has never announced.
    let era = raise_era_to_wall_clock(Era::FIRST, env.context.now.wall);
    for slot in slots.lost_slot_search.queried.take() {
        if !objections.contains(slot) && !slots.holds_live_replica(env, slot, NodeId::NONE) {
            Path::CacheRecreation.count();
            slots.recreate_empty(env, slot, era);
            super::lost_slots::on_recreated(slots, env, slot);
        }
    }
}
