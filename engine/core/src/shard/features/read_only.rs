//! Confirms that the setting `read-only` is in force everywhere, and stays so under any later
//! leader. `docs/internals/cluster-state.md` explains the design.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use piccolo_command::blocking::take::unacknowledged_by;
use piccolo_ring::group::Group;
use piccolo_schema::database::Database;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::shard_message::ShardMessage;
use piccolo_store::slot_set::SlotSet;
use piccolo_wal::SyncPolicy;

use super::leader::Replicas;
use super::transactions::leader::stored::in_system_database;
use crate::shard::context::Context;
use crate::shard::context::members::NodeView;
use crate::shard::context::settings::storable::READ_ONLY;
use crate::shard::env::ShardEnv;
use crate::shard::protocol::failure::ReplyResult;
use crate::shard::protocol::message::decode_answer;
use crate::shard::replicas::locks::SlotLocks;
use crate::shard::replicas::read_only::MARKER_KEY;
use crate::shard::runtime::io::ShardIo;
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::{call, task, wait};
use crate::users::{Assignment, ReadOnlySetting, SettingsChange};

/// The markers that one request stores, or one tick deletes: a few milliseconds of work.
const MARKERS_PER_STEP_MAX: usize = 2048;
/// After this time, a query starts no further round.
const QUERY_TIME_MAX: Duration = Duration::from_secs(1);
/// How long a round waits for a shard. A node that stays silent soon counts as unreachable.
const ROUND_TIME_MAX: Duration = Duration::from_millis(400);
const ROUND_INTERVAL: Duration = Duration::from_millis(2);
/// While a member is awaited, each round reads all receipts.
const HELD_ROUND_INTERVAL: Duration = Duration::from_millis(200);

/// The answers of all reachable shards.
struct Round {
    /// The members that were not asked, if all shards were ready.
    ready_without: Option<Vec<NodeId>>,
    unmarked: SlotSet,
    /// The unreachable members that may have popped elements to put back.
    pop_holders: BTreeSet<NodeId>,
}

/// Replies with the timestamp of the setting if that is in force, and else with 0.
pub(crate) async fn query() -> ReplyResult {
    let (deadline, mut ready_without) = (task::now().moment + QUERY_TIME_MAX, None);
    let setting = with_shard(|shard| shard.env.context.read_only);
    let is_current = || with_shard(|shard| shard.env.context.read_only == setting);
    while setting.is_on && is_current() && task::now().moment < deadline {
        let round = run_round(setting, ready_without).await;
        if round.ready_without.is_some() && round.unmarked.is_empty() && is_current() {
            return Ok(task::reply(|it| it.integer(setting.changed_at_millis.cast_signed())));
        }
        ready_without = round.ready_without;
        let interval =
            if round.pop_holders.is_empty() { ROUND_INTERVAL } else { HELD_ROUND_INTERVAL };
        wait::until_woken(task::now().moment + interval).await;
    }
    Ok(task::reply(|reply| reply.integer(0)))
}

/// Replies with the names of the unreachable members for which [`query`] waits.
pub(crate) async fn list_pop_holders() -> ReplyResult {
    let setting = with_shard(|shard| shard.env.context.read_only);
    let holders =
        if setting.is_on { run_round(setting, None).await.pop_holders } else { BTreeSet::new() };
    let names: Vec<String> = with_shard(|shard| {
        let nodes = all_nodes(shard).filter(|node| holders.contains(&node.id));
        nodes.map(|node| node.name.clone()).collect()
    });
    Ok(task::reply(|reply| {
        reply.array(names.len());
        for name in &names {
            reply.bulk(name.as_bytes());
        }
    }))
}

/// Asks all reachable shards. A marked slot takes no popped element back, so they store markers
/// only if the same shards were ready in the previous round.
async fn run_round(setting: ReadOnlySetting, ready_without: Option<Vec<NodeId>>) -> Round {
    let (shards, absent) = with_shard(|it| (it.reachable_shards(), absent_members(it)));
    let mut round =
        Round { ready_without: None, unmarked: SlotSet::all(), pop_holders: BTreeSet::new() };
    let (changed_at, marks) = (setting.changed_at_millis, ready_without.as_ref() == Some(&absent));
    let request = ShardMessage::CheckReadOnly { changed_at, marks, absent: absent.clone() };
    round.ready_without = Some(absent);
    call::shards(&shards, &request.encode(), task::now().moment + ROUND_TIME_MAX, |_, answer| {
        match decode_answer(answer) {
            Ok(ShardMessage::MarkedSlots(Some(marked))) => {
                return round.unmarked.remove_all(&SlotSet::from_bitmap(&marked));
            }
            Ok(ShardMessage::PopHolders(nodes)) => round.pop_holders.extend(nodes),
            // A shard that is only slow may still have a popped element to put back.
            _ => {}
        }
        round.ready_without = None;
    })
    .await;
    round
}

/// The members that this shard cannot reach, and whose processes may still run.
fn absent_members(io: &ShardIo<'_>) -> Vec<NodeId> {
    let members = &io.env.context.members;
    let nodes = all_nodes(io).map(|node| node.id);
    nodes.filter(|node| !io.can_reach(*node) && !members.over.contains(node)).collect()
}

/// The members, including retired ones: those may return with popped elements too.
fn all_nodes<'a>(io: &'a ShardIo<'_>) -> impl Iterator<Item = &'a NodeView> {
    io.env.context.members.nodes.iter().chain(&io.env.context.retired_nodes)
}

/// The answer to `CheckReadOnly` of a shard that holds no popped element itself.
pub(crate) fn check(
    io: &mut ShardIo<'_>,
    changed_at_millis: u64,
    marks: bool,
    absent: &[NodeId],
) -> ShardMessage {
    let holders = pop_holders(io.slots, &io.env.context, changed_at_millis, absent);
    if holders.is_empty() {
        return ShardMessage::MarkedSlots(marked_slots(io.slots, io.env, changed_at_millis, marks));
    }
    ShardMessage::PopHolders(holders.into_iter().collect())
}

/// Those of `absent` that have not acknowledged a receipt in a led slot. A marker shows that they
/// held no element when it was stored.
fn pop_holders(
    replicas: &Replicas,
    context: &Context,
    changed_at_millis: u64,
    absent: &[NodeId],
) -> BTreeSet<NodeId> {
    let mut holders = BTreeSet::new();
    let led_slots = context.counters.entry_and_byte_totals.led_slots();
    for slot in led_slots.iter().take_while(|_| !absent.is_empty()) {
        let mut tables = replicas.local_slots[replicas.slot_index(slot)].table.iter();
        if let Some((_, table)) = tables.find(|(database, _)| *database == Database::SYSTEM)
            && replicas.marker(context, slot).is_none_or(|(at, _)| at != changed_at_millis)
        {
            table.walk(&context.hasher, 0, |_, entry| {
                holders.extend(unacknowledged_by(&entry).filter(|node| absent.contains(node)));
                true
            });
        }
    }
    holders
}

/// A bitmap of the led slots with a durable marker. Stores further markers if it `marks`. `None`
/// unless this shard has the setting of that timestamp, and no flush of its clients is running.
pub(crate) fn marked_slots(
    replicas: &mut Replicas,
    env: &mut ShardEnv,
    changed_at_millis: u64,
    marks: bool,
) -> Option<Vec<u8>> {
    let context = &env.context;
    let is_ready = context.read_only == ReadOnlySetting { changed_at_millis, is_on: true }
        && context.users.shared.settings.table_to_store().is_none_or(|(_, is_stored)| is_stored)
        && Arc::strong_count(&context.running_flushes) == 1;
    let mut slots = is_ready.then(|| context.counters.entry_and_byte_totals.led_slots().clone())?;
    let mut budget = if marks { MARKERS_PER_STEP_MAX } else { 0 };
    slots.retain(|slot| {
        if !replicas.may_serve(&env.context, replicas.slot_index(slot)) {
            return false;
        }
        let marker = |replicas: &Replicas, env: &ShardEnv| {
            replicas.marker(&env.context, slot).filter(|(at, _)| *at == changed_at_millis)
        };
        // After a prepared transaction has ended, nothing but expiry can follow the marker.
        let locks = replicas.local_slots[replicas.slot_index(slot)].locks();
        let has_intents = locks.is_some_and(SlotLocks::has_intents);
        if budget > 0 && !has_intents && marker(replicas, env).is_none() {
            budget -= 1;
            change_marker(replicas, env, slot, Some(changed_at_millis));
        }
        marker(replicas, env).is_some_and(|(_, version)| {
            let policy = replicas.feed.disk.as_ref().map(|disk| disk.wal.policy);
            let needs_fsyncs = policy != Some(SyncPolicy::Never);
            let commit = if needs_fsyncs { Group::durable_commit } else { Group::committed };
            let is_durable =
                replicas.group(slot).is_some_and(|it| it.is_alone() || commit(it) >= version);
            if !is_durable && needs_fsyncs {
                let index = replicas.slot_index(slot);
                replicas.with_group_then_run_effects(env, index, |group, _, out| {
                    group.request_fsyncs(out);
                });
            }
            is_durable
        })
    });
    Some(slots.to_bitmap())
}

/// Passes a setting that came from a marker on to the cluster, and deletes outdated markers.
pub(crate) fn tick(replicas: &mut Replicas, env: &mut ShardEnv) {
    let (setting, settings) = (env.context.read_only, &env.context.users.shared.settings);
    if !setting.is_on {
        let marked: Vec<_> = replicas.marked_slots.iter().take(MARKERS_PER_STEP_MAX).collect();
        for slot in marked {
            if !replicas.group(slot).is_some_and(Group::is_leader) {
                replicas.marked_slots.remove(slot);
            } else if replicas.may_serve(&env.context, replicas.slot_index(slot)) {
                change_marker(replicas, env, slot, None);
            }
        }
    } else if settings.table().read_only() < setting {
        let (value, made_at_millis) = (Some("yes".to_owned()), Some(setting.changed_at_millis));
        let change =
            SettingsChange::Assign(vec![Assignment { name: READ_ONLY, value, made_at_millis }]);
        settings.with_replica(|replica| replica.propose_unless(change, |_| true));
    }
}

/// Stores or deletes the marker of a served slot, unless a disk refuses changes.
fn change_marker(replicas: &mut Replicas, env: &mut ShardEnv, slot: Slot, at: Option<u64>) {
    if replicas.disk_fault(env, slot).is_some() {
        return;
    }
    let slot_index = replicas.slot_index(slot);
    replicas.checkpoint_if_unlogged(slot_index);
    replicas.mutate_and_replicate(env, slot_index, |keyspace| {
        in_system_database(keyspace, |it| match at {
            Some(millis) => it.put(it.key(MARKER_KEY), &millis.to_le_bytes(), None),
            None => _ = it.remove(it.key(MARKER_KEY)),
        });
    });
    replicas.marked_slots.set(slot, at.is_some());
}
