//! The tasks that keep the [copies](super::leader::code_copy) of a cache's nodes current, and that
//! restore lost libraries from them. `docs/internals/cache-state.md` has the rules.

use std::time::Duration;

use piccolo_command::function::stored;
use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_command::script::cache::ScriptSha;
use piccolo_schema::ids::NodeId;
use piccolo_schema::shard_message::ShardMessage;
use piccolo_schema::shard_message::code::{CodeMessage, Libraries, Revision};
use piccolo_store::keyspace::Keyspace;

use crate::quorum::{Tie, is_quorum};
use crate::shard::features::transactions::leader::stored::in_system_database;
use crate::shard::mesh::work::DEADLINE;
use crate::shard::protocol::message::decode_answer;
use crate::shard::runtime::io::ShardIo;
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::{call, task};

/// The time between two comparisons of a node's copy with that of a peer.
const COMPARISON_INTERVAL: Duration = Duration::from_secs(1);
/// How long SCRIPT LOAD and SCRIPT FLUSH wait for a node. A slower one catches up by comparison.
const SCRIPT_WAIT_MAX: Duration = Duration::from_millis(300);

/// Starts the tasks that are due in the first shard of a cache node.
pub(super) fn tick(io: &mut ShardIo<'_>) {
    compare_if_due(io);
    let state = with_stored_libraries(io, |it, revision| (revision, stored::are_lost(it)));
    let exchange = &mut io.slots.library_leases.exchange;
    if let Some((revision, are_lost)) = state
        && !exchange.is_copied(revision)
        && !exchange.is_busy
    {
        exchange.is_busy = true;
        io.tasks().spawn(move || async move {
            if are_lost {
                restore_libraries(revision).await;
            }
            copy_libraries().await;
            with_shard(|shard| shard.slots.library_leases.exchange.is_busy = false);
        });
    }
}

/// Whether a change of the libraries could not be copied now, and so would stop all functions.
pub(super) fn lacks_majority(io: &ShardIo<'_>) -> bool {
    io.env.context.is_cache() && !is_majority(io, |node| io.can_reach(node))
}

/// In a cache, applies SCRIPT LOAD or SCRIPT FLUSH to the copies. Returns whether any has it.
pub(super) async fn change_scripts(change: impl FnOnce() -> CodeMessage) -> bool {
    with_shard(|shard| shard.env.context.is_cache())
        && !ask_all(change(), SCRIPT_WAIT_MAX).await.is_empty()
}

/// Looks up a script in this node's copy, if it has one.
pub(super) async fn find_script(name: ScriptSha) -> Option<Vec<u8>> {
    let node = with_shard(|it| it.env.context.is_cache().then_some(it.env.context.me))?;
    let request = ShardMessage::Code(CodeMessage::FindScript(name.0)).encode();
    match decode_answer(call::shard(ShardAddress { node, shard: 0 }, &request).await) {
        Ok(ShardMessage::Code(CodeMessage::Script(text))) => Some(text),
        _ => None,
    }
}

/// Fetches what this node has missed, from each peer in turn.
fn compare_if_due(io: &mut ShardIo<'_>) {
    let now = io.now();
    if now < io.slots.library_leases.exchange.next_comparison_at {
        return;
    }
    let peers: Vec<_> = io.env.peers.ids().filter(|node| io.can_reach(*node)).collect();
    let exchange = &mut io.slots.library_leases.exchange;
    let Some(index) = exchange.comparison_count.checked_rem(peers.len()) else { return };
    exchange.comparison_count += 1;
    exchange.next_comparison_at = now + COMPARISON_INTERVAL;
    let request = io.slots.code_copy.fetch_request();
    io.tasks().spawn(move || async move { _ = ask(&[peers[index]], request, DEADLINE).await });
}

/// Replaces the mark of lost libraries, which has the revision `lost`, with the latest copy.
async fn restore_libraries(lost: Revision) {
    let answered = ask_all(with_shard(|it| it.slots.code_copy.fetch_request()), DEADLINE).await;
    with_shard(|shard| {
        if shard.env.context.active_cache_nodes().all(|node| answered.contains(&node)) {
            let Libraries { version, records, .. } = shard.slots.code_copy.libraries.clone();
            with_stored_libraries(shard, |keyspace, revision| {
                if revision == lost {
                    stored::restore(keyspace, version, &records);
                }
            });
        }
    });
}

async fn copy_libraries() {
    let read = |it: &mut Keyspace<'_>, revision| {
        let version = stored::version(it);
        (!stored::are_lost(it)).then(|| Libraries {
            revision,
            version,
            records: stored::all_records(it),
        })
    };
    let libraries =
        with_shard(|it| if lacks_majority(it) { None } else { with_stored_libraries(it, read)? });
    let Some(libraries @ Libraries { revision, .. }) = libraries else { return };
    let holders = ask_all(CodeMessage::Copy(Some(libraries), None), DEADLINE).await;
    with_shard(|shard| {
        if is_majority(shard, |node| holders.contains(&node)) {
            shard.slots.library_leases.exchange.copied = revision;
        }
    });
}

fn is_majority(io: &ShardIo<'_>, includes: impl Fn(NodeId) -> bool) -> bool {
    is_quorum(io.env.context.active_cache_nodes().map(includes), Tie::Lost)
}

/// Calls `access` with the system database of the libraries' slot, if this shard serves it.
fn with_stored_libraries<R>(
    ShardIo { slots, env, .. }: &mut ShardIo<'_>,
    access: impl FnOnce(&mut Keyspace<'_>, Revision) -> R,
) -> Option<R> {
    let (era, slot_index) = (slots.group(stored::slot())?.era(), slots.slot_index(stored::slot()));
    let mut result = None;
    if slots.may_serve(&env.context, slot_index) {
        slots.mutate_and_replicate(env, slot_index, |keyspace| {
            in_system_database(keyspace, |keyspace| {
                let revision = (era, stored::changed_at(keyspace));
                result = Some(access(keyspace, revision));
            });
        });
    }
    result
}

/// As [`ask`], for this node and all that it can reach.
async fn ask_all(request: CodeMessage, timeout: Duration) -> Vec<NodeId> {
    let nodes: Vec<_> = with_shard(|it| {
        it.env.peers.ids().filter(|node| it.can_reach(*node)).chain([it.env.context.me]).collect()
    });
    ask(&nodes, request, timeout).await
}

/// Sends a request to `nodes`, merges their answers, and returns the nodes that have answered.
async fn ask(nodes: &[NodeId], request: CodeMessage, timeout: Duration) -> Vec<NodeId> {
    let shards: Vec<_> = nodes.iter().map(|&node| ShardAddress { node, shard: 0 }).collect();
    let (body, mut answered) = (ShardMessage::Code(request).encode(), Vec::new());
    call::shards(&shards, &body, task::now().moment + timeout, |from, answer| {
        if let Ok(ShardMessage::Code(answer)) = decode_answer(answer) {
            with_shard(|shard| shard.slots.code_copy.handle(answer));
            answered.push(from.node);
        }
    })
    .await;
    answered
}
