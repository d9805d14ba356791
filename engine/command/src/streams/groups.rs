//! XGROUP, and the lookup of consumer groups and consumers for the other stream commands.

use piccolo_resp::{Args, Reply};

use super::id::Id;
use super::layout::{Consumer, Group, NAME_BYTES_MAX, Stream, UNKNOWN, Writer, edit_groups};
use crate::arguments::is_keyword;
use crate::bad_argument::streams::{BadStreamArgument, truncate_for_error};
use crate::bad_argument::{BadArgument, integer};
use crate::call::{Call, Outcome};
use crate::key_at;

/// How often empty reads update a consumer's seen time. Consumers cannot block here, so they poll,
/// and each update is replicated and written to the WAL.
const SEEN_UPDATE_INTERVAL_MS: u64 = 1000;

/// The consumer on whose behalf a command runs.
#[derive(Clone, Copy, Debug)]
pub(super) struct CallingConsumer<'a> {
    pub(super) group: &'a [u8],
    pub(super) consumer: &'a [u8],
    pub(super) now_ms: i64,
}

impl<'a> CallingConsumer<'a> {
    /// Takes the group name from the argument at `index`, and the consumer name from the next.
    pub(super) fn at(call: &Call<'a, '_, '_>, index: usize) -> Result<Self, BadStreamArgument> {
        let (group, consumer) =
            (call.args.get(index), check_name_length(call.args.get(index + 1))?);
        Ok(Self { group, consumer, now_ms: call.keyspace.now().0 as i64 })
    }

    /// Updates the consumer's seen time and active time, and creates the consumer if necessary.
    pub(super) fn record_seen(self, stream: &mut Writer<'_, '_>, got_entries: bool) {
        let Self { group, consumer: name, now_ms } = self;
        let active_at_ms = match stream.read().consumer(group, name) {
            _ if got_entries => now_ms,
            Some(old) if old.seen_at_ms.abs_diff(now_ms) < SEEN_UPDATE_INTERVAL_MS => return,
            Some(old) => old.active_at_ms,
            None => UNKNOWN,
        };
        stream.set_consumer(group, Consumer { name, seen_at_ms: now_ms, active_at_ms });
    }
}

/// The group of `COMMAND key group`.
pub(super) fn group_of_command<'a>(
    stream: Stream<'_>,
    args: &Args<'a>,
) -> Result<Group<'a>, BadStreamArgument> {
    find(stream, args.get(1), args.get(2), "")
}

/// Looks up a group by name. The NOGROUP error ends with `context`.
pub(super) fn find<'a>(
    stream: Stream<'_>,
    key: &[u8],
    name: &'a [u8],
    context: &'static str,
) -> Result<Group<'a>, BadStreamArgument> {
    let missing = || BadStreamArgument::NoKeyOrGroup {
        key: truncate_for_error(key),
        group: truncate_for_error(name),
        context,
    };
    stream.group(name).ok_or_else(missing)
}

/// The group of `CONTAINER SUBCOMMAND key group`.
pub(super) fn group_of_subcommand<'a>(
    stream: Stream<'_>,
    args: &Args<'a>,
) -> Result<Group<'a>, BadStreamArgument> {
    let missing = || BadStreamArgument::NoGroup {
        key: truncate_for_error(args.get(2)),
        group: truncate_for_error(args.get(3)),
    };
    stream.group(args.get(3)).ok_or_else(missing)
}

/// `key group id [MKSTREAM] [ENTRIESREAD count]`
pub(super) fn create(call: &mut Call<'_, '_, '_>) -> Outcome {
    let (entries_read, creates) = options(call.args, true)?;
    edit(call, creates, |stream, args, reply| {
        let (name, metadata) = (check_name_length(args.get(3))?, stream.read().metadata());
        let last_delivered =
            if args.get(4) == b"$" { metadata.last_id } else { Id::parse(args.get(4))? };
        if stream.read().group(name).is_some() {
            return Err(BadStreamArgument::GroupExists.into());
        }
        stream.set_metadata(metadata);
        stream.set_group(Group { name, last_delivered, entries_read });
        reply.ok();
        Ok(())
    })
}

/// `key group id [ENTRIESREAD count]`
pub(super) fn set_id(call: &mut Call<'_, '_, '_>) -> Outcome {
    let (entries_read, _) = options(call.args, false)?;
    edit(call, false, |stream, args, reply| {
        let (name, id) = (group_of_subcommand(stream.read(), args)?.name, args.get(4));
        let last_delivered =
            if id == b"$" { stream.read().metadata().last_id } else { Id::parse_bound(id, 0)? };
        stream.set_group(Group { name, last_delivered, entries_read });
        reply.ok();
        Ok(())
    })
}

/// `key group`
pub(super) fn destroy(call: &mut Call<'_, '_, '_>) -> Outcome {
    edit(call, false, |stream, args, reply| {
        reply.integer(stream.remove_group(args.get(3)).into());
        Ok(())
    })
}

/// `key group consumer`
pub(super) fn add_consumer(call: &mut Call<'_, '_, '_>) -> Outcome {
    let caller = CallingConsumer::at(call, 3)?;
    edit(call, false, |stream, args, reply| {
        group_of_subcommand(stream.read(), args)?;
        let is_new = stream.read().consumer(caller.group, caller.consumer).is_none();
        if is_new {
            caller.record_seen(stream, false);
        }
        reply.integer(is_new.into());
        Ok(())
    })
}

/// `key group consumer`
pub(super) fn remove_consumer(call: &mut Call<'_, '_, '_>) -> Outcome {
    edit(call, false, |stream, args, reply| {
        let group = group_of_subcommand(stream.read(), args)?;
        reply.count(stream.remove_consumer(group.name, args.get(4)));
        Ok(())
    })
}

/// Runs `change` on the stream of an XGROUP subcommand. The stream must exist unless `creates`.
fn edit(
    call: &mut Call<'_, '_, '_>,
    creates: bool,
    change: impl FnOnce(&mut Writer<'_, '_>, &Args<'_>, &mut Reply<'_>) -> Outcome,
) -> Outcome {
    let key = key_at(call.args, call.keyspace, 2);
    edit_groups(call.keyspace, key, |stream| {
        if !creates && !stream.read().exists() {
            return Err(BadStreamArgument::NoStream.into());
        }
        change(stream, call.args, call.reply)
    })?
}

/// Returns the value of ENTRIESREAD, and whether MKSTREAM was given.
fn options(args: &Args<'_>, may_create: bool) -> Result<(i64, bool), BadArgument> {
    let (mut words, mut read, mut creates) = (args.iter().skip(5), UNKNOWN, false);
    while let Some(option) = words.next() {
        if may_create && is_keyword(option, "mkstream") {
            creates = true;
        } else if let Some(word) = words.next().filter(|_| is_keyword(option, "entriesread")) {
            read = Some(integer(word)?)
                .filter(|it| *it >= UNKNOWN)
                .ok_or(BadStreamArgument::InvalidEntriesRead)?;
        } else {
            return Err(BadStreamArgument::UnknownSubcommand(
                truncate_for_error(args.get(1)),
                "XGROUP",
            )
            .into());
        }
    }
    Ok((read, creates))
}

fn check_name_length(name: &[u8]) -> Result<&[u8], BadStreamArgument> {
    if name.len() > NAME_BYTES_MAX {
        Err(BadStreamArgument::NameTooLong(NAME_BYTES_MAX))
    } else {
        Ok(name)
    }
}
