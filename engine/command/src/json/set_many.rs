//! JSON.MSET, which computes all its changes before it applies the first.

use piccolo_json::{Budget, List, Overlay, Path, Value, relocate};

use super::arguments::parse_value;
use super::set::{Condition, Target};
use super::stored::{self, Change};
use crate::bad_argument::BadArgument;
use crate::call::{Call, HandlerResult};
use crate::events::{self, MODULE_CLASS};
use crate::key_at;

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

/// One change for each key argument, or the error of the earliest. Only one document can be
/// borrowed at a time, so the arguments are grouped by key.
fn plan(call: &mut Call<'_, '_, '_>) -> Result<Vec<Change>, BadArgument> {
    let (args, bytes_max) = (call.args, call.keyspace.value_bytes_max());
    let mut indices: Vec<_> = (1..args.len()).step_by(3).collect();
    indices.sort_by_key(|index| args.get(*index));
    let mut results: Vec<_> = indices.iter().map(|_| Ok(Change::None)).collect();
    // Half of the memory is for planning the next change. Changes that are no larger than the
    // arguments always fit, as those of JSON.SET do.
    let copied_bytes = 4 * args.iter().map(<[u8]>::len).sum::<usize>();
    let memory_bytes = call.keyspace.temporary_bytes_max() / 2 + copied_bytes;
    let mut budget = stored::budget(call.keyspace).within_memory(memory_bytes);
    for same_key in indices.chunk_by(|one, next| args.get(*one) == args.get(*next)) {
        let key = key_at(args, call.keyspace, same_key[0]);
        let document = stored::read(call.keyspace, key);
        let original = document.iter().flatten().next().map(|it| it as &dyn List);
        let mut planner = KeyPlanner { original, draft: None, bytes_max };
        for index in same_key {
            let Some(result) = results.get_mut(index / 3) else { break };
            let (path, value) = (args.get(index + 1), args.get(index + 2));
            *result = document.clone().and_then(|_| planner.plan(path, value, &mut budget));
            match result {
                Ok(change) if same_key.last() != Some(index) => planner.apply_to_draft(change),
                Ok(_) => {}
                Err(_) => results.truncate(index / 3 + 1),
            }
        }
    }
    results.into_iter().collect()
}

struct KeyPlanner<'a> {
    original: Option<&'a dyn List>,
    /// The document with the changes so far, if its key is repeated.
    draft: Option<Overlay<'a>>,
    bytes_max: usize,
}

impl KeyPlanner<'_> {
    fn plan(&self, path: &[u8], value: &[u8], budget: &mut Budget) -> Result<Change, BadArgument> {
        budget.start_document();
        let change = self.find_target(path, budget)?.set(parse_value(value)?, self.bytes_max)?;
        match &change {
            Change::Put(text) => stored::check_size(text, self.bytes_max)?,
            Change::Edit(changes) => budget.spend_on_changes(changes)?,
            Change::None | Change::Delete => {}
        }
        Ok(change)
    }

    /// As in Redis, the original document decides which locations a path replaces or adds. Those
    /// that earlier changes have made impossible are skipped.
    fn find_target(&self, path: &[u8], budget: &mut Budget) -> Result<Target<'_>, BadArgument> {
        let target = Target::find(self.original, path, Condition::Always, budget)?;
        let Some(draft) = &self.draft else { return Ok(target) };
        let condition = match target {
            Target::Nowhere | Target::Root => return Ok(target),
            Target::NewMember { .. } if Path::parse(path)?.is_fixed() => Condition::IfAbsent,
            Target::Values(..) if Path::parse(path)?.is_fixed() => Condition::IfPresent,
            Target::NewMember { list, parent, name } => {
                return Ok(
                    match relocate(Value::root(list), &[parent], Value::root(draft), budget)?[..] {
                        [parent] if parent.member(&name).is_none() => {
                            Target::NewMember { list: draft, parent, name }
                        }
                        _ => Target::Nowhere,
                    },
                );
            }
            Target::Values(list, mut old) => {
                old.sort_unstable_by_key(|value| value.offset());
                let new = relocate(Value::root(list), &old, Value::root(draft), budget)?;
                return Ok(if new.is_empty() {
                    Target::Nowhere
                } else {
                    Target::Values(draft, new)
                });
            }
        };
        Target::find(Some(draft), path, condition, budget)
    }

    fn apply_to_draft(&mut self, change: &Change) {
        // Without an original, only the root is a valid path.
        let Some(original) = self.original else { return };
        let draft = self.draft.get_or_insert_with(|| Overlay::new(original));
        match change {
            Change::Put(text) => draft.put(text),
            Change::Edit(changes) => changes.apply(draft),
            Change::None | Change::Delete => {}
        }
    }
}
