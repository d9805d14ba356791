//! Evaluates the condition of a filter.

use super::Matches;
use super::compare::{Comparison, Term};
use super::regex::RegexKind;
use super::select::Evaluator;
use super::syntax::{Condition, Function, Operand, Query, Rules};
use crate::{Number, Value, WorkError, lookup};

/// The values of an operand.
enum Terms<'t, 'a> {
    Single(Option<Term<'t>>),
    Current(Matches<'a>),
    Root(&'t [Value<'a>]),
}

impl<'t, 'a> Terms<'t, 'a> {
    fn get(&self, index: usize) -> Option<Term<'t>> {
        match self {
            Self::Single(term) => term.filter(|_| index == 0),
            Self::Current(values) => values.get(index).map(|value| Term::Value(*value)),
            Self::Root(values) => values.get(index).map(|value| Term::Value(*value)),
        }
    }

    fn is_empty(&self) -> bool {
        self.get(0).is_none()
    }

    /// Redis lets an operand have several values, and asks whether any pair passes.
    fn any_pair(
        &self,
        others: &Terms<'_, 'a>,
        mut passes: impl FnMut(Term<'_>, Term<'_>) -> Result<bool, WorkError>,
    ) -> Result<bool, WorkError> {
        if others.is_empty() {
            return Ok(false);
        }
        for term in (0..usize::MAX).map_while(|index| self.get(index)) {
            for other in (0..usize::MAX).map_while(|index| others.get(index)) {
                if passes(term, other)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

impl<'e, 'a> Evaluator<'e, 'a> {
    /// Whether `condition` holds if `@` is `current`.
    pub(super) fn test(
        &mut self,
        condition: &Condition<'_>,
        current: Value<'a>,
    ) -> Result<bool, WorkError> {
        self.budget.spend(1)?;
        match condition {
            Condition::Constant(result) => Ok(*result),
            Condition::Any(conditions) => self.any_is(true, conditions, current),
            Condition::All(conditions) => Ok(!self.any_is(false, conditions, current)?),
            Condition::Not(condition) => Ok(!self.test(condition, current)?),
            Condition::Exists(query) => Ok(!self.query(query, current, 1)?.is_empty()),
            Condition::Compare(left, comparison, right) => {
                self.compare(left, *comparison, right, current)
            }
            Condition::Regex { kind, subject, pattern } => {
                self.is_match(*kind, subject, pattern, current)
            }
        }
    }

    fn any_is(
        &mut self,
        result: bool,
        conditions: &[Condition<'_>],
        current: Value<'a>,
    ) -> Result<bool, WorkError> {
        for condition in conditions {
            if self.test(condition, current)? == result {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn compare(
        &mut self,
        left: &Operand<'_>,
        comparison: Comparison,
        right: &Operand<'_>,
        current: Value<'a>,
    ) -> Result<bool, WorkError> {
        if comparison == Comparison::NotEqual {
            return Ok(!self.compare(left, Comparison::Equal, right, current)?);
        }
        let rules =
            if left.is_function() || right.is_function() { Rules::Rfc } else { Rules::Redis };
        let (left, right) = (self.operand(left, current)?, self.operand(right, current)?);
        if rules == Rules::Rfc && left.is_empty() && right.is_empty() {
            return Ok(comparison.accepts_equal());
        }
        // The visit of a single value pays for decoding it; several are decoded for each pair.
        let pair_units = usize::from(left.get(1).is_some() || right.get(1).is_some());
        left.any_pair(&right, |left, right| {
            self.budget.spend(pair_units)?;
            comparison.holds(left, right, rules, self.budget)
        })
    }

    fn is_match(
        &mut self,
        kind: RegexKind,
        subject: &Operand<'_>,
        pattern: &Operand<'_>,
        current: Value<'a>,
    ) -> Result<bool, WorkError> {
        let subjects = self.operand(subject, current)?;
        subjects.any_pair(&self.operand(pattern, current)?, |subject, pattern| {
            self.budget.spend(1)?;
            let Some(subject) = subject.string(self.budget)? else { return Ok(false) };
            let Some(pattern) = pattern.string(self.budget)? else { return Ok(false) };
            self.regexes.is_match(kind, &pattern, &subject, self.budget)
        })
    }

    fn operand<'t>(
        &mut self,
        operand: &'t Operand<'_>,
        current: Value<'a>,
    ) -> Result<Terms<'t, 'a>, WorkError>
    where
        'e: 't,
    {
        Ok(Terms::Single(match operand {
            Operand::Null => Some(Term::Value(Value::NULL)),
            Operand::Boolean(true) => Some(Term::Value(Value::TRUE)),
            Operand::Boolean(false) => Some(Term::Value(Value::FALSE)),
            Operand::Number(number) => Some(Term::Number(*number)),
            Operand::String(string) => Some(Term::String(string)),
            Operand::Function(function) => self.call(function, current)?,
            Operand::Query(query) => return self.query(query, current, usize::MAX),
        }))
    }

    /// The matches of `query`. It may omit those after the first `needed_count`.
    fn query(
        &mut self,
        query: &Query<'_>,
        current: Value<'a>,
        needed_count: usize,
    ) -> Result<Terms<'e, 'a>, WorkError> {
        Ok(match query {
            Query::Current(segments, _) if segments.is_empty() => {
                Terms::Single(Some(Term::Value(current)))
            }
            Query::Current(segments, root_queries) => {
                Terms::Current(self.query_from(current, segments, root_queries, needed_count)?)
            }
            Query::Root(index) => Terms::Root(&self.root_matches[*index]),
        })
    }

    fn call(
        &mut self,
        function: &Function<'_>,
        current: Value<'a>,
    ) -> Result<Option<Term<'e>>, WorkError> {
        self.budget.spend(1)?;
        let count = match function {
            Function::Value(query) => {
                let terms = self.query(query, current, 2)?;
                return Ok(terms.get(0).filter(|_| terms.get(1).is_none()));
            }
            Function::Count(Query::Current(segments, _)) => Some(self.count(segments, current)?),
            Function::Count(Query::Root(index)) => Some(self.root_matches[*index].len()),
            Function::Length(operand) => match self.operand(operand, current)?.get(0) {
                Some(Term::Value(value)) if value.is_container() => {
                    Some(lookup::child_count(value, self.budget)?)
                }
                Some(term) => term.string(self.budget)?.map(|string| string.chars().count()),
                None => None,
            },
        };
        Ok(count.map(|count| Term::Number(Number::Integer(count as i64))))
    }
}
