//! XADD, XLEN, XRANGE, XREVRANGE, XDEL and XSETID: the stream commands that ignore consumer groups.

use piccolo_resp::Args;
use piccolo_schema::limits::VALUE_BYTES_MAX;
use piccolo_store::collection::Element;

use super::id::{Id, IdSpec};
use super::idempotence::{self, IdempotentId};
use super::layout::{Stream, StreamMetadata, edit_groups, edit_stream};
use super::reply_budget::{ReplyBudget, fields_bytes};
use super::trim::Trim;
use crate::arguments::{End, is_keyword};
use crate::bad_argument::streams::BadStreamArgument;
use crate::bad_argument::{BadArgument, parse_integer};
use crate::call::{Call, HandlerResult};
use crate::events;

/// The arguments of XADD between the key and the id.
#[derive(Default)]
struct AddOptions<'a> {
    trim: Trim,
    /// NOMKSTREAM
    needs_stream: bool,
    idempotent_id: Option<IdempotentId<'a>>,
}

impl<'a> AddOptions<'a> {
    /// Also returns the argument index of the id.
    #[inline]
    fn parse(args: &Args<'a>) -> Result<(Self, usize), BadArgument> {
        let (mut options, mut at) = (Self::default(), 2);
        while at < args.len() && args.get(at) != b"*" {
            at = options.trim.parse_options(args, at)?;
            if at < args.len() && is_keyword(args.get(at), "nomkstream") {
                (options.needs_stream, at) = (true, at + 1);
                continue;
            }
            let Some((id, end)) = IdempotentId::find(args, at) else { break };
            if options.idempotent_id.replace(id).is_some() {
                return Err(BadStreamArgument::TwoIdempotentIds.into());
            }
            id.check()?;
            at = end;
        }
        Ok((options, at))
    }
}

/// `key [NOMKSTREAM] [idempotent id] [trimming] id field value [field value ...]`
pub(super) fn xadd(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let args = call.args;
    let (AddOptions { trim, needs_stream, idempotent_id }, at) = AddOptions::parse(args)?;
    let id_spec = args.iter().nth(at).map_or(Ok(IdSpec::Auto), IdSpec::parse)?;
    if idempotent_id.is_some() && id_spec != IdSpec::Auto {
        return Err(BadStreamArgument::IdempotentWithExplicitId.into());
    }
    trim.check(false)?;
    let fields = fields(args, at + 1)?;
    if id_spec == IdSpec::Exactly(Id::ZERO) {
        return Err(BadStreamArgument::ZeroId.into());
    }
    let message = idempotent_id.map(|it| it.message(fields.clone()));
    if let Some(message) = &message
        && let Some(id) = idempotence::count_if_duplicate(call.keyspace, call.key, message)?
    {
        id.write(call.reply);
        return Ok(());
    }
    let (now, settings) = (call.keyspace.now(), call.keyspace.settings());
    let trimmed = edit_stream(call.keyspace, call.key, |stream| {
        if needs_stream && !stream.as_stream().exists() {
            call.reply.null();
            return Ok(None);
        }
        let metadata = stream.as_stream().metadata();
        let id = id_spec.assign(metadata.last_id, now)?;
        stream.set_metadata(StreamMetadata {
            last_id: id,
            entries_added: metadata.entries_added.saturating_add(1),
            ..metadata
        });
        stream.add_entry(id, fields);
        if let Some(message) = &message {
            idempotence::record_message(stream, message, id, now);
        }
        id.write(call.reply);
        Ok::<_, BadArgument>(Some(trim.apply(stream, settings)))
    })??;
    let Some(trimmed) = trimmed.filter(|_| call.keyspace.collects_events()) else { return Ok(()) };
    events::notify(call.keyspace, b't', "xadd", call.key);
    if trimmed > 0 {
        events::notify(call.keyspace, b't', "xtrim", call.key);
    }
    Ok(())
}

/// The field-value pairs from argument `first` on. Their size is limited, because an entry too long
/// for any reply would stall the stream's consumer groups.
fn fields<'a>(
    args: &Args<'a>,
    first: usize,
) -> Result<impl Iterator<Item = Element<'a>> + Clone, BadArgument> {
    let indices = first..args.len();
    if indices.is_empty() || indices.len() % 2 == 1 {
        return Err(BadArgument::Arity("xadd"));
    }
    let fields =
        indices.step_by(2).map(|at| Element { name: args.get(at), value: args.get(at + 1) });
    if fields_bytes(fields.clone()) > VALUE_BYTES_MAX {
        return Err(BadStreamArgument::EntryTooLong(VALUE_BYTES_MAX).into());
    }
    Ok(fields)
}

pub(super) fn xlen(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    call.reply.count(Stream::look_up(call.keyspace, call.key)?.len());
    Ok(())
}

/// XRANGE, or XREVRANGE if `from` is the tail: `key start end [COUNT count]`.
/// XREVRANGE has `end` before `start`.
pub(super) fn xrange(call: &mut Call<'_, '_, '_>, from: End) -> HandlerResult {
    let ids = match from {
        End::Head => Id::parse_range(call.args.get(2), call.args.get(3))?,
        End::Tail => Id::parse_range(call.args.get(3), call.args.get(2))?,
    };
    let (mut words, mut count) = (call.args.iter().skip(4), usize::MAX);
    while let Some(option) = words.next() {
        let word =
            words.next().filter(|_| is_keyword(option, "count")).ok_or(BadArgument::Syntax)?;
        count = parse_integer(word)?.max(0) as usize;
    }
    let (stream, mut budget) =
        (Stream::look_up(call.keyspace, call.key)?, ReplyBudget::for_read(call.reply));
    match from {
        _ if count == 0 && stream.exists() => call.reply.null_array(),
        End::Head => budget.write_entries(stream.entries(ids).take(count), call.reply)?,
        End::Tail => budget.write_entries(stream.entries_back(ids).take(count), call.reply)?,
    }
    Ok(())
}

/// `key id [id ...]`
pub(super) fn xdel(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    edit_stream(call.keyspace, call.key, |stream| {
        let mut ids = if stream.as_stream().exists() {
            Id::parse_all(call.args.iter().skip(2))?
        } else {
            Vec::new()
        };
        ids.retain(|id| stream.remove_entry(*id));
        call.reply.count(ids.len());
        stream.record_deletion(ids.into_iter().max().unwrap_or_default());
        Ok(())
    })?
}

/// `key id [ENTRIESADDED count] [MAXDELETEDID id]`
pub(super) fn xsetid(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let last_id = Id::parse(call.args.get(2))?;
    let (added, deleted) = parse_xsetid_options(call.args, last_id)?;
    let stream = Stream::look_up(call.keyspace, call.key)?;
    let old = stream.metadata();
    if !stream.exists() {
        return Err(BadArgument::NoSuchKey);
    } else if last_id < old.max_deleted_id {
        return Err(BadStreamArgument::SetIdTooSmall("current max_deleted_entry_id").into());
    } else if stream.entries(last_id.greater_ids()).next().is_some() {
        return Err(BadStreamArgument::SetIdTooSmall("the target stream top item").into());
    } else if added.is_some_and(|added| added < stream.len() as i64) {
        return Err(BadStreamArgument::EntriesAddedTooSmall.into());
    }
    let max_deleted_id = if deleted == Id::ZERO { old.max_deleted_id } else { deleted };
    let metadata = StreamMetadata {
        last_id,
        max_deleted_id,
        entries_added: added.unwrap_or(old.entries_added),
    };
    edit_groups(call.keyspace, call.key, |stream| stream.set_metadata(metadata))?;
    call.reply.ok();
    Ok(())
}

/// Returns ENTRIESADDED, and MAXDELETEDID (`0-0` if absent), which must not exceed `last`.
fn parse_xsetid_options(args: &Args<'_>, last: Id) -> Result<(Option<i64>, Id), BadArgument> {
    let (mut words, mut added, mut deleted) = (args.iter().skip(3), None, Id::ZERO);
    while let Some(option) = words.next() {
        match words.next() {
            Some(word) if is_keyword(option, "entriesadded") => added = Some(parse_integer(word)?),
            Some(word) if is_keyword(option, "maxdeletedid") => deleted = Id::parse(word)?,
            _ => return Err(BadArgument::Syntax),
        }
        if added.is_some_and(i64::is_negative) {
            return Err(BadStreamArgument::NegativeEntriesAdded.into());
        } else if last < deleted {
            return Err(
                BadStreamArgument::SetIdTooSmall("the provided max_deleted_entry_id").into()
            );
        }
    }
    Ok((added, deleted))
}
