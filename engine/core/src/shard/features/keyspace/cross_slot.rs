//! A command on collections in several slots, such as SUNIONSTORE or LMPOP.

use piccolo_command::Command;
use piccolo_command::blocking::encode_with_keys;
use piccolo_command::combine::gathering::CrossSlotStrategy;
use piccolo_resp::{Args, value};
use piccolo_schema::database::Database;
use piccolo_schema::lender::Lender;
use piccolo_schema::locator::Locator;

use super::gather::{self, Gathered, can_page, too_large};
use crate::shard::features::transactions::dispatch::coordinator;
use crate::shard::features::transactions::queue::QueuedCommand;
use crate::shard::protocol::failure::ReplyResult;
use crate::shard::protocol::slot_request::{SlotRequest, encode_command};
use crate::shard::runtime::call;
use crate::shard::runtime::task::{OnDisconnect, Task};
use crate::shard::runtime::task_runner::with_shard;

/// The task for such a command.
pub(crate) fn cross_slot_task(
    command: &'static Command,
    how: CrossSlotStrategy,
    locator: Locator,
    database: Database,
    args: &Args<'_>,
) -> Task {
    let kept = args.owned(&Lender::default());
    match how {
        // Even a read may come to hold locks.
        CrossSlotStrategy::Gathered => Task::new(OnDisconnect::Continue, async move {
            match gather::run(command, &locator, database, kept.args()).await? {
                Gathered::Reply(reply) => Ok(reply),
                Gathered::NeedsCoordinator if can_page() => {
                    Box::pin(run_as_transaction(command, database, kept.args())).await
                }
                Gathered::NeedsCoordinator => Err(too_large()),
            }
        }),
        // Without a client, the popped elements would be lost.
        CrossSlotStrategy::KeyByKey => Task::new(OnDisconnect::Cancel, async move {
            pop_from_first_key(command, &locator, database, kept.args()).await
        }),
    }
}

/// Only under locks can a value be read in several parts.
async fn run_as_transaction(
    command: &'static Command,
    database: Database,
    args: Args<'_>,
) -> ReplyResult {
    let encoded_resp = encode_command(&args.iter().collect::<Vec<_>>());
    let queued = QueuedCommand {
        command,
        slot: None,
        encoded_resp,
        database,
        precomputed_reply: Vec::new(),
    };
    let coordinator = with_shard(|shard| {
        let client = shard.tasks().running.0;
        coordinator(shard, client)
    });
    coordinator.execute_command(queued).await
}

/// LMPOP, ZMPOP, and blocking pops inside MULTI: tries one key after another until a pop succeeds
/// or fails.
async fn pop_from_first_key(
    command: &Command,
    locator: &Locator,
    database: Database,
    args: Args<'_>,
) -> ReplyResult {
    let indices = || command.keys(&args);
    let keys = indices().next().unwrap_or(0)..indices().last().map_or(0, |last| last + 1);
    let mut answer = Vec::new();
    for key in keys.clone() {
        let slot = locator.slot(database, args.get(key));
        let body = encode_with_keys(command, &args, keys.clone(), &[key]).into();
        answer = call::slot(SlotRequest::command(slot, database, true, body)).await?;
        if value::array_items(&answer).is_some() {
            break;
        }
    }
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use piccolo_schema::features::{SUPPORTED, TRANSACTIONS};
    use piccolo_schema::ids::NodeId;
    use piccolo_schema::time::Now;

    use crate::shard::testing::{connect, exchange, pair, send_line};
    use crate::shard::{Control, Members, PeerView, Shard};

    /// The replies that a new client of shard `at` gets to `line`. `k1` is in a slot of the first
    /// shard, `k` in a slot of the second.
    fn round_trip(shards: &mut [Shard; 2], at: usize, line: &str) -> String {
        let client = connect(&mut shards[at]);
        let at_once = send_line(&mut shards[at], client, line);
        (0..20).for_each(|_| exchange(shards));
        at_once + &send_line(&mut shards[at], client, "")
    }

    #[test]
    #[ignore = "needs more time than `cargo test` has"]
    fn concurrent_writes_to_a_destination_that_is_a_source_are_kept() {
        for (at, exchanges) in [0, 1].into_iter().flat_map(|at| (0..6).map(move |n| (at, n))) {
            let mut shards = pair(Now::default());
            round_trip(&mut shards, 0, "ZADD k1 1 m");
            let client = connect(&mut shards[at]);
            send_line(&mut shards[at], client, "ZUNIONSTORE k 2 k1 k");
            (0..exchanges).for_each(|_| exchange(&mut shards));
            round_trip(&mut shards, 1, "ZINCRBY k 2 m");
            assert_eq!(
                round_trip(&mut shards, 1, "ZSCORE k m"),
                "$1\r\n3\r\n",
                "{at}, {exchanges}"
            );
        }
    }

    /// The pop is a transaction, which runs to its end as a received command does in Redis.
    #[test]
    fn without_its_client_a_result_is_stored_and_a_pop_releases_its_locks() {
        let mut shards = pair(Now::default());
        store_and_pop_without_client(&mut shards);
        assert_eq!(round_trip(&mut shards, 0, "EXISTS {k1}d\r\nRPUSH k1 job"), ":1\r\n:1\r\n");
    }

    #[test]
    fn with_an_old_member_and_without_its_client_no_further_key_is_popped() {
        let mut shards = pair(Now::default());
        let peers = vec![PeerView { id: NodeId(2), address: ([127, 0, 0, 1], 2).into() }];
        let members = Members { peers, features: SUPPORTED & !TRANSACTIONS, ..Members::default() };
        shards[0].control(Control::Members(Arc::new(members)));
        store_and_pop_without_client(&mut shards);
        assert_eq!(round_trip(&mut shards, 0, "EXISTS {k1}d k1"), ":2\r\n");
    }

    /// Each client disconnects while its command waits for the second shard.
    fn store_and_pop_without_client(shards: &mut [Shard; 2]) {
        round_trip(shards, 0, "SADD k m\r\nRPUSH k1 job");
        for line in ["SUNIONSTORE {k1}d k", "LMPOP 2 {k}none k1 LEFT"] {
            let client = connect(&mut shards[0]);
            assert_eq!(send_line(&mut shards[0], client, line), "");
            shards[0].closed(client);
        }
        (0..20).for_each(|_| exchange(shards));
    }
}
