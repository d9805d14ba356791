//! In a cache: adds a shard's subscriptions to a directory slot that was recreated empty. Until
//! that is done, the slot names the shard as a receiver of every channel, so no message is missed.

use std::time::Duration;

use piccolo_schema::ids::{Era, Slot};
use piccolo_schema::shard_message::ShardMessage;

use crate::shard::features::messaging::{Messaging, with_messaging};
use crate::shard::protocol::message;
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::{call, task, wait};

/// A delay only costs needless deliveries.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the slot has the entries, or has another era. `knew_earlier_era` is false if the
/// shard cannot have lost entries.
pub(crate) async fn resubscribe(slot: Slot, era: Era, knew_earlier_era: bool) {
    while with_shard(|shard| shard.slots.routes.get(slot).era == era) {
        let additions =
            with_messaging(|it, shard| it.subscriptions.all_additions(shard.own_address(), slot));
        let had_entries = knew_earlier_era && !additions.is_empty();
        let end = message::to(&ShardMessage::EndResubscription(era), slot);
        if call::slots(additions).await.iter().all(Result::is_ok)
            && let Ok(answer) = message::decode_answer(call::slot(end).await)
        {
            // The node that has recreated the slot may not have known this one.
            if had_entries && answer != ShardMessage::ResubscriptionEnded(true) {
                with_messaging(Messaging::close_subscribers);
            }
            return;
        }
        wait::until(task::now().moment + RETRY_INTERVAL).await;
    }
}
