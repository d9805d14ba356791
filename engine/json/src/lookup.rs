//! Finds members by name, and charges the search to a budget.

use std::collections::BTreeMap;

use crate::budget::BYTES_PER_UNIT;
use crate::{Budget, Value, WorkError};

/// Up to this many names, a search for each is faster than decoding every name of the object.
pub(crate) const SEARCHES_MAX: usize = 32;
const SEARCHED_BYTES_PER_UNIT: usize = 256;
/// A search skips the middle of a large member.
const SEARCHED_BYTES_PER_MEMBER_MAX: usize = 2048;
/// The cost of one operation on a map of names.
const MAP_UNITS: usize = 4;
/// The cost of finding an element by its index, or of counting children.
pub(crate) const SEEK_UNITS: usize = 4;

/// The member `name`, if `object` is an object and has it.
pub(crate) fn member<'a>(
    object: Value<'a>,
    name: &str,
    budget: &mut Budget,
) -> Result<Option<Value<'a>>, WorkError> {
    if !object.is_object() {
        return Ok(None);
    }
    let found = object.member(name);
    let mut bytes = found.map_or_else(|| object.text_bytes(), |it| it.offset() - object.offset());
    if bytes > SEARCHED_BYTES_PER_MEMBER_MAX {
        bytes = bytes.min(object.child_count().unwrap_or(0) * SEARCHED_BYTES_PER_MEMBER_MAX);
    }
    budget.spend(1 + name.len() / BYTES_PER_UNIT + bytes / SEARCHED_BYTES_PER_UNIT)?;
    Ok(found)
}

/// The [`member`] for each of `names`, in a bounded number of passes over `object`.
pub(crate) fn members<'a>(
    object: Value<'a>,
    names: &[&str],
    budget: &mut Budget,
) -> Result<Vec<Option<Value<'a>>>, WorkError> {
    if names.len() <= SEARCHES_MAX {
        return names.iter().map(|name| member(object, name, budget)).collect();
    }
    let units = |name: &str| MAP_UNITS + name.len() / BYTES_PER_UNIT;
    budget.spend(names.iter().map(|name| units(name)).sum())?;
    let mut found: BTreeMap<_, _> = names.iter().map(|&name| (name, None)).collect();
    for (name, value) in object.members() {
        budget.spend(units(&name))?;
        if let Some(place) = found.get_mut(&*name) {
            *place = Some(value);
        }
    }
    Ok(names.iter().map(|name| found[name]).collect())
}
