//! Prepares a slot that a cache has recreated empty. `docs/internals/cache-state.md` explains how
//! each feature gets its state back.

use piccolo_command::function::stored;
use piccolo_command::pubsub::directory::{self, ShardAddress};
use piccolo_schema::ids::Slot;

use super::leader::Replicas;
use super::messaging::leader::keys_of_slot;
use super::transactions::leader::stored::in_system_database;
use crate::shard::env::ShardEnv;

/// Call this before the slot serves its first request.
pub(crate) fn on_recreated(replicas: &mut Replicas, env: &mut ShardEnv, slot: Slot) {
    let slot_index = replicas.slot_index(slot);
    if slot == stored::slot() {
        replicas
            .mutate_and_replicate(env, slot_index, |it| in_system_database(it, stored::mark_lost));
    }
    if directory::slots().any(|it| it == slot) {
        let nodes = env.context.members.nodes.iter();
        let shards =
            nodes.flat_map(|it| (0..it.shards).map(|shard| ShardAddress { node: it.id, shard }));
        let shards: Vec<_> = shards.collect();
        replicas.mutate_and_replicate(env, slot_index, |keyspace| {
            in_system_database(keyspace, |it| directory::begin_resubscription(it, &shards));
        });
    }
    // A later DEL of a lost key changes nothing, and so would not invalidate it.
    if let Some(standing) = &mut replicas.observers.standing {
        standing.on_flush(keys_of_slot(slot));
    }
    if env.context.settings.event_classes.publishes() {
        replicas.observers.publications.report_lost_events(env.context.now.moment);
    }
}
