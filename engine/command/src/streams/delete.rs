//! XDELEX and XACKDEL: the removal of entries under a [`ReferencePolicy`].

use std::collections::BTreeSet;
use std::ops::Range;

use piccolo_resp::Args;
use smallvec::SmallVec;

use super::id::Id;
use super::layout::{Stream, StreamEditor, edit_groups, edit_stream};
use super::references::{self, ReferencePolicy};
use crate::arguments::{is_keyword, parse_non_negative};
use crate::bad_argument::BadArgument;
use crate::bad_argument::streams::BadStreamArgument;
use crate::call::{Call, HandlerResult};
use crate::events;
use crate::key_spec::keys_after_count;

/// The reply for one id.
enum Outcome {
    NotFound = -1,
    Deleted = 1,
    StillReferenced = 2,
}

/// `key [policy] IDS count id [id ...]`
pub(super) fn xdelex(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    delete(call, None)
}

/// `key group [policy] IDS count id [id ...]`. Ignores the ids that are not pending in the group.
pub(super) fn xackdel(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    delete(call, Some(call.args.get(2)))
}

fn delete(call: &mut Call<'_, '_, '_>, group: Option<&[u8]>) -> HandlerResult {
    let stream = Stream::look_up(call.keyspace, call.key)?;
    let (policy, indices) = parse_options(call.args, 2 + usize::from(group.is_some()))?;
    call.reply.array(indices.len());
    if !stream.exists() || group.is_some_and(|name| stream.group(name).is_none()) {
        indices.for_each(|_| call.reply.integer(Outcome::NotFound as i64));
        return Ok(());
    }
    let ids = Id::parse_all(indices.map(|at| call.args.get(at)))?;
    let mut deleted = BTreeSet::new();
    // The entries are removed in a second edit, because only that one counts for WATCH.
    edit_groups(call.keyspace, call.key, |stream| {
        let select = |&id| group.is_none_or(|group| stream.remove_pending(group, id)).then_some(id);
        let selected: SmallVec<[_; 4]> = ids.iter().map(select).collect();
        let referenced = apply_policy(stream, policy, selected.iter().flatten().copied());
        let stream = stream.as_stream();
        for id in selected {
            let outcome = match id {
                None => Outcome::NotFound,
                Some(id) if referenced.contains(&id) => Outcome::StillReferenced,
                Some(id) if stream.entry(id).is_some() && deleted.insert(id) => Outcome::Deleted,
                Some(_) => group.map_or(Outcome::NotFound, |_| Outcome::Deleted),
            };
            call.reply.integer(outcome as i64);
        }
    })?;
    if let Some(&greatest) = deleted.last() {
        edit_stream(call.keyspace, call.key, |stream| {
            stream.remove_entries(deleted.into_iter());
            stream.record_deletion(greatest);
        })?;
        events::notify(call.keyspace, b't', "xdel", call.key);
    }
    Ok(())
}

/// Deals with the groups' references to `ids`. Returns the ids whose entries must stay.
fn apply_policy(
    stream: &mut StreamEditor<'_, '_>,
    policy: ReferencePolicy,
    ids: impl Iterator<Item = Id>,
) -> BTreeSet<Id> {
    if policy == ReferencePolicy::Keep {
        return BTreeSet::new();
    }
    let mut ids: SmallVec<[_; 4]> = ids.collect();
    ids.sort_unstable();
    ids.dedup();
    if policy == ReferencePolicy::OnlyAcknowledged {
        return references::referenced_among(stream.as_stream(), &ids);
    }
    references::remove_from_groups(stream, |stream, group| stream.pending_among(group, &ids));
    BTreeSet::new()
}

/// Returns the policy, and the argument indices of the ids.
fn parse_options(
    args: &Args<'_>,
    mut at: usize,
) -> Result<(ReferencePolicy, Range<usize>), BadArgument> {
    let (mut policy, mut ids) = (None, None);
    while at < args.len() {
        if let (None, Some(given)) = (policy, ReferencePolicy::parse(args.get(at))) {
            (policy, at) = (Some(given), at + 1);
        } else if is_keyword(args.get(at), "ids") && at + 1 < args.len() {
            let range = counted_ids(args, at + 1, "Number of IDs")?;
            at = ids.insert(range.ok_or(BadStreamArgument::TooFewIds)?).end;
        } else {
            return Err(BadArgument::Syntax);
        }
    }
    Ok((policy.unwrap_or_default(), ids.ok_or(BadStreamArgument::MissingIds)?))
}

/// The argument indices of the ids after their count at `at`, which an error calls `name`. `None`
/// if too few arguments follow.
pub(super) fn counted_ids(
    args: &Args<'_>,
    at: usize,
    name: &'static str,
) -> Result<Option<Range<usize>>, BadStreamArgument> {
    match parse_non_negative(args.get(at)) {
        Some(1..) => Ok(keys_after_count(args, at)),
        _ => Err(BadStreamArgument::NotPositive(name)),
    }
}
