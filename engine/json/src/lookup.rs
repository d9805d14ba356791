//! Finds the children of a value, and charges the search to a budget.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::budget::{BYTES_PER_UNIT, skipping_units};
use crate::{Budget, Children, Members, Value, WorkError};

/// Up to this many names, a search for each is faster than decoding every name of the object.
pub(crate) const SEARCHES_MAX: usize = 32;
/// A search through the index takes as long as decoding this many names.
const NAMES_PER_SEARCH: usize = 32;

pub(crate) type Member<'a> = (Cow<'a, str>, Value<'a>);

#[inline]
pub(crate) fn nth_child<'a>(
    children: &mut Children<'a>,
    skipped: usize,
    budget: &mut Budget,
) -> Result<Option<Value<'a>>, WorkError> {
    let child = children.nth(skipped);
    budget.spend(children.step_units).map(|()| child)
}

pub(crate) fn nth_member<'a>(
    members: &mut Members<'a>,
    skipped: usize,
    budget: &mut Budget,
) -> Result<Option<Member<'a>>, WorkError> {
    let member = members.nth(skipped);
    budget.spend(1 + members.0.step_units).map(|()| member)
}

pub(crate) fn child_count(value: Value<'_>, budget: &mut Budget) -> Result<usize, WorkError> {
    budget.spend(2 + 2 * skipping_units(value.text_bytes()))?;
    Ok(value.child_count().unwrap_or(0))
}

/// The cost of the search in `parent` that had the result `found`, without the inner pieces of an
/// object.
pub(crate) fn search_units(parent: Value<'_>, found: Option<Value<'_>>) -> usize {
    let bytes = found.map_or_else(|| parent.text_bytes(), |it| it.offset() - parent.offset());
    (1 + skipping_units(bytes)) * if found.is_some() { 1 } else { 2 }
}

/// The member `name`, if `object` is an object and has it.
pub(crate) fn member<'a>(
    object: Value<'a>,
    name: &str,
    budget: &mut Budget,
) -> Result<Option<Value<'a>>, WorkError> {
    if !object.is_object() {
        return Ok(None);
    }
    let mut units = name.len() / BYTES_PER_UNIT;
    let found = object.search_member(name, &mut units);
    budget.spend(units + search_units(object, found))?;
    Ok(found)
}

/// The [`member`] for each of `names`, in a bounded number of passes over `object`.
pub(crate) fn members<'a>(
    object: Value<'a>,
    names: &[&str],
    budget: &mut Budget,
) -> Result<Vec<Option<Value<'a>>>, WorkError> {
    if names.len() <= SEARCHES_MAX
        || Some(names.len() * NAMES_PER_SEARCH) < object.child_count() && object.has_index()
    {
        return names.iter().map(|name| member(object, name, budget)).collect();
    }
    let units = |name: &str| ordering_units(names.len()) + name.len() / BYTES_PER_UNIT;
    budget.spend(names.iter().map(|name| units(name)).sum())?;
    let mut found: BTreeMap<_, _> = names.iter().map(|&name| (name, None)).collect();
    let mut members = object.members();
    while let Some((name, value)) = nth_member(&mut members, 0, budget)? {
        budget.spend(units(&name))?;
        if let Some(place) = found.get_mut(&*name) {
            *place = Some(value);
        }
    }
    Ok(names.iter().map(|name| found[name]).collect())
}

/// The cost of finding the position of a name among `count` sorted ones.
pub(crate) fn ordering_units(count: usize) -> usize {
    count.max(1).ilog2() as usize / 2
}
