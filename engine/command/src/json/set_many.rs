//! JSON.MSET, which computes all its changes before it applies the first.

use std::collections::BTreeMap;

use piccolo_json::{Budget, List};

use super::arguments::parse_value;
use super::set::{Condition, Target};
use super::stored::{self, Change};
use crate::bad_argument::BadArgument;
use crate::call::{Call, HandlerResult};
use crate::events::{self, MODULE_CLASS};
use crate::key_at;

/// The elements of a document whose key is named again, with the changes so far.
type Draft = Vec<Vec<u8>>;

/// `key path value [key path value ...]`
pub(super) fn set_many(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    for (index, change) in (1..).step_by(3).zip(plan(call)?) {
        if !matches!(change, Change::None) {
            let key = key_at(call.args, call.keyspace, index);
            events::store_and_notify(call.keyspace, key, (MODULE_CLASS, "json.mset"), |it| {
                stored::update(it, key, |_| Ok(change))
            })?;
        }
    }
    call.reply.ok();
    Ok(())
}

/// One change for each key argument.
fn plan(call: &mut Call<'_, '_, '_>) -> Result<Vec<Change>, BadArgument> {
    let (args, bytes_max) = (call.args, call.keyspace.value_bytes_max());
    let key_indices = (1..args.len()).step_by(3);
    let last_index: BTreeMap<_, _> = key_indices.clone().map(|it| (args.get(it), it)).collect();
    let (mut drafts, mut changes) = (BTreeMap::new(), Vec::new());
    let budget = &mut Budget::new();
    for index in key_indices {
        budget.start_document();
        let (key, path) = (key_at(args, call.keyspace, index), args.get(index + 1));
        let document = stored::read(call.keyspace, key)?;
        let original = document.as_ref().map(|it| it as &dyn List);
        let draft: Option<Draft> = drafts.remove(key.bytes);
        let target = find_target(original, draft.as_ref(), path, budget)?;
        let change = target.set(parse_value(args.get(index + 2))?, bytes_max)?;
        if let Change::Put(text) = &change {
            stored::check_size(text, bytes_max)?;
        }
        if index < last_index[key.bytes] {
            drafts.extend(apply_to_draft(&change, draft, original).map(|it| (key.bytes, it)));
        }
        changes.push(change);
    }
    Ok(changes)
}

/// As in Redis, the original document decides whether a path is valid, and whether it replaces or
/// adds. If earlier changes have made that impossible, the path is skipped.
fn find_target<'a>(
    original: Option<&'a dyn List>,
    draft: Option<&'a Draft>,
    path: &[u8],
    budget: &mut Budget,
) -> Result<Target<'a>, BadArgument> {
    match (Target::find(original, path, Condition::Always, budget)?, draft) {
        (Target::Values(..), Some(it)) => {
            Target::find(Some(it), path, Condition::IfPresent, budget)
        }
        (Target::NewMember { .. }, Some(it)) => {
            Target::find(Some(it), path, Condition::IfAbsent, budget)
        }
        (target, _) => Ok(target),
    }
}

fn apply_to_draft(
    change: &Change,
    draft: Option<Draft>,
    original: Option<&dyn List>,
) -> Option<Draft> {
    let copy = |it: &dyn List| (0..it.element_count()).map(|at| it.element(at).to_vec()).collect();
    match change {
        Change::Put(text) => Some(text.to_list()),
        Change::Edit(changes) => {
            let mut draft = draft.or_else(|| original.map(copy))?;
            changes.apply(&mut draft);
            Some(draft)
        }
        Change::None | Change::Delete => draft,
    }
}
