//! Commands that ask many shards and merge their answers: PUBSUB, CLIENT UNBLOCK and others. A
//! shard that cannot be reached is left out, except by a save.

use std::collections::BTreeSet;

use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_resp::{Reply, value};
use slab::Slab;

use super::owner::Purpose;
use crate::shard::clients::reply_order::ReplyTo;
use crate::shard::features::backup::save::UNANSWERED_ERROR;
use crate::shard::features::tracking::options::TrackingOptions;
use crate::shard::protocol::direct::Direct;
use crate::shard::runtime::forwarding::direct::Target;
use crate::shard::runtime::io::MessagingIo;
use crate::shard::transport::ConnectionId;

/// The answers that the shards have given to one query so far, merged into its reply.
#[derive(Debug)]
pub(crate) enum Merged {
    /// The reply is an array of the distinct names.
    Names(BTreeSet<Vec<u8>>),
    /// The reply is the number of distinct names.
    NameCount(BTreeSet<Vec<u8>>),
    /// PUBSUB NUMSUB: each channel, with the sum of its subscribers.
    Counts(Vec<(Vec<u8>, i64)>),
    /// The reply is the sum of the answers.
    Sum(i64),
    /// The reply is OK, whatever the answers.
    Ok,
    /// The reply to SAVE or BGSAVE. An error or a loss replaces it.
    Save(Vec<u8>),
    /// CLIENT TRACKING searches the shards for the client that REDIRECT names. Holds 1 plus the
    /// index of that client's shard once it is found, and the options to apply.
    Redirect(i64, Box<TrackingOptions>),
}

impl Merged {
    /// Merges one shard's RESP answer into the result.
    fn add(&mut self, answer: &[u8]) {
        let items = value::array_items(answer).into_iter().flatten();
        match self {
            Self::Names(names) | Self::NameCount(names) => {
                names.extend(items.filter_map(value::bulk).map(<[u8]>::to_vec));
            }
            Self::Counts(counts) => {
                for ((_, sum), count) in counts.iter_mut().zip(items.filter_map(value::integer)) {
                    *sum += count;
                }
            }
            Self::Sum(sum) | Self::Redirect(sum, _) => *sum += value::integer(answer).unwrap_or(0),
            Self::Save(reply) if answer.starts_with(b"-") => *reply = answer.to_vec(),
            Self::Ok | Self::Save(_) => {}
        }
    }

    pub(super) fn reply(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut reply = Reply::new(&mut bytes, false);
        match self {
            Self::Names(names) => {
                reply.array(names.len());
                for name in names {
                    reply.bulk(name);
                }
            }
            Self::NameCount(names) => reply.count(names.len()),
            Self::Counts(counts) => {
                reply.array(2 * counts.len());
                for (channel, count) in counts {
                    reply.bulk(channel);
                    reply.integer(*count);
                }
            }
            Self::Save(encoded) => reply.raw(encoded),
            Self::Sum(sum) => reply.integer(*sum),
            Self::Ok | Self::Redirect(..) => reply.ok(),
        }
        bytes
    }
}

/// A command that waits for the answers of several shards, such as PUBSUB CHANNELS.
#[derive(Debug)]
struct Query {
    client: ReplyTo,
    /// The number of shards that have not answered yet.
    unanswered_count: usize,
    /// The answers so far.
    merged: Merged,
}

/// The running queries of one shard.
#[derive(Debug, Default)]
pub(crate) struct Queries(Slab<Query>);

impl Queries {
    /// Sends a direct request to `shards`, which include this one. The client's later commands
    /// wait.
    pub(crate) fn begin(
        &mut self,
        io: &mut MessagingIo<'_>,
        client: ConnectionId,
        shards: &[ShardAddress],
        request: &Direct<'_>,
        merged: Merged,
    ) {
        let (client, body) = (io.reserve_reply_and_pause(client), request.encode());
        let index = self.0.insert(Query { client, unanswered_count: shards.len(), merged });
        for shard in shards {
            io.send(Purpose::Query.of(index as u64), Target::Once(*shard), &body);
        }
    }

    /// Handles an answer or a loss. Returns the result after the last one.
    pub(super) fn on_answer(
        &mut self,
        index: usize,
        it: Option<&[u8]>,
    ) -> Option<(ReplyTo, Merged)> {
        let query = &mut self.0[index];
        let if_lost = matches!(query.merged, Merged::Save(_)).then_some(UNANSWERED_ERROR);
        it.or(if_lost).inspect(|answer| query.merged.add(answer));
        query.unanswered_count -= 1;
        (query.unanswered_count == 0).then(|| self.0.remove(index)).map(|it| (it.client, it.merged))
    }
}
