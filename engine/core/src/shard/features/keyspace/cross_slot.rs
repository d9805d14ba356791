//! A pop from collections in several slots, such as LMPOP.

use piccolo_command::Command;
use piccolo_command::blocking::encode_with_keys;
use piccolo_resp::{Args, value};
use piccolo_schema::database::Database;
use piccolo_schema::lender::Lender;
use piccolo_schema::locator::Locator;

use crate::shard::protocol::failure::ReplyResult;
use crate::shard::protocol::slot_request::SlotRequest;
use crate::shard::runtime::call;
use crate::shard::runtime::task::{OnDisconnect, Task};

/// The task for such a pop.
pub(crate) fn pop_task(
    command: &'static Command,
    locator: Locator,
    database: Database,
    args: &Args<'_>,
) -> Task {
    let kept = args.owned(&Lender::default());
    // Without a client, the popped elements would be lost.
    Task::new(OnDisconnect::Cancel, async move {
        pop_from_first_key(command, &locator, database, kept.args()).await
    })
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
    use piccolo_schema::time::Now;

    use crate::shard::Shard;
    use crate::shard::testing::{connect, exchange, pair, send_line};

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
