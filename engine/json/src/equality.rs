//! Equality of values, which ignores the order of members.

use std::ops::Range;

use crate::budget::{BYTES_PER_UNIT, skipping_units};
use crate::lookup::{self, Member};
use crate::{Budget, Type, Value, WorkError};

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Equality {
    /// As in JSONPath and JSON Patch: `1` equals `1.0`.
    Numeric,
    /// As in Redis: no integer equals a float.
    Strict,
}

impl Value<'_> {
    /// The first of `indices` at which this array has `wanted`. No integer equals a float.
    ///
    /// # Errors
    ///
    /// The budget is spent.
    pub fn index_of(
        self,
        wanted: Value<'_>,
        indices: Range<usize>,
        budget: &mut Budget,
    ) -> Result<Option<usize>, WorkError> {
        budget.allow_for(self.text_bytes());
        let (mut elements, mut skipped) = (self.children(), indices.start);
        for index in indices {
            let Some(element) = lookup::nth_child(&mut elements, skipped, budget)? else { break };
            if Equality::Strict.holds(element, wanted, budget)? {
                return Ok(Some(index));
            }
            skipped = 0;
        }
        Ok(None)
    }
}

impl Equality {
    /// Stops at the first difference, so that a small value is quickly compared with a large one.
    pub(crate) fn holds(
        self,
        left: Value<'_>,
        right: Value<'_>,
        budget: &mut Budget,
    ) -> Result<bool, WorkError> {
        budget.spend(2)?;
        match (left.value_type(), right.value_type()) {
            (one, other) if one != other && self == Self::Strict => Ok(false),
            (Type::Integer | Type::Float, _) => Ok(left.as_number() == right.as_number()),
            (one, other) if one != other => Ok(false),
            (Type::Array, _) => self.holds_for_arrays(left, right, budget),
            (Type::Object, _) => self.holds_for_objects(left, right, budget),
            _ => have_same_text(left, right, budget),
        }
    }

    fn holds_for_arrays(
        self,
        left: Value<'_>,
        right: Value<'_>,
        budget: &mut Budget,
    ) -> Result<bool, WorkError> {
        let (mut left, mut right) = (left.children(), right.children());
        loop {
            let one = lookup::nth_child(&mut left, 0, budget)?;
            match (one, lookup::nth_child(&mut right, 0, budget)?) {
                (Some(one), Some(other)) if self.holds(one, other, budget)? => {}
                (one, other) => return Ok(one.is_none() && other.is_none()),
            }
        }
    }

    fn holds_for_objects(
        self,
        left: Value<'_>,
        right: Value<'_>,
        budget: &mut Budget,
    ) -> Result<bool, WorkError> {
        // Names usually have the same order, which saves sorting them.
        let (mut left, mut right) = (left.members(), right.members());
        let (mut left_rest, mut right_rest) = (Vec::new(), Vec::new());
        loop {
            let one = lookup::nth_member(&mut left, 0, budget)?;
            match (one, lookup::nth_member(&mut right, 0, budget)?) {
                (Some(one), Some(other)) if one.0 != other.0 => {
                    budget.spend(2 * lookup::ordering_units(left_rest.len()))?;
                    left_rest.push(one);
                    right_rest.push(other);
                }
                (Some(one), Some(other)) if self.holds(one.1, other.1, budget)? => {}
                (None, None) => break,
                _ => return Ok(false),
            }
        }
        for (one, other) in sorted(left_rest).into_iter().zip(sorted(right_rest)) {
            if one.0 != other.0 || !self.holds(one.1, other.1, budget)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

pub(crate) fn have_same_text(
    left: Value<'_>,
    right: Value<'_>,
    budget: &mut Budget,
) -> Result<bool, WorkError> {
    let (bytes, right_bytes) = (left.text_bytes(), right.text_bytes());
    if bytes != right_bytes {
        return budget.spend(skipping_units(bytes.max(right_bytes))).map(|()| false);
    }
    budget.spend(1 + bytes / BYTES_PER_UNIT)?;
    Ok(left.text() == right.text())
}

fn sorted(mut members: Vec<Member<'_>>) -> Vec<Member<'_>> {
    members.sort_unstable_by(|left, right| left.0.cmp(&right.0));
    members
}
