//! XACK and XPENDING, on the pending entries list (PEL): entries delivered but not acknowledged.

use super::groups;
use super::id::Id;
use super::layout::{PendingEntry, Stream, edit_groups};
use super::reply_budget::ReplyBudget;
use crate::arguments::is_keyword;
use crate::bad_argument::{BadArgument, parse_integer};
use crate::call::{Call, HandlerResult};

/// The idle time. It is never negative, although an earlier leader's clock may have been ahead.
pub(super) fn idle_ms(since_ms: i64, now_ms: i64) -> i64 {
    now_ms.saturating_sub(since_ms).max(0)
}

/// Whether the entry passes a `min-idle-time`. A released entry passes any.
pub(super) fn is_idle_for(pending: PendingEntry<'_>, idle_ms_min: i64, now_ms: i64) -> bool {
    pending.is_released() || idle_ms(pending.delivered_at_ms, now_ms) >= idle_ms_min
}

/// `key group id [id ...]`
pub(super) fn xack(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let group = call.args.get(2);
    edit_groups(call.keyspace, call.key, |stream| {
        // A missing group has no pending entries, so only an invalid id needs the lookup.
        let ids = match Id::parse_all(call.args.iter().skip(3)) {
            Err(_) if stream.as_stream().group(group).is_none() => Vec::new(),
            ids => ids?,
        };
        call.reply.count(ids.into_iter().filter(|id| stream.remove_pending(group, *id)).count());
        Ok(())
    })?
}

/// `key group [[IDLE millis] start end count [consumer]]`
pub(super) fn xpending(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let words: Vec<_> = call.args.iter().skip(3).collect();
    match words.len() {
        0 => write_xpending_summary(call),
        3..=6 if is_keyword(words[0], "idle") => {
            write_xpending_entries(call, parse_integer(words[1])?, &words[2..])
        }
        3..=6 => write_xpending_entries(call, 0, &words),
        _ => Err(BadArgument::Syntax),
    }
}

/// The short form of XPENDING: the number of pending entries, their smallest and greatest id, and
/// the number per consumer.
fn write_xpending_summary(
    Call { args, key, keyspace, reply }: &mut Call<'_, '_, '_>,
) -> HandlerResult {
    let stream = Stream::look_up(keyspace, *key)?;
    let group = groups::group_of_command(stream, args)?.name;
    reply.array(4);
    reply.count(stream.pending_count(group, None));
    let Some([least, greatest]) = stream.pending_bounds(group) else {
        reply.null();
        reply.null();
        reply.null_array();
        return Ok(());
    };
    least.write(reply);
    greatest.write(reply);
    let counts = stream.pending_counts(group);
    ReplyBudget::for_read(reply)
        .charge_and_begin_array(counts.iter().map(|(name, _)| name.len()), reply)?;
    for (name, count) in counts {
        reply.array(2);
        reply.bulk(name);
        reply.bulk(count.to_string().as_bytes());
    }
    Ok(())
}

/// The extended form of XPENDING: lists the pending entries that have been idle for at least
/// `idle_ms_min`. `words` are `start end count [consumer]`.
fn write_xpending_entries(
    call: &mut Call<'_, '_, '_>,
    idle_ms_min: i64,
    words: &[&[u8]],
) -> HandlerResult {
    let [start, end, count, consumer @ ..] = words else { return Err(BadArgument::Syntax) };
    let (count, ids) = (parse_integer(count)?.max(0) as usize, Id::parse_range(start, end)?);
    let now_ms = call.keyspace.now().0 as i64;
    let stream = Stream::look_up(call.keyspace, call.key)?;
    let group = groups::group_of_command(stream, call.args)?.name;
    let all = stream.pending_in_range(group, consumer.first().copied(), ids);
    let listed = all.filter(|it| is_idle_for(*it, idle_ms_min, now_ms)).take(count);
    ReplyBudget::for_read(call.reply)
        .charge_and_begin_array(listed.clone().map(|it| it.consumer.len()), call.reply)?;
    for pending in listed {
        call.reply.array(4);
        pending.id.write(call.reply);
        call.reply.bulk(pending.consumer);
        let idle = idle_ms(pending.delivered_at_ms, now_ms);
        call.reply.integer(if pending.is_released() { -1 } else { idle });
        call.reply.integer(pending.delivery_count);
    }
    Ok(())
}
