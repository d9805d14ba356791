//! JSON Merge Patch (RFC 7396).

use crate::budget::BYTES_PER_UNIT;
use crate::equality::have_same_text;
use crate::{Budget, Edits, Text, Value, WorkError, lookup, write_string};

/// The bytes of a patch from which one unit removes the nulls.
const FILTERED_BYTES_PER_UNIT: usize = 4;

/// Adds the edits that merge `patch` into `target`, and none for values that stay the same. A patch
/// that is not an object replaces the target, even if it is `null`.
///
/// # Errors
///
/// The budget is spent, which takes a very large patch or many targets.
pub fn merge<'a>(
    edits: &mut Edits<'a>,
    target: Value<'a>,
    patch: Value<'_>,
    budget: &mut Budget,
) -> Result<(), WorkError> {
    budget.allow_for(target.text_bytes() + patch.text_bytes());
    budget.spend(patch.text_bytes() / BYTES_PER_UNIT)?;
    merge_value(edits, target, patch, budget)
}

/// The result of merging `patch` into an absent value: the patch without its `null` members.
pub fn merge_into_nothing(patch: Value<'_>) -> Text {
    let mut text = Vec::new();
    write_without_nulls(patch, &mut text);
    Text::of_normalized(text)
}

fn merge_value<'a>(
    edits: &mut Edits<'a>,
    target: Value<'a>,
    patch: Value<'_>,
    budget: &mut Budget,
) -> Result<(), WorkError> {
    if patch.is_object() && target.is_object() {
        return merge_objects(edits, target, patch, budget);
    }
    if !have_same_text(target, patch, budget)? {
        without_nulls(patch, budget, |new| edits.replace(target, new))?;
    }
    Ok(())
}

fn merge_objects<'a>(
    edits: &mut Edits<'a>,
    object: Value<'a>,
    patch: Value<'_>,
    budget: &mut Budget,
) -> Result<(), WorkError> {
    let count = lookup::child_count(patch, budget)?;
    budget.spend_on_edits(count)?;
    let members: Vec<_> = patch.members().collect();
    let names: Vec<&str> = members.iter().map(|(name, _)| &**name).collect();
    for ((name, patch), target) in members.iter().zip(lookup::members(object, &names, budget)?) {
        match target {
            Some(target) if patch.is_null() => {
                budget.spend_on_removal(target)?;
                edits.remove(target);
            }
            Some(target) => merge_value(edits, target, *patch, budget)?,
            None if patch.is_null() => {}
            None => without_nulls(*patch, budget, |new| edits.add_member(object, name, new))?,
        }
    }
    Ok(())
}

/// Calls `write` with the result of [`merge_into_nothing`]. Only an object needs a copy.
fn without_nulls(
    patch: Value<'_>,
    budget: &mut Budget,
    write: impl FnOnce(Value<'_>),
) -> Result<(), WorkError> {
    if patch.is_object() {
        budget.spend(patch.text_bytes() / FILTERED_BYTES_PER_UNIT)?;
        write(merge_into_nothing(patch).root());
    } else {
        write(patch);
    }
    Ok(())
}

fn write_without_nulls(patch: Value<'_>, out: &mut Vec<u8>) {
    if !patch.is_object() {
        return patch.write(out);
    }
    out.push(b'{');
    for (index, (name, value)) in patch.members().filter(|(_, it)| !it.is_null()).enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write_string(&name, out);
        out.push(b':');
        write_without_nulls(value, out);
    }
    out.push(b'}');
}
