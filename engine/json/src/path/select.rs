//! Applies segments to a value. It works depth first, so it stores no intermediate results.

use std::ops::Range;

use super::Matches;
use super::regex::Regexes;
use super::syntax::{Order, RootQueries, Segment, Selector, Slice};
use crate::budget::{MATCHES_MAX, skipping_units};
use crate::{Budget, Value, WorkError, lookup};

/// Text can only be read forward, so a negative step reverses this many elements at a time.
const BATCH_ELEMENTS_MAX: usize = 256;

pub(super) struct Evaluator<'e, 'a> {
    pub(super) budget: &'e mut Budget,
    pub(super) regexes: &'e mut Regexes,
    /// The matches of each of the [`RootQueries`] in scope.
    pub(super) root_matches: &'e [Matches<'a>],
}

/// Evaluates segments that are all names and indices. That is at most one pass, so a command's
/// first path saves the time of measuring it.
pub(super) fn singular<'a>(
    segments: &[Segment<'_>],
    root: Value<'a>,
    budget: &mut Budget,
) -> Result<Option<Value<'a>>, WorkError> {
    let (is_measured, mut units) = (!budget.is_unused(), 1);
    let found = segments.iter().try_fold(root, |parent, segment| {
        let child = match segment {
            Segment::Children(Selector::Name(name)) => parent.search_member(name, &mut units),
            Segment::Children(Selector::Index(index)) => element(parent, *index),
            _ => None,
        };
        if is_measured {
            units += lookup::search_units(parent, child);
        }
        child
    });
    budget.spend_extra(units).map(|()| found)
}

/// Why a traversal ends early.
enum Stop {
    Enough,
    Failed(WorkError),
}

impl From<WorkError> for Stop {
    fn from(error: WorkError) -> Self {
        Self::Failed(error)
    }
}

type Flow = Result<(), Stop>;

/// Receives the matches of a traversal.
enum Sink<'s, 'a> {
    Collect { matches: &'s mut Matches<'a>, count_max: usize },
    Count(&'s mut usize),
}

impl<'a> Evaluator<'_, 'a> {
    /// The first `count_max` matches.
    pub(super) fn query_from(
        &mut self,
        start: Value<'a>,
        segments: &[Segment<'_>],
        root_queries: &RootQueries<'_>,
        count_max: usize,
    ) -> Result<Matches<'a>, WorkError> {
        if root_queries.is_empty() {
            return self.collect(segments, start, count_max);
        }
        // With these evaluated first, recursion only descends, so the document's depth bounds it.
        let mut root_matches = Vec::new();
        for query in root_queries {
            let matches = self.with(&root_matches).collect(query, start, usize::MAX)?;
            root_matches.push(matches);
        }
        self.with(&root_matches).collect(segments, start, count_max)
    }

    fn with<'s>(&'s mut self, root_matches: &'s [Matches<'a>]) -> Evaluator<'s, 'a> {
        Evaluator { budget: self.budget, regexes: self.regexes, root_matches }
    }

    fn collect(
        &mut self,
        segments: &[Segment<'_>],
        start: Value<'a>,
        count_max: usize,
    ) -> Result<Matches<'a>, WorkError> {
        let mut matches = Matches::new();
        match self.visit(start, segments, &mut Sink::Collect { matches: &mut matches, count_max }) {
            Err(Stop::Failed(error)) => Err(error),
            Ok(()) | Err(Stop::Enough) => {
                self.budget.keep(size_of_val(&matches[..])).map(|()| matches)
            }
        }
    }

    pub(super) fn count(
        &mut self,
        segments: &[Segment<'_>],
        start: Value<'a>,
    ) -> Result<usize, WorkError> {
        let mut count = 0;
        match self.visit(start, segments, &mut Sink::Count(&mut count)) {
            Err(Stop::Failed(error)) => Err(error),
            Ok(()) | Err(Stop::Enough) => Ok(count),
        }
    }

    fn visit(
        &mut self,
        value: Value<'a>,
        segments: &[Segment<'_>],
        sink: &mut Sink<'_, 'a>,
    ) -> Flow {
        self.budget.spend(1)?;
        match segments {
            [] => self.emit(value, sink),
            [Segment::Children(selector), rest @ ..] => self.select(value, selector, rest, sink),
            [Segment::Descendants(_), _, ..] if !value.has_children() => Ok(()),
            [Segment::Descendants(Order::Pre), rest @ ..] => {
                self.visit(value, rest, sink)?;
                self.for_each_child(value, |this, child| this.visit(child, segments, sink))
            }
            [Segment::Descendants(Order::Post), rest @ ..] => {
                self.for_each_child(value, |this, child| this.visit(child, segments, sink))?;
                self.visit(value, rest, sink)
            }
        }
    }

    fn for_each_child(
        &mut self,
        parent: Value<'a>,
        mut visit: impl FnMut(&mut Self, Value<'a>) -> Flow,
    ) -> Flow {
        let mut children = parent.children();
        while let Some(child) = lookup::nth_child(&mut children, 0, self.budget)? {
            visit(self, child)?;
        }
        Ok(())
    }

    fn emit(&mut self, value: Value<'a>, sink: &mut Sink<'_, 'a>) -> Flow {
        match sink {
            Sink::Count(count) => **count += 1,
            Sink::Collect { matches, count_max } => {
                match matches.last() {
                    None => {}
                    Some(_) if matches.len() == MATCHES_MAX => {
                        return Err(WorkError::TooManyMatches.into());
                    }
                    Some(last) if last.offset() < value.offset() => self.budget.spend(1)?,
                    // The match may be repeated, and the command will find its end each time.
                    Some(_) => self.budget.spend(1 + 2 * skipping_units(value.text_bytes()))?,
                }
                self.budget.check_free_memory(size_of_val(&matches[..]))?;
                matches.push(value);
                if matches.len() == *count_max {
                    return Err(Stop::Enough);
                }
            }
        }
        Ok(())
    }

    /// Applies `rest` to each child that `selector` selects.
    fn select(
        &mut self,
        parent: Value<'a>,
        selector: &Selector<'_>,
        rest: &[Segment<'_>],
        sink: &mut Sink<'_, 'a>,
    ) -> Flow {
        match selector {
            Selector::Name(name) => lookup::member(parent, name, self.budget)?
                .map_or(Ok(()), |child| self.visit(child, rest, sink)),
            Selector::Index(_) | Selector::Slice(_) if !parent.is_array() => Ok(()),
            Selector::Index(index) => {
                let length = if *index < 0 { lookup::child_count(parent, self.budget)? } else { 0 };
                let index = length.saturating_add_signed(*index as isize);
                lookup::nth_child(&mut parent.children(), index, self.budget)?
                    .map_or(Ok(()), |child| self.visit(child, rest, sink))
            }
            Selector::Slice(slice) => self.slice(parent, slice, rest, sink),
            Selector::Wildcard => {
                self.for_each_child(parent, |this, it| this.visit(it, rest, sink))
            }
            Selector::Filter(condition) => self.for_each_child(parent, |this, child| {
                let kept_bytes = this.budget.kept_bytes;
                let is_match = this.test(condition, child)?;
                this.budget.kept_bytes = kept_bytes;
                if is_match { this.visit(child, rest, sink) } else { Ok(()) }
            }),
            Selector::Union(_) if !parent.has_children() => Ok(()),
            Selector::Union(selectors) => self.union(parent, selectors, rest, sink),
        }
    }

    fn union(
        &mut self,
        parent: Value<'a>,
        selectors: &[Selector<'_>],
        rest: &[Segment<'_>],
        sink: &mut Sink<'_, 'a>,
    ) -> Flow {
        self.budget.spend(selectors.len())?;
        if selectors.len() <= lookup::SEARCHES_MAX || !parent.is_object() {
            return selectors.iter().try_for_each(|it| self.select(parent, it, rest, sink));
        }
        let names: Vec<&str> = selectors
            .iter()
            .filter_map(|it| if let Selector::Name(name) = it { Some(&**name) } else { None })
            .collect();
        let mut members = lookup::members(parent, &names, self.budget)?.into_iter();
        selectors.iter().try_for_each(|selector| match selector {
            Selector::Name(_) => {
                members.next().flatten().map_or(Ok(()), |child| self.visit(child, rest, sink))
            }
            _ => self.select(parent, selector, rest, sink),
        })
    }

    fn slice(
        &mut self,
        array: Value<'a>,
        slice: &Slice,
        rest: &[Segment<'_>],
        sink: &mut Sink<'_, 'a>,
    ) -> Flow {
        if slice.step == 0 {
            return Ok(());
        }
        let length = lookup::child_count(array, self.budget)?;
        let bounds = bounds(slice, length);
        let stride = (slice.step.unsigned_abs() as usize).min(length + 1);
        let count = bounds.len().div_ceil(stride);
        for done in (0..count).step_by(BATCH_ELEMENTS_MAX) {
            let batch_count = BATCH_ELEMENTS_MAX.min(count - done);
            let mut skipped = match slice.step {
                1.. => bounds.start + done * stride,
                _ => bounds.end - 1 - (done + batch_count - 1) * stride,
            };
            self.budget.spend(batch_count)?;
            let (mut elements, mut batch) = (array.children(), Matches::with_capacity(batch_count));
            for _ in 0..batch_count {
                batch.extend(lookup::nth_child(&mut elements, skipped, self.budget)?);
                skipped = stride - 1;
            }
            if slice.step < 0 {
                batch.reverse();
            }
            batch.into_iter().try_for_each(|it| self.visit(it, rest, sink))?;
        }
        Ok(())
    }
}

/// In Redis, an index before the start selects the first element.
fn element(array: Value<'_>, index: i64) -> Option<Value<'_>> {
    array.element(index).or_else(|| if index < 0 { array.element(0) } else { None })
}

/// The indices that a slice covers in either direction (RFC 9535, section 2.3.4.2.2).
fn bounds(slice: &Slice, length: usize) -> Range<usize> {
    let is_reversed = slice.step < 0;
    let bound = |index: i64| {
        let from_start = if index < 0 { index + length as i64 } else { index };
        (from_start + i64::from(is_reversed)).clamp(0, length as i64) as usize
    };
    let (low, high) = if is_reversed { (slice.end, slice.start) } else { (slice.start, slice.end) };
    low.map_or(0, bound)..high.map_or(length, bound)
}
