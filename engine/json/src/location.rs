//! The names and indices that lead to matches.
//!
//! Redis turns matches into such locations, and then edits them one by one. A [`Value`] knows only
//! its offset, so these functions recover locations for the few commands where that shows.

use std::borrow::Cow;
use std::cmp::Reverse;

use crate::{Budget, Matches, Value, WorkError, lookup};

/// The order in which Redis removes children: names ascending, and then numbers descending.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank<'a> {
    Name(Cow<'a, str>),
    Number(Reverse<usize>),
}

impl<'a> Rank<'a> {
    pub(crate) fn of_name(name: Cow<'a, str>) -> Self {
        name.parse().map_or(Self::Name(name), |number| Self::Number(Reverse(number)))
    }
}

/// The values that have the same locations in `new` as `targets` have in `old`. The targets must be
/// sorted by offset. One that lies inside another is left out.
///
/// # Errors
///
/// The budget is spent.
pub fn relocate<'n>(
    old: Value<'_>,
    targets: &[Value<'_>],
    new: Value<'n>,
    budget: &mut Budget,
) -> Result<Matches<'n>, WorkError> {
    let mut found = Matches::new();
    budget.with_extra(|budget| relocate_into(&mut found, old, targets, new, budget))?;
    Ok(found)
}

/// The target that Redis edits last, in a command that shifts elements. The targets must be sorted
/// by offset.
///
/// # Errors
///
/// The budget is spent.
pub fn last_edited<'a>(
    root: Value<'a>,
    targets: &[Value<'a>],
    budget: &mut Budget,
) -> Result<Option<Value<'a>>, WorkError> {
    if targets.len() <= 1 || targets[0].offset() == root.offset() {
        return Ok(targets.first().copied());
    }
    let branches = budget.with_extra(|budget| branches(root, targets, budget))?;
    // An array has no names, and its lowest index is last.
    let ranks =
        budget.with_extra(|budget| names(root, &branches, budget))?.into_iter().map(Rank::of_name);
    let last = &branches[ranks.zip(0..).max().map_or(0, |(_, index)| index)];
    last_edited(last.child, last.targets, budget)
}

/// A child that is a target, or contains some.
struct Branch<'a, 't> {
    /// The number of children between the previous branch and this one.
    skipped: usize,
    child: Value<'a>,
    targets: &'t [Value<'a>],
}

fn relocate_into<'n>(
    found: &mut Matches<'n>,
    old: Value<'_>,
    targets: &[Value<'_>],
    new: Value<'n>,
    budget: &mut Budget,
) -> Result<(), WorkError> {
    if targets.first().is_some_and(|it| it.offset() == old.offset()) {
        found.push(new);
    } else if old.value_type() == new.value_type() {
        let branches = branches(old, targets, budget)?;
        let children = if old.is_object() {
            let names = names(old, &branches, budget)?;
            lookup::members(new, &names.iter().map(|it| &**it).collect::<Vec<_>>(), budget)?
        } else {
            let mut elements = new.children();
            let next = |it: &Branch<'_, '_>| lookup::nth_child(&mut elements, it.skipped, budget);
            branches.iter().map(next).collect::<Result<_, _>>()?
        };
        for (branch, child) in branches.iter().zip(children) {
            if let Some(child) = child {
                relocate_into(found, branch.child, branch.targets, child, budget)?;
            }
        }
    }
    Ok(())
}

/// Finds each branch by an exponential search, so that a long array is not scanned.
fn branches<'a, 't>(
    parent: Value<'a>,
    mut targets: &'t [Value<'a>],
    budget: &mut Budget,
) -> Result<Vec<Branch<'a, 't>>, WorkError> {
    let (mut branches, mut children) = (Vec::new(), parent.children());
    while let Some(target) = targets.first() {
        let (mut child, mut passed, mut stride) = (parent, 0, 1);
        while stride > 0 {
            let mut ahead = children.clone();
            budget.spend(2)?;
            match lookup::nth_child(&mut ahead, stride - 1, budget)? {
                Some(next) if next.offset() <= target.offset() => {
                    (children, child, passed, stride) = (ahead, next, passed + stride, 2 * stride);
                }
                _ => stride /= 2,
            }
        }
        let end = child.offset() + child.text_bytes();
        let (inside, later) = targets.split_at(targets.partition_point(|it| it.offset() < end));
        branches.push(Branch { skipped: passed - 1, child, targets: inside });
        targets = later;
    }
    Ok(branches)
}

fn names<'a>(
    parent: Value<'a>,
    branches: &[Branch<'_, '_>],
    budget: &mut Budget,
) -> Result<Vec<Cow<'a, str>>, WorkError> {
    let (mut members, mut names) = (parent.members(), Vec::new());
    for branch in branches {
        names.extend(lookup::nth_member(&mut members, branch.skipped, budget)?.map(|it| it.0));
    }
    Ok(names)
}
