//! SAVE and BGSAVE: asks the shards to fsync their WAL. No node has all of a client's writes, so a
//! save at the client port covers every live node.

use std::collections::BTreeSet;

use piccolo_schema::ids::Slot;

use crate::shard::clients::reply_order::ReplyTo;
use crate::shard::clients::session::ListenerKind;
use crate::shard::features::messaging::queries::query_then;
use crate::shard::protocol::direct::Direct;
use crate::shard::runtime::io::ShardIo;
use crate::shard::transport::ConnectionId;

const NO_MAJORITY_ERROR: &str = "CLUSTERDOWN nothing was saved: this node does not reach a \
    majority of the members; see `piccolo status`";

const NO_LEADER_ERROR: &str =
    "CLUSTERDOWN nothing was saved: a slot has no live leader; see `piccolo status`";

/// Stands for the answer of a shard whose request was lost.
const UNANSWERED_ERROR: &[u8] =
    b"-TRYAGAIN the save is incomplete: a node has not answered; see `piccolo status`\r\n";

/// Starts a save that replies with `status`. Returns false if it must wait for the client's
/// earlier commands.
pub(crate) fn save(io: &mut ShardIo<'_>, client: ConnectionId, status: &str) -> bool {
    if !io.is_answered_or_pause(client) {
        return false;
    }
    let (members, mut shards) = (&io.env.context.members, io.own_shards());
    // Cluster clients send the command to each node themselves.
    if io.connections.get(client).is_some_and(|it| it.session.listener_kind == ListenerKind::Client)
    {
        if !members.majority && members.nodes.len() > 1 {
            refuse(io, client, NO_MAJORITY_ERROR);
            return true;
        }
        shards.extend(io.peer_shards(|id| members.node(id).is_some_and(|it| it.state.is_live())));
        let asked: BTreeSet<_> = shards.iter().map(|shard| shard.node).collect();
        if Slot::all().any(|slot| !asked.contains(&io.slots.routes.get(slot).leader)) {
            refuse(io, client, NO_LEADER_ERROR);
            return true;
        }
    }
    io.env.context.uses_messaging = true;
    let saved = format!("+{status}\r\n");
    let started_at = io.env.context.now.moment;
    query_then(io, client, shards, &Direct::Fsync, move |_, io, to, answers| {
        let seconds = io.env.context.now.moment.since(started_at).as_secs();
        io.env.context.shared[0].saving.save_seconds_plus_one.set(seconds + 1);
        let lost = answers.is_incomplete.then_some(UNANSWERED_ERROR);
        finish(io, to, answers.error.as_deref().or(lost).unwrap_or(saved.as_bytes()));
    });
    true
}

fn refuse(io: &mut ShardIo<'_>, client: ConnectionId, error: &str) {
    io.env.context.shared[0].saving.has_save_failed.set(1);
    io.connections.send_error(client, error);
}

/// Records the outcome of a save for INFO, and replies.
fn finish(io: &mut ShardIo<'_>, client: ReplyTo, reply: &[u8]) {
    let (context, has_failed) = (&io.env.context, reply.starts_with(b"-"));
    let saves = &context.own_shared_counters().saving.saves;
    saves.set(saves.get() + u64::from(!has_failed));
    context.shared[0].saving.has_save_failed.set(has_failed.into());
    io.reply(client, reply);
}
