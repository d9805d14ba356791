//! In a cache: the leader of a recreated directory slot learns that a shard has added its
//! subscriptions again.

use piccolo_command::pubsub::directory::{self, ShardAddress};
use piccolo_schema::ids::{Era, Slot};
use piccolo_schema::shard_message::ShardMessage;

use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::features::transactions::leader::stored::in_system_database;

/// Answers [`ShardMessage::EndResubscription`].
pub(crate) fn end_resubscription(
    replicas: &mut Replicas,
    env: &mut ShardEnv,
    (slot, era): (Slot, Era),
    shard: ShardAddress,
) -> ShardMessage {
    let mut was_listed = true;
    // In a later era, the entries are lost again, and the shard will start over.
    if replicas.group(slot).is_some_and(|it| it.era() == era) {
        replicas.mutate_and_replicate(env, replicas.slot_index(slot), |keyspace| {
            in_system_database(keyspace, |it| {
                was_listed = directory::end_resubscription(it, shard);
            });
        });
    }
    ShardMessage::ResubscriptionEnded(was_listed)
}
