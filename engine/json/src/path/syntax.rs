//! The syntax tree of a path.

use std::borrow::Cow;

use smallvec::SmallVec;

use super::compare::Comparison;
use super::regex::RegexKind;
use crate::Number;

pub(super) type Segments<'p> = SmallVec<[Segment<'p>; 6]>;
/// The queries in filters that start at `$`. Each refers only to earlier ones.
pub(super) type RootQueries<'p> = Vec<Vec<Segment<'p>>>;

/// Which dialect decides where the two conflict.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Rules {
    Redis,
    /// For the arguments and results of functions, which Redis lacks.
    Rfc,
}

#[derive(Debug)]
pub(super) enum Segment<'p> {
    Children(Selector<'p>),
    /// `..`: a value and its descendants. `Children` always follows it.
    Descendants(Order),
}

/// Whether `..` visits a value before or after its descendants.
#[derive(Debug)]
pub(super) enum Order {
    Pre,
    Post,
}

#[derive(Debug)]
pub(super) enum Selector<'p> {
    Name(Cow<'p, str>),
    Index(i64),
    Wildcard,
    Slice(Box<Slice>),
    Filter(Box<Condition<'p>>),
    Union(Box<[Self]>),
}

#[derive(Debug)]
pub(super) struct Slice {
    pub(super) start: Option<i64>,
    pub(super) end: Option<i64>,
    pub(super) step: i64,
}

#[derive(Debug)]
pub(super) enum Condition<'p> {
    Constant(bool),
    Any(Vec<Self>),
    All(Vec<Self>),
    Not(Box<Self>),
    Exists(Query<'p>),
    Compare(Operand<'p>, Comparison, Operand<'p>),
    Regex { kind: RegexKind, subject: Operand<'p>, pattern: Operand<'p> },
}

#[derive(Debug)]
pub(super) enum Operand<'p> {
    Null,
    Boolean(bool),
    Number(Number),
    String(Cow<'p, str>),
    Query(Query<'p>),
    Function(Box<Function<'p>>),
}

/// A function that returns a value.
#[derive(Debug)]
pub(super) enum Function<'p> {
    Length(Operand<'p>),
    Count(Query<'p>),
    Value(Query<'p>),
}

#[derive(Debug)]
pub(super) enum Query<'p> {
    /// Starts at `@`. In Redis, that is also the `$` of its own filters, hence the root queries.
    Current(Vec<Segment<'p>>, RootQueries<'p>),
    /// Starts at `$`: an index into the nearest enclosing [`RootQueries`] that are not empty.
    Root(usize),
}

impl Segment<'_> {
    pub(super) fn is_mixed_union(&self) -> bool {
        let Self::Children(Selector::Union(selectors)) = self else { return false };
        !selectors.iter().all(|it| matches!(it, Selector::Name(_)))
            && !selectors.iter().all(|it| matches!(it, Selector::Index(_)))
    }
}

impl Operand<'_> {
    pub(super) fn is_function(&self) -> bool {
        matches!(self, Self::Function(_))
    }
}

pub(super) fn is_singular(segments: &[Segment<'_>]) -> bool {
    segments
        .iter()
        .all(|it| matches!(it, Segment::Children(Selector::Name(_) | Selector::Index(_))))
}
