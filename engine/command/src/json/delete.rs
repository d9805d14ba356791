//! JSON.DEL and JSON.CLEAR.

use piccolo_json::{Budget, Edits, Number, Path, RemovalOrder, Value, is_root_path};

use super::arguments::path_at;
use super::each_match::edit_each;
use super::stored::{self, Change, Document};
use crate::bad_argument::BadArgument;
use crate::call::{Call, HandlerResult};
use crate::events::{self, MODULE_CLASS};

/// `key [path]`: replies with the number of deleted values.
pub(super) fn delete(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let (path, mut count) = (path_at(call.args, 2), 0);
    let mut budget = stored::budget(call.keyspace);
    stored::update(call.keyspace, call.key, |document| {
        let change;
        (change, count) = match document {
            None => (Change::None, 0),
            Some(_) if is_root_path(path) => (Change::Delete, 1),
            Some(document) => remove_matches(document, &Path::parse(path)?, &mut budget)?,
        };
        Ok(change)
    })?;
    if count > 0 {
        // No `del` follows, even if the key is gone.
        events::notify(call.keyspace, MODULE_CLASS, "json.del", call.key);
    }
    call.reply.count(count);
    Ok(())
}

/// `key [path]`: replies with the number of values that were not yet empty or 0.
pub(super) fn clear(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    if call.args.len() > 3 {
        return Err(BadArgument::Arity("json.clear"));
    }
    edit_each(
        call,
        path_at(call.args, 2),
        |edits, value, _| Ok(cleared(value).map(|new| edits.replace(value, new))),
        |results, reply| {
            reply.count(results.edited().count());
            Ok(())
        },
    )
}

fn remove_matches(
    document: &Document<'_>,
    path: &Path<'_>,
    budget: &mut Budget,
) -> Result<(Change, usize), BadArgument> {
    let root = document.root();
    let mut matches = path.select(root, budget)?;
    if matches.is_empty() {
        return Ok((Change::None, 0));
    }
    matches.sort_unstable_by_key(|value| value.offset());
    matches.dedup_by_key(|value| value.offset());
    // As in Redis, a root that loses its last child takes the key with it.
    let child_count = matches.iter().filter(|value| value.depth() == 1).count();
    if child_count > 0 && root.child_count() == Some(child_count) {
        return Ok((Change::Delete, child_count));
    }
    matches.iter().try_for_each(|value| budget.spend_on_removal(*value))?;
    let mut edits = Edits::new(document, usize::MAX).with_swap_removal(RemovalOrder::ByName);
    matches.into_iter().for_each(|value| edits.remove(value));
    let changes = edits.finish()?;
    let count = changes.removed_count();
    Ok((Change::Edit(changes), count))
}

/// What JSON.CLEAR replaces a value with, if anything.
fn cleared(value: Value<'_>) -> Option<Value<'static>> {
    if value.has_children() {
        return Some(if value.is_array() { Value::EMPTY_ARRAY } else { Value::EMPTY_OBJECT });
    }
    (value.as_number()? != Number::Integer(0)).then_some(Value::ZERO)
}
