//! A command on collections in several slots, such as SUNIONSTORE or LMPOP.

use piccolo_command::Command;
use piccolo_command::combine::gathering::CrossSlotStrategy;
use piccolo_command::combine::packed::TransferSize;
use piccolo_resp::Args;
use piccolo_schema::database::Database;
use piccolo_schema::lender::Lender;

use super::gather::CrossSlotSourceGather;
use super::multi_pop::MultiPop;
use super::slot_request::SlotRequest;

/// The state of a cross-slot collection command.
#[derive(Debug)]
pub(crate) enum CrossSlot {
    /// Fetches the source collections into one slot and runs the command there, as for SUNIONSTORE.
    Gather(Box<CrossSlotSourceGather>),
    /// Tries to pop from one key after another, as for LMPOP.
    MultiPop(MultiPop),
    /// Finished, with this encoded reply, which is yet to be taken.
    Replied(Vec<u8>),
}

impl CrossSlot {
    /// Starts the task. If the arguments alone exceed the transfer limit, it is done at once, with
    /// an error as its reply.
    pub(crate) fn new(
        command: &'static Command,
        how: CrossSlotStrategy,
        database: Database,
        args: &Args<'_>,
    ) -> Self {
        // The command itself counts towards the size limit of the request.
        let own = TransferSize { elements: args.len(), bytes: args.iter().map(<[u8]>::len).sum() };
        let Some(budget) = TransferSize::MAX.checked_sub(own) else {
            return Self::Replied(TransferSize::too_large_reply());
        };
        let args = args.owned(&Lender::default());
        match how {
            CrossSlotStrategy::Gathered => {
                Self::Gather(Box::new(CrossSlotSourceGather::new(command, database, args, budget)))
            }
            CrossSlotStrategy::KeyByKey => Self::MultiPop(MultiPop::new(command, database, args)),
        }
    }

    /// Whether the task continues after its client disconnects. A pop does not: the popped elements
    /// would be lost.
    pub(super) fn writes(&self) -> bool {
        matches!(self, Self::Gather(gather) if gather.writes())
    }

    pub(super) fn poll(&mut self) -> Vec<SlotRequest<'static>> {
        match self {
            Self::Gather(gather) => gather.poll(),
            Self::MultiPop(pop) => pop.poll().into_iter().collect(),
            Self::Replied(_) => Vec::new(),
        }
    }

    pub(super) fn on_answer(&mut self, part: u32, answer: &[u8]) {
        let reply = match self {
            Self::Gather(gather) => {
                gather.on_answer(part, answer);
                gather.take_reply()
            }
            Self::MultiPop(pop) => pop.on_answer(answer).then(|| answer.to_vec()),
            Self::Replied(_) => None,
        };
        if let Some(reply) = reply {
            *self = Self::Replied(reply);
        }
    }

    pub(super) fn is_done(&self) -> bool {
        matches!(self, Self::Replied(_))
    }

    /// Takes the reply, if the task is done.
    pub(super) fn take_reply(&mut self) -> Option<Vec<u8>> {
        if let Self::Replied(reply) = self { Some(std::mem::take(reply)) } else { None }
    }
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
