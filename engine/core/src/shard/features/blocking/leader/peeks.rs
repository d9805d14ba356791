//! Tells what a blocking command would find in each of its keys at this shard.

use piccolo_command::blocking::{Awaited, Blocking};
use piccolo_command::footprint::Footprint;
use piccolo_resp::Args;
use piccolo_schema::ids::Slot;
use piccolo_schema::shard_message::{Question, SlotAnswers, SlotQuery};
use piccolo_store::keyspace::Key;
use piccolo_store::seen_times::ConsumerId;

use super::holds::is_held;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::features::keyspace::leader::sweeps::is_readable;
use crate::shard::features::leader::Replicas;
use crate::shard::features::messaging::leader::answer_standing_requests;
use crate::shard::protocol::with_args;

/// Calls `use_command` if the query has a blocking command, and a slot for each of its keys.
pub(crate) fn with_command<R>(
    query: &SlotQuery,
    use_command: impl FnOnce(&Args<'_>, &Blocking) -> R,
) -> Option<R> {
    with_args(&query.command, |args| {
        let blocking = Blocking::parse(piccolo_command::resolve(args).ok()?, args)?;
        let ids = if blocking.reads_streams() { blocking.keys.len() } else { 0 };
        (blocking.keys.len() == query.slots.len() && blocking.keys.end + ids <= args.len())
            .then(|| use_command(args, &blocking))
    })?
}

/// Whether the slot belongs to this shard, which leads it with a lease.
pub(crate) fn is_served(replicas: &mut Replicas, context: &Context, slot: Slot) -> bool {
    replicas.shard_of(slot) == context.index
        && replicas.may_serve(context, replicas.slot_index(slot))
}

/// Counts the unreserved elements of each list or sorted set. A stream counts 1 if it must be read.
/// Only a count of 0 must be certain, since a take follows any other.
pub(crate) fn peek_keys(
    replicas: &mut Replicas,
    env: &mut ShardEnv,
    query: &SlotQuery,
) -> Option<SlotAnswers> {
    // The requester must hear of its own reservation before it finds the elements reserved.
    answer_standing_requests(replicas, env);
    let (context, mut answers) = (&mut env.context, SlotAnswers::default());
    answers.counts.reserve(query.slots.len());
    with_command(query, |args, blocking| {
        for (index, &slot) in blocking.keys.clone().zip(&query.slots) {
            let found = peek_key(replicas, context, query, args, blocking, slot, index);
            answers.counts.push(found.as_ref().map(|(count, _)| *count));
            if is_for_transaction(query.question) {
                let group = found.and_then(|_| replicas.group(slot));
                answers.versions.push(group.map_or(0, |group| group.last().packed()));
            } else if blocking.awaited == Awaited::Entries {
                answers.replies.push(found.unwrap_or_default().1);
            }
        }
        if blocking.reads_streams() && query.question != Question::CheckEmpty {
            record_skipped_streams(replicas, context, query, args, blocking, &mut answers.counts);
        }
        answers
    })
}

/// Has the effects of a read on the streams that the command will skip: a hit or miss, a use for
/// eviction, and the consumer's seen time.
fn record_skipped_streams(
    replicas: &mut Replicas,
    context: &mut Context,
    &SlotQuery { database, ref slots, .. }: &SlotQuery,
    args: &Args<'_>,
    blocking: &Blocking,
    counts: &mut [Option<u32>],
) {
    let (Context { hasher, counters, memory, now, .. }, mut end) = (context, 0);
    for run in slots.chunk_by(Slot::eq) {
        let positions = end..end + run.len();
        end = positions.end;
        let counts = &mut counts[positions.clone()];
        // A take reads all streams of its run, so none of them is skipped.
        if counts.iter().any(|count| *count != Some(0)) {
            counts.iter_mut().flatten().for_each(|count| *count = 1);
            continue;
        }
        let tables = &mut replicas.local_slots[replicas.partition.slot_index(run[0])].table;
        for bytes in positions.map(|at| args.get(blocking.keys.start + at)) {
            let key = Key { bytes, hash: hasher.hash(bytes) };
            if let Some([group, consumer]) = blocking.group_and_consumer(args) {
                let id = ConsumerId::new(hasher, database, [bytes, group, consumer]);
                counters.key_sampler.hot_keys.seen_times.record(id, now.wall);
            } else if let Ok(Some(_)) = tables.live_collection(database, key, now.wall) {
                counters.key_hits_and_misses.hits += 1;
            } else {
                counters.key_hits_and_misses.misses += 1;
            }
            if memory.policy.counts_uses() {
                tables.modify_and_update_totals(
                    &mut counters.entry_and_byte_totals,
                    run[0],
                    |keyspace| {
                        keyspace.select(database);
                        keyspace.selected.count_use(key.hash, bytes);
                    },
                );
            }
        }
    }
}

fn is_for_transaction(question: Question) -> bool {
    matches!(question, Question::CheckEmpty | Question::ConfirmEmpty)
}

/// The count for the key at argument index `index`, and what its `$` stands for.
fn peek_key(
    replicas: &mut Replicas,
    context: &Context,
    &SlotQuery { question, database, .. }: &SlotQuery,
    args: &Args<'_>,
    blocking: &Blocking,
    slot: Slot,
    index: usize,
) -> Option<(u32, Vec<u8>)> {
    let is_readable = is_readable(replicas, context, slot);
    if !is_readable && (is_for_transaction(question) || !is_served(replicas, context, slot)) {
        return None;
    }
    let (bytes, now) = (args.get(index), context.now.wall);
    let (hash, local_slot) =
        (context.hasher.hash(bytes), &replicas.local_slots[replicas.slot_index(slot)]);
    let value = local_slot.table.live_collection(database, Key { bytes, hash }, now).ok()?;
    if blocking.reads_streams() {
        let reports_miss = value.is_none() && context.settings.event_classes.contains(b'm');
        let can_skip =
            blocking.can_skip_stream(args, index, value, now)? && is_readable && !reports_miss;
        return Some((u32::from(!can_skip), blocking.resolve_id(args, index, value)));
    }
    let (id, (length, _)) =
        ((slot, database, hash), blocking.awaited.available(b"", Ok(value), now));
    let has_other_type = value.is_some() && length == 0;
    let standing = replicas
        .observers
        .standing
        .as_ref()
        .filter(|_| length > 0 && !is_for_transaction(question));
    let free = length.saturating_sub(
        standing.map_or(0, |standing| standing.waiters.reserved(id, bytes, blocking.awaited)),
    );
    // A take under a hold ignores reservations.
    if question == Question::Hold && free < length {
        return None;
    }
    // The client that holds a key may never take its elements, so the peek must wait at the slot.
    let is_reserved = || length > 0 && !is_held(replicas, slot, &Footprint::Keys(vec![bytes]));
    let is_taken = || !local_slot.has_locked_keys() && is_reserved();
    let is_known = !has_other_type && (is_readable || free > 0 || is_taken());
    Some((u32::try_from(free).ok().filter(|_| is_known)?, Vec::new()))
}
