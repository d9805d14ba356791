//! What XREAD and XREADGROUP wait for with BLOCK.

use piccolo_resp::{Args, Reply, number};
use piccolo_schema::time::UnixMillis;
use piccolo_store::collection::{Collection, Kind};
use piccolo_store::keyspace::{Key, Keyspace};

use super::id::Id;
use super::idle;
use super::layout::Stream;
use crate::arguments::is_keyword;
use crate::blocking::{Awaited, Blocking, Timeout};
use crate::key_spec::Movable;

/// How stale a consumer's stored seen time may be in a stream that its read skips. The leader
/// [remembers](piccolo_store::seen_times) the exact time.
pub(super) const SKIPPED_SEEN_TIME_AGE_MS_MAX: u64 = 1000;

impl Blocking {
    /// Whether this XREAD or XREADGROUP would neither return nor change anything in `value`, which
    /// belongs to the key at argument index `key`. `None` if it may fail there.
    pub fn can_skip_stream(
        &self,
        args: &Args<'_>,
        key: usize,
        value: Option<Collection<'_>>,
        now: UnixMillis,
    ) -> Option<bool> {
        let (id, in_group) = (args.get(key + self.keys.len()), self.awaited.is_in_group());
        let is_special = matches!((id, in_group), (b">", true) | (b"$" | b"+", false));
        if value.is_some_and(|it| it.collection_type() != Kind::Stream)
            || !is_special && Id::parse(id).is_err()
        {
            return None;
        }
        let (available, _) = self.awaited.available(&self.operand(args, key), Ok(value), now);
        if !in_group {
            return Some(available == 0);
        }
        let stream = Stream(value.filter(|_| available != usize::MAX)?);
        let consumer = stream.consumer(args.get(self.group), args.get(self.group + 1));
        let age_ms = consumer.map_or(u64::MAX, |it| it.seen_at_ms.abs_diff(now.0 as i64));
        Some(is_special && available == 0 && age_ms < SKIPPED_SEEN_TIME_AGE_MS_MAX)
    }

    /// The group and the consumer of an XREADGROUP.
    pub fn group_and_consumer<'a>(&self, args: &Args<'a>) -> Option<[&'a [u8]; 2]> {
        self.awaited.is_in_group().then(|| [args.get(self.group), args.get(self.group + 1)])
    }

    /// If the id for the stream at argument index `key` is `$`: what that stands for, in RESP.
    pub fn resolve_id(
        &self,
        args: &Args<'_>,
        key: usize,
        value: Option<Collection<'_>>,
    ) -> Vec<u8> {
        let mut id = Vec::new();
        if args.get(key + self.keys.len()) == b"$" {
            let last = value.map_or(Id::ZERO, |stream| Stream(stream).metadata().last_id);
            last.write(&mut Reply::new(&mut id, false));
        }
        id
    }
}

/// Finds the keys and the options that matter for waiting. The handler checks all others.
pub(crate) fn parse_blocking(args: &Args<'_>, in_group: bool) -> Option<Blocking> {
    let mut read = Blocking::new(Awaited::Entries, Movable::Streams.key_indices(args)?);
    let mut at = 1;
    while at + 2 < read.keys.start {
        let (option, operand) = (args.get(at), args.get(at + 1));
        if is_keyword(option, "block") {
            read.timeout = Timeout::parse_millis(operand).ok()?;
        } else if is_keyword(option, "count") {
            let given = usize::try_from(number::parse_i64(operand)?).ok();
            read.count = given.filter(|count| *count > 0).unwrap_or(usize::MAX);
        } else if is_keyword(option, "claim") {
            read.claim = at + 1;
        } else if is_keyword(option, "group") {
            (read.group, at) = (at + 1, at + 2);
        }
        at += 1;
    }
    if in_group {
        let has_claim = read.claim > 0;
        read.awaited = if has_claim { Awaited::GroupOrIdleEntries } else { Awaited::GroupEntries };
    }
    Some(read)
}

/// Whether XREAD would return entries after `id`.
pub(crate) fn has_entries_after(stream: Collection<'_>, id: &[u8]) -> bool {
    let after = if id == b"+" { Ok(Id::ZERO) } else { Id::parse(id) };
    after.is_ok_and(|id| Stream(stream).entries(id.greater_ids()).next().is_some())
}

/// The number of entries that a group has not been given; `None` if there is no such group.
pub(crate) fn undelivered_count(stream: Collection<'_>, group: &[u8]) -> Option<usize> {
    let stream = Stream(stream);
    let ids = stream.group(group)?.last_delivered.greater_ids();
    Some(if ids.is_empty() { 0 } else { stream.len() - stream.count_entries_before(*ids.start()) })
}

/// Like [`undelivered_count`] for XREADGROUP with CLAIM, whose `operand` is `min-idle-time group`.
/// Also returns when the next pending entry will have been idle for that long.
pub(crate) fn claimable_count(
    stream: Collection<'_>,
    operand: &[u8],
    now: UnixMillis,
) -> Option<(usize, Option<UnixMillis>)> {
    let mut words = operand.splitn(2, |byte| *byte == b' ');
    let (idle_ms_min, group) = (idle::parse_idle_ms_min(words.next()?).ok()?, words.next()?);
    // Delivering these changes the stream, so the pending entries are examined after that.
    if let count @ 1.. = undelivered_count(stream, group)? {
        return Some((count, None));
    }
    let (stream, mut count, mut wait_ms) = (Stream(stream), 0, i64::MAX);
    for pending in stream.pending_in_range(group, None, Id::ALL) {
        match idle::remaining_ms(pending, idle_ms_min, now.0 as i64) {
            ..=0 => count += usize::from(stream.entry(pending.id).is_some()),
            remaining => wait_ms = wait_ms.min(remaining),
        }
    }
    Some((count, (wait_ms < i64::MAX).then_some(UnixMillis(now.0 + wait_ms as u64))))
}

/// Writes the stream's last id, which `$` stands for in XREAD.
pub(crate) fn write_last_id(keyspace: &mut Keyspace<'_>, key: Key<'_>, reply: &mut Reply<'_>) {
    keyspace.set_reading(false);
    Stream::look_up(keyspace, key)
        .map_or(Id::ZERO, |stream| stream.metadata().last_id)
        .write(reply);
}
