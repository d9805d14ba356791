//! XINFO STREAM, XINFO GROUPS and XINFO CONSUMERS.

use piccolo_resp::{Args, Reply};

use super::groups::{group_of_subcommand, unknown_subcommand};
use super::id::Id;
use super::idempotence;
use super::lag::StreamStats;
use super::layout::{Group, Stream, UNKNOWN_COUNT_OR_TIME};
use super::pending::idle_ms;
use super::reply_budget::{ReplyBudget, write_entry};
use super::seen::SkippedReads;
use crate::arguments::is_keyword;
use crate::bad_argument::{BadArgument, parse_integer};
use crate::call::{Call, HandlerResult};
use crate::key_at;

/// The default COUNT of XINFO STREAM FULL, which limits each list (source: redis).
const FULL_COUNT_DEFAULT: usize = 10;

/// The usual number of entries per key of Redis' radix tree (`stream-node-max-entries`).
const ENTRIES_PER_RADIX_KEY: usize = 100;

/// An upper bound on the reply bytes of the field names of one group or consumer.
const FIELD_NAMES_BYTES_MAX: usize = 160;

/// XINFO GROUPS: `key`.
pub(super) fn groups(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let mut info = InfoWriter::of(call)?;
    let stream = info.stream;
    info.write_list_header(stream.groups().map(|group| group.name))?;
    for group in stream.groups() {
        info.reply.map(6);
        info.reply.field("name").bulk(group.name);
        info.reply.field("consumers").count(stream.consumer_count(group.name));
        info.reply.field("pending").count(stream.pending_count(group.name, None));
        info.write_group_position_and_lag(group);
    }
    Ok(())
}

/// XINFO CONSUMERS: `key group`.
pub(super) fn consumers(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let (args, now_ms) = (call.args, call.keyspace.now().0 as i64);
    let mut info = InfoWriter::of(call)?;
    let (stream, group) = (info.stream, group_of_subcommand(info.stream, args)?.name);
    let since = |then_ms| {
        if then_ms == UNKNOWN_COUNT_OR_TIME {
            UNKNOWN_COUNT_OR_TIME
        } else {
            idle_ms(then_ms, now_ms)
        }
    };
    info.write_list_header(stream.consumers(group).map(|consumer| consumer.name))?;
    for consumer in stream.consumers(group) {
        info.reply.map(4);
        info.reply.field("name").bulk(consumer.name);
        info.reply.field("pending").count(stream.pending_count(group, Some(consumer.name)));
        let seen_at_ms = info.skipped.seen_at_ms(group, consumer.name, consumer.seen_at_ms);
        info.reply.field("idle").integer(since(seen_at_ms));
        info.reply.field("inactive").integer(since(consumer.active_at_ms));
    }
    Ok(())
}

/// XINFO STREAM: `key [FULL [COUNT count]]`.
pub(super) fn stream(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let (args, now) = (call.args, call.keyspace.now());
    let mut info = InfoWriter::of(call)?;
    let (full, StreamStats { metadata, first_id, len }) = (parse_full_count(args)?, info.stats);
    let idempotence = idempotence::info_fields(info.stream, now);
    info.reply.map(if full.is_some() { 9 } else { 10 } + idempotence.map_or(0, |it| it.len()));
    info.reply.field("length").integer(len);
    // There is no radix tree, but clients expect these fields.
    let tree_keys = (len as usize).div_ceil(ENTRIES_PER_RADIX_KEY);
    info.reply.field("radix-tree-keys").count(tree_keys);
    info.reply.field("radix-tree-nodes").count(tree_keys + 1);
    metadata.last_id.write(info.reply.field("last-generated-id"));
    metadata.max_deleted_id.write(info.reply.field("max-deleted-entry-id"));
    info.reply.field("entries-added").integer(metadata.entries_added);
    first_id.write(info.reply.field("recorded-first-entry-id"));
    for (label, number) in idempotence.into_iter().flatten() {
        info.reply.field(label).integer(number);
    }
    match full {
        Some(count) => info.write_full(count),
        None => info.write_summary(),
    }
}

/// The maximum length of each list of XINFO STREAM FULL; `None` without FULL. COUNT 0 means no
/// limit, and a negative count the default.
fn parse_full_count(args: &Args<'_>) -> Result<Option<usize>, BadArgument> {
    Ok(match args.len() {
        3 => None,
        4 if is_keyword(args.get(3), "full") => Some(FULL_COUNT_DEFAULT),
        6 if is_keyword(args.get(3), "full") && is_keyword(args.get(4), "count") => {
            match parse_integer(args.get(5))? {
                ..0 => Some(FULL_COUNT_DEFAULT),
                0 => Some(usize::MAX),
                count => Some(count as usize),
            }
        }
        _ => return Err(unknown_subcommand(args, "XINFO")),
    })
}

/// Writes an XINFO reply for an existing stream.
struct InfoWriter<'a, 'r> {
    stream: Stream<'a>,
    skipped: SkippedReads<'a>,
    /// The stream's metadata, first id and length, from which the groups' lag is computed.
    stats: StreamStats,
    budget: ReplyBudget,
    reply: &'a mut Reply<'r>,
}

impl<'a, 'r> InfoWriter<'a, 'r> {
    /// Looks up the stream that the subcommand names. Fails if it does not exist.
    fn of(call: &'a mut Call<'_, '_, 'r>) -> Result<Self, BadArgument> {
        let key = key_at(call.args, call.keyspace, 2);
        let skipped = SkippedReads::of(call.keyspace, key);
        let stream = Stream::look_up(call.keyspace, key)?;
        let (stats, budget) = (StreamStats::of(stream), ReplyBudget::for_read(call.reply));
        let info = Self { stream, skipped, stats, budget, reply: call.reply };
        if stream.exists() { Ok(info) } else { Err(BadArgument::NoSuchKey) }
    }

    /// Writes the array header for the groups or consumers with these names, if they fit the reply.
    fn write_list_header(&mut self, names: impl Iterator<Item = &'a [u8]>) -> HandlerResult {
        self.budget.charge_and_begin_array(
            names.map(|name| FIELD_NAMES_BYTES_MAX + name.len()),
            self.reply,
        )
    }

    fn write_group_position_and_lag(&mut self, group: Group<'_>) {
        group.last_delivered.write(self.reply.field("last-delivered-id"));
        let read = Some(group.entries_read).filter(|read| *read != UNKNOWN_COUNT_OR_TIME);
        for (label, count) in [("entries-read", read), ("lag", self.stats.lag(group))] {
            match count {
                Some(count) => self.reply.field(label).integer(count),
                None => self.reply.field(label).null(),
            }
        }
    }

    /// Writes the last fields of XINFO STREAM without FULL: group count, first and last entry.
    fn write_summary(&mut self) -> HandlerResult {
        let stream = self.stream;
        self.reply.field("groups").count(stream.groups().count());
        let (first, last) = (stream.entries(Id::ALL).next(), stream.entries_back(Id::ALL).next());
        for (label, entry) in [("first-entry", first), ("last-entry", last)] {
            if let Some(entry) = entry {
                self.budget.charge_entry(stream, entry.id)?;
                write_entry(entry, self.reply.field(label));
            } else {
                self.reply.field(label).null();
            }
        }
        Ok(())
    }

    /// Writes the last fields of XINFO STREAM FULL: up to `count` entries, and every group.
    fn write_full(&mut self, count: usize) -> HandlerResult {
        self.reply.field("entries");
        self.budget.write_entries(self.stream.entries(Id::ALL).take(count), self.reply)?;
        self.reply.field("groups");
        self.write_list_header(self.stream.groups().map(|group| group.name))?;
        self.stream.groups().try_for_each(|group| self.write_group_full(group, count))
    }

    /// Writes one group of XINFO STREAM FULL, with its consumers and up to `count` pending entries.
    fn write_group_full(&mut self, group: Group<'_>, count: usize) -> HandlerResult {
        self.reply.map(7 + usize::from(self.stream.released_count(group.name) > 0));
        self.reply.field("name").bulk(group.name);
        self.write_group_position_and_lag(group);
        self.write_pending_entries(group.name, None, count)?;
        self.reply.field("consumers");
        self.write_list_header(self.stream.consumers(group.name).map(|consumer| consumer.name))?;
        for consumer in self.stream.consumers(group.name) {
            self.reply.map(5);
            self.reply.field("name").bulk(consumer.name);
            let seen_at_ms =
                self.skipped.seen_at_ms(group.name, consumer.name, consumer.seen_at_ms);
            self.reply.field("seen-time").integer(seen_at_ms);
            self.reply.field("active-time").integer(consumer.active_at_ms);
            self.write_pending_entries(group.name, Some(consumer.name), count)?;
        }
        Ok(())
    }

    /// Writes the fields `pel-count` and `pending`, with up to `count` entries, for the group or
    /// for one of its consumers.
    fn write_pending_entries(
        &mut self,
        group: &[u8],
        consumer: Option<&[u8]>,
        count: usize,
    ) -> HandlerResult {
        let stream = self.stream;
        self.reply.field("pel-count").count(stream.pending_count(group, consumer));
        // Omitted if zero: some clients fail on fields that they do not know.
        if consumer.is_none()
            && let released @ 1.. = stream.released_count(group)
        {
            self.reply.field("nacked-count").count(released);
        }
        self.reply.field("pending");
        let listed = stream.pending_in_range(group, consumer, Id::ALL).take(count);
        self.budget.charge_and_begin_array(
            listed.clone().map(|pending| pending.consumer.len()),
            self.reply,
        )?;
        for pending in listed {
            self.reply.array(3 + usize::from(consumer.is_none()));
            pending.id.write(self.reply);
            if consumer.is_none() {
                self.reply.bulk(pending.consumer);
            }
            self.reply.integer(pending.delivered_at_ms.max(0));
            self.reply.integer(pending.delivery_count);
        }
        Ok(())
    }
}
