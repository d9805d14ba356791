//! Compares two values in a filter.
//!
//! In Redis, unlike in the RFC, absent values are unequal, `false < true`, `[1] != [1.0]`, `<=` and
//! `>=` are false for containers, and an integer is rounded to be compared with a float.

use std::borrow::Cow;
use std::cmp::Ordering;

use super::syntax::Rules;
use crate::budget::{BYTES_PER_UNIT, DECODED_BYTES_PER_UNIT};
use crate::equality::Equality;
use crate::{Budget, Number, Type, Value, WorkError};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

/// A value of the document, a literal, or the result of a function.
#[derive(Clone, Copy)]
pub(super) enum Term<'t> {
    Value(Value<'t>),
    Number(Number),
    String(&'t str),
}

impl Comparison {
    pub(super) fn holds(
        self,
        left: Term<'_>,
        right: Term<'_>,
        rules: Rules,
        budget: &mut Budget,
    ) -> Result<bool, WorkError> {
        budget.spend(1)?;
        let ordering = match (left, right) {
            _ if let Some(left) = left.number() => {
                right.number().and_then(|right| order_numbers(left, right, rules))
            }
            _ if left.is_string() && right.is_string() => {
                left.string(budget)?.partial_cmp(&right.string(budget)?)
            }
            (Term::Value(left), Term::Value(right)) => {
                self.order_others(left, right, rules, budget)?
            }
            _ => None,
        };
        Ok(match ordering {
            Some(Ordering::Equal) => self.accepts_equal(),
            _ if self == Self::NotEqual => true,
            Some(Ordering::Less) => matches!(self, Self::Less | Self::LessOrEqual),
            Some(Ordering::Greater) => matches!(self, Self::Greater | Self::GreaterOrEqual),
            None => false,
        })
    }

    pub(super) fn accepts_equal(self) -> bool {
        matches!(self, Self::Equal | Self::LessOrEqual | Self::GreaterOrEqual)
    }

    /// Orders values that are neither two strings nor two numbers.
    fn order_others(
        self,
        left: Value<'_>,
        right: Value<'_>,
        rules: Rules,
        budget: &mut Budget,
    ) -> Result<Option<Ordering>, WorkError> {
        if left.value_type() != right.value_type() {
            return Ok(None);
        }
        if !left.is_container() {
            let ordering = left.as_bool().cmp(&right.as_bool());
            return Ok((rules == Rules::Redis || ordering.is_eq()).then_some(ordering));
        }
        let is_equal = match rules {
            Rules::Redis => {
                matches!(self, Self::Equal | Self::NotEqual)
                    && Equality::Strict.holds(left, right, budget)?
            }
            Rules::Rfc => Equality::Numeric.holds(left, right, budget)?,
        };
        Ok(is_equal.then_some(Ordering::Equal))
    }
}

impl<'t> Term<'t> {
    pub(super) fn string(self, budget: &mut Budget) -> Result<Option<Cow<'t, str>>, WorkError> {
        let string = match self {
            Self::Value(value) => value.as_str(),
            Self::String(string) => Some(string.into()),
            Self::Number(_) => None,
        };
        budget.spend(match (&string, self) {
            (Some(Cow::Owned(_)), Self::Value(value)) => {
                2 + value.text_bytes() / DECODED_BYTES_PER_UNIT
            }
            _ => string.as_deref().map_or(0, str::len) / BYTES_PER_UNIT,
        })?;
        Ok(string)
    }

    fn is_string(self) -> bool {
        match self {
            Self::Value(value) => value.value_type() == Type::String,
            Self::String(_) => true,
            Self::Number(_) => false,
        }
    }

    fn number(self) -> Option<Number> {
        match self {
            Self::Value(value) => value.as_number(),
            Self::Number(number) => Some(number),
            Self::String(_) => None,
        }
    }
}

fn order_numbers(left: Number, right: Number, rules: Rules) -> Option<Ordering> {
    if rules == Rules::Rfc || matches!((left, right), (Number::Integer(_), Number::Integer(_))) {
        return left.partial_cmp(&right);
    }
    left.to_f64().partial_cmp(&right.to_f64())
}
