//! Confirms that the setting `read-only` is in force everywhere, and stays so under any later
//! leader. `docs/internals/cluster-state.md` explains the design.

use std::sync::Arc;
use std::time::Duration;

use piccolo_ring::group::Group;
use piccolo_schema::ids::Slot;
use piccolo_schema::shard_message::ShardMessage;
use piccolo_store::slot_set::SlotSet;
use piccolo_wal::SyncPolicy;

use super::leader::Replicas;
use super::transactions::leader::stored::in_system_database;
use crate::shard::context::settings::storable::READ_ONLY;
use crate::shard::env::ShardEnv;
use crate::shard::protocol::failure::ReplyResult;
use crate::shard::protocol::message::decode_answer;
use crate::shard::replicas::locks::SlotLocks;
use crate::shard::replicas::read_only::MARKER_KEY;
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::{call, task, wait};
use crate::users::{Assignment, ReadOnlySetting};

/// The markers that one request stores, or one tick deletes: a few milliseconds of work.
const MARKERS_PER_STEP_MAX: usize = 2048;
/// After this time, a query starts no further round.
const QUERY_TIME_MAX: Duration = Duration::from_secs(1);
/// How long a round waits for a shard. A node that stays silent soon counts as unreachable.
const ROUND_TIME_MAX: Duration = Duration::from_millis(400);
const ROUND_INTERVAL: Duration = Duration::from_millis(2);

/// Replies with the timestamp of the setting if that is in force, and else with 0.
pub(crate) async fn query() -> ReplyResult {
    let (deadline, mut marks) = (task::now().moment + QUERY_TIME_MAX, false);
    let setting = with_shard(|shard| shard.env.context.read_only);
    let is_current = || with_shard(|shard| shard.env.context.read_only == setting);
    while setting.is_on && is_current() && task::now().moment < deadline {
        let unmarked = run_round(setting, marks).await;
        if unmarked.as_ref().is_some_and(SlotSet::is_empty) && is_current() {
            return Ok(task::reply(|it| it.integer(setting.changed_at_millis.cast_signed())));
        }
        // A marked slot takes no popped element back, so all shards must first be ready.
        marks = unmarked.is_some();
        wait::until_woken(task::now().moment + ROUND_INTERVAL).await;
    }
    Ok(task::reply(|reply| reply.integer(0)))
}

/// Asks all reachable shards. Returns the slots without a marker; `None` if a shard is not ready.
async fn run_round(setting: ReadOnlySetting, marks: bool) -> Option<SlotSet> {
    let request = ShardMessage::CheckReadOnly { changed_at: setting.changed_at_millis, marks };
    let (shards, mut unmarked) = (with_shard(|it| it.reachable_shards()), Some(SlotSet::all()));
    call::shards(
        &shards,
        &request.encode(),
        task::now().moment + ROUND_TIME_MAX,
        |_, answer| match (decode_answer(answer), &mut unmarked) {
            (Ok(ShardMessage::MarkedSlots(Some(marked))), Some(unmarked)) => {
                unmarked.remove_all(&SlotSet::from_bitmap(&marked));
            }
            // A shard that is only slow may still have a popped element to put back.
            _ => unmarked = None,
        },
    )
    .await;
    unmarked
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
        let change = vec![Assignment { name: READ_ONLY, value, made_at_millis }];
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
