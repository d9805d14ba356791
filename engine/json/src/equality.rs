//! Equality of values, which ignores the order of members.

use std::borrow::Cow;

use crate::value::{Type, Value};

impl Value<'_> {
    /// Equality as in JSONPath and JSON Patch: `1` equals `1.0`.
    pub fn equals(self, other: Value<'_>) -> bool {
        are_equal(self, other, false)
    }

    /// As [`Self::equals`], but no integer equals a float.
    pub fn equals_strictly(self, other: Value<'_>) -> bool {
        are_equal(self, other, true)
    }
}

/// Compares lengths first, so that a small value is quickly compared with a large one.
fn are_equal(left: Value<'_>, right: Value<'_>, is_strict: bool) -> bool {
    match (left.value_type(), right.value_type()) {
        (Type::Integer, Type::Float) | (Type::Float, Type::Integer) if is_strict => false,
        (Type::Integer | Type::Float, _) => left.as_number() == right.as_number(),
        (one, other) if one != other || left.child_count() != right.child_count() => false,
        (Type::Array, _) => {
            let mut pairs = left.children().zip(right.children());
            pairs.all(|(left, right)| are_equal(left, right, is_strict))
        }
        (Type::Object, _) => {
            let mut pairs = sorted_members(left).into_iter().zip(sorted_members(right));
            pairs.all(|(left, right)| left.0 == right.0 && are_equal(left.1, right.1, is_strict))
        }
        _ => left.text_bytes() == right.text_bytes() && left.text() == right.text(),
    }
}

fn sorted_members(object: Value<'_>) -> Vec<(Cow<'_, str>, Value<'_>)> {
    let mut members: Vec<_> = object.members().collect();
    members.sort_unstable_by(|left, right| left.0.cmp(&right.0));
    members
}
