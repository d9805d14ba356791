//! Commands that ask many shards and merge their answers: PUBSUB, CLIENT UNBLOCK and others.

use std::collections::BTreeSet;

use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_resp::{Reply, value};

use super::Messaging;
use crate::shard::clients::reply_order::ReplyTo;
use crate::shard::protocol::direct::Direct;
use crate::shard::runtime::io::ShardIo;
use crate::shard::runtime::task_runner::with_messaging;
use crate::shard::runtime::wait::call_shards;
use crate::shard::transport::ConnectionId;

/// The answers of several shards. That of a shard that cannot be reached is `None`.
pub(crate) struct Answers(pub(crate) Vec<Option<Vec<u8>>>);

impl Answers {
    pub(super) fn sum(&self) -> i64 {
        self.0.iter().flatten().filter_map(|answer| value::integer(answer)).sum()
    }

    /// The distinct strings in the answers, which are arrays.
    pub(super) fn names(&self) -> BTreeSet<&[u8]> {
        self.arrays().flatten().filter_map(value::bulk).collect()
    }

    /// The sum at each position of the answers, which are arrays of `count` numbers.
    pub(super) fn sums(&self, count: usize) -> Vec<i64> {
        let mut sums = vec![0; count];
        for numbers in self.arrays().map(|items| items.filter_map(value::integer)) {
            sums.iter_mut().zip(numbers).for_each(|(sum, number)| *sum += number);
        }
        sums
    }

    fn arrays(&self) -> impl Iterator<Item = impl Iterator<Item = &[u8]>> {
        self.0.iter().flatten().filter_map(|answer| value::array_items(answer))
    }
}

/// Sends `request` to `shards`, and has `merge` write the client's reply. The client's later
/// commands wait.
pub(super) fn query(
    io: &mut ShardIo<'_>,
    client: ConnectionId,
    shards: Vec<ShardAddress>,
    request: &Direct<'_>,
    merge: impl FnOnce(&Answers, &mut Reply<'_>) + Send + 'static,
) {
    query_then(io, client, shards, request, |_, io, to, answers| {
        let mut bytes = Vec::new();
        merge(answers, &mut Reply::new(&mut bytes, false));
        io.reply(to, &bytes);
    });
}

/// As [`query`], for a command that changes the shard before `finish` replies.
pub(crate) fn query_then(
    io: &mut ShardIo<'_>,
    client: ConnectionId,
    shards: Vec<ShardAddress>,
    request: &Direct<'_>,
    finish: impl FnOnce(&mut Messaging, &mut ShardIo<'_>, ReplyTo, &Answers) + Send + 'static,
) {
    let (to, body) = (io.reserve_reply_and_pause(client), request.encode());
    io.tasks().spawn(move |_| async move {
        let answers = Answers(call_shards(&shards, &body).await);
        with_messaging(|messaging, shard| finish(messaging, shard, to, &answers));
    });
}
