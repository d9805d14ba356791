//! Counts and lists the keys of many slots for one request.

use piccolo_command::sweep::SlotKeys;
use piccolo_resp::Reply;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::shard_message::shard_sweep::{ShardSweep, SweepRead, SweptSlots};
use piccolo_schema::shard_message::{SlotAnswers, SlotQuery};
use piccolo_schema::time::{Now, UnixMillis};
use piccolo_store::slot_set::SlotSet;

use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::protocol::internal::Internal;
use crate::shard::protocol::with_args;

/// The most keys that one request examines: a few milliseconds of work. Later slots are declined.
pub(crate) const LISTED_KEYS_MAX: usize = 32 << 10;
/// The most bytes of keys in one answer, which other answers on its link cannot overtake.
const LISTED_BYTES_MAX: usize = 1 << 20;

/// Answers a [shard sweep](crate::shard::features::keyspace::sweep::shards).
pub(crate) fn sweep_shard(
    replicas: &mut Replicas,
    env: &mut ShardEnv,
    &ShardSweep { ref read, database, ref slots }: &ShardSweep,
) -> SweptSlots {
    let mut slots = replicas.readable_slots(&env.context, &SlotSet::from_bitmap(slots));
    let mut answer = SweptSlots::default();
    match read {
        SweepRead::Count => {
            answer.key_count = replicas.key_count_in(&env.context, &slots, database) as u64;
        }
        SweepRead::FindEmpty => {
            slots = slots.difference(&replicas.slots_with_keys(&env.context, &slots, database));
        }
        SweepRead::Keys(pattern) => {
            answer = match_keys(replicas, env, &mut slots, database, pattern);
        }
    }
    SweptSlots { slots: slots.to_bitmap(), ..answer }
}

/// Lists the keys that match, and removes the slots that exceed the limits of one answer.
fn match_keys(
    replicas: &mut Replicas,
    env: &mut ShardEnv,
    slots: &mut SlotSet,
    database: Database,
    pattern: &[u8],
) -> SweptSlots {
    let mut unlisted = replicas.slots_with_keys(&env.context, slots, database);
    let (mut answer, mut keys, mut bytes, mut found) = (SweptSlots::default(), 0, 0, Vec::new());
    unlisted.retain(|slot| {
        if answer.is_partial {
            return true;
        }
        let count = replicas.key_count(slot, database);
        if keys + count > LISTED_KEYS_MAX {
            answer.is_partial = count <= LISTED_KEYS_MAX;
            return true;
        }
        found.clear();
        replicas.mutate_and_replicate(env, replicas.slot_index(slot), |keyspace| {
            keyspace.select(database);
            keyspace.write_matching(pattern, &mut Reply::new(&mut found, false));
        });
        keys += count;
        if bytes + found.len() > LISTED_BYTES_MAX {
            answer.is_partial = true;
            return true;
        }
        if found != b"*0\r\n" {
            bytes += found.len();
            answer.matches.push((slot, found.clone()));
        }
        answer.key_count += count as u64;
        false
    });
    slots.remove_all(&unlisted);
    replicas.charge_turn(bytes + keys);
    // A slot that is too large for an answer of its own would stop the next request too.
    answer.is_partial &= answer.key_count > 0;
    answer
}

pub(crate) fn count_keys(
    replicas: &mut Replicas,
    context: &Context,
    query: &SlotQuery,
) -> SlotAnswers {
    let mut answers = SlotAnswers::default();
    let count = |slot: &Slot| key_count(replicas, context, *slot, query.database);
    answers.counts.extend(query.slots.iter().map(count));
    answers
}

/// Runs the query's command in each slot. The reply of a slot without keys stays empty.
pub(crate) fn list_keys(
    replicas: &mut Replicas,
    env: &mut ShardEnv,
    query: &SlotQuery,
) -> Option<SlotAnswers> {
    let (request, mut answers) =
        (Internal::decode(&query.command)?, count_keys(replicas, &env.context, query));
    answers.replies.resize(query.slots.len(), Vec::new());
    let (mut keys, mut bytes) = (0, 0);
    let places = query.slots.iter().zip(&mut answers.counts).zip(&mut answers.replies);
    with_args(&query.command, |args| {
        for ((slot, count), answer) in places {
            let Some(key_count @ 1..) = *count else { continue };
            let examined = match request {
                Internal::Scan { count, .. } => count.min(key_count as usize),
                Internal::RandomKey { .. } => 1,
                _ => key_count as usize,
            };
            if keys + examined <= LISTED_KEYS_MAX && bytes <= LISTED_BYTES_MAX {
                replicas.mutate_and_replicate(env, replicas.slot_index(*slot), |keyspace| {
                    keyspace.select(query.database);
                    let reply = &mut Reply::new(answer, false);
                    match request {
                        Internal::Scan { .. } => keyspace.write_page(args, reply),
                        Internal::Keys { pattern } => keyspace.write_matching(pattern, reply),
                        Internal::RandomKey { seed } => keyspace.write_key_after(seed, reply),
                        _ => {}
                    }
                });
                (keys, bytes) = (keys + examined, bytes + answer.len());
            }
            if answer.is_empty() || bytes > LISTED_BYTES_MAX {
                (*count, *answer) = (None, Vec::new());
            }
        }
    })?;
    replicas.charge_turn(bytes + keys);
    Some(answers)
}

/// Whether this shard leads a slot with a lease, no lock, and no change that could still be lost.
/// Expired keys do not matter to a reader that deletes none.
#[inline]
pub(crate) fn is_readable(replicas: &mut Replicas, context: &Context, slot: Slot) -> bool {
    let (index, now) = (replicas.slot_index(slot), Now { wall: UnixMillis(0), ..context.now });
    replicas.shard_of(slot) == context.index
        && replicas.local_slots[index].allows_fast_path(
            (&replicas.feed, slot),
            false,
            now,
            &context.members,
        )
}

fn key_count(
    replicas: &mut Replicas,
    context: &Context,
    slot: Slot,
    database: Database,
) -> Option<u32> {
    is_readable(replicas, context, slot).then_some(())?;
    replicas.key_count(slot, database).try_into().ok()
}
