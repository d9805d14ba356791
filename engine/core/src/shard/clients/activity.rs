//! Sends the `ACTIVITY` messages, by which a node collects the [activity](crate::stats::activity)
//! of the others. A lost message needs no handling, because the next request repeats it.

use piccolo_command::pubsub::directory::ShardAddress;

use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::protocol::direct::Direct;
use crate::shard::runtime::forwarding::direct::send_unanswered;
use crate::shard::slots::Slots;

/// Publishes the shard's activity. The first shard also exchanges reports with other nodes.
pub(crate) fn tick(slots: &mut Slots, env: &mut ShardEnv) {
    let Context { activity, counters, shared, index, members, now, .. } = &mut env.context;
    activity.tick(now.moment, counters, &shared[usize::from(*index)]);
    if *index != 0 {
        return;
    }
    activity.announce_conflicts(now.moment, shared, members.peers.iter().map(|it| it.id));
    let mut messages = activity.take_requested_reports(shared);
    if activity.take_demand(now.moment, shared) {
        messages.extend(members.peers.iter().map(|peer| (peer.id, Direct::ActivityQuery.encode())));
    }
    for (node, body) in messages {
        send_unanswered(slots, env, ShardAddress { node, shard: 0 }, &body);
    }
}
