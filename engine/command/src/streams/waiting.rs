//! What XREAD and XREADGROUP wait for with BLOCK.

use piccolo_resp::{Args, Reply, number};
use piccolo_store::collection::Collection;
use piccolo_store::keyspace::{Key, Keyspace};

use super::id::Id;
use super::layout::Stream;
use crate::arguments::is_keyword;
use crate::blocking::{Awaited, Blocking, Timeout};
use crate::key_spec::Movable;

/// Finds the keys and the options that matter for waiting. The handler checks all others.
pub(crate) fn parse_blocking(args: &Args<'_>, in_group: bool) -> Option<Blocking> {
    let keys = Movable::Streams.key_indices(args)?;
    let (mut timeout, mut count, mut group, mut at) = (Timeout::NoWait, usize::MAX, 0, 1);
    while at + 2 < keys.start {
        let (option, operand) = (args.get(at), args.get(at + 1));
        if is_keyword(option, "block") {
            timeout = Timeout::parse_millis(operand).ok()?;
        } else if is_keyword(option, "count") {
            let given = usize::try_from(number::parse_i64(operand)?).ok();
            count = given.filter(|count| *count > 0).unwrap_or(usize::MAX);
        } else if is_keyword(option, "group") {
            (group, at) = (at + 1, at + 2);
        }
        at += 1;
    }
    let awaited = if in_group { Awaited::GroupEntries } else { Awaited::Entries };
    Some(Blocking { awaited, keys, timeout, count, group, pops_from: None })
}

/// Whether XREAD would return entries after `id`.
pub(crate) fn has_entries_after(stream: Collection<'_>, id: &[u8]) -> bool {
    Id::parse(id).is_ok_and(|id| Stream(stream).entries(id.greater_ids()).next().is_some())
}

/// The number of entries that a group has not been given; `None` if there is no such group.
pub(crate) fn undelivered_count(stream: Collection<'_>, group: &[u8]) -> Option<usize> {
    let stream = Stream(stream);
    let ids = stream.group(group)?.last_delivered.greater_ids();
    Some(if ids.is_empty() { 0 } else { stream.len() - stream.count_entries_before(*ids.start()) })
}

/// Writes the stream's last id, which `$` stands for in XREAD.
pub(crate) fn write_last_id(keyspace: &mut Keyspace<'_>, key: Key<'_>, reply: &mut Reply<'_>) {
    keyspace.set_reading(false);
    Stream::look_up(keyspace, key)
        .map_or(Id::ZERO, |stream| stream.metadata().last_id)
        .write(reply);
}
