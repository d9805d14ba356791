//! Intersection, union and difference, for both sets and sorted sets.

use std::collections::BTreeMap;

use piccolo_store::collection::{Element, Kind};

use super::operands::Source;
use crate::bad_argument::BadArgument;

/// A member and its score.
pub(super) type Member<'a> = (&'a [u8], f64);

/// A member with its new score, or `None` to remove it.
pub(super) type Edit = (Vec<u8>, Option<f64>);

/// How a command such as `SINTER` or `ZUNION` combines its sources.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operator {
    /// The members that all sources have.
    Intersection,
    /// The members that any source has.
    Union,
    /// The members that only the first source has.
    Difference,
}

/// The AGGREGATE option: how a member's scores from several sources are combined.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ScoreAggregate {
    Sum,
    Min,
    Max,
    /// The sum of the weights of the sources that have the member.
    Count,
}

/// The options WEIGHTS and AGGREGATE.
#[derive(Debug)]
pub(super) struct Scoring {
    pub(super) weights: Vec<f64>,
    pub(super) aggregate: ScoreAggregate,
}

/// A source and its factor from WEIGHTS. A member of a plain set has the score 1.
#[derive(Clone, Copy, Debug)]
pub(super) struct WeightedSource<'a> {
    source: Source<'a>,
    weight: f64,
    aggregate: ScoreAggregate,
}

/// The sources of a set operation, at least one, and how their scores are aggregated.
#[derive(Debug)]
pub(super) struct SetOperation<'a> {
    inputs: Vec<WeightedSource<'a>>,
    aggregate: ScoreAggregate,
}

impl<'a> SetOperation<'a> {
    pub(super) fn new(sources: Vec<Source<'a>>) -> Self {
        let weighted = |source: Source<'a>| WeightedSource {
            source,
            weight: 1.0,
            aggregate: ScoreAggregate::Sum,
        };
        let inputs = sources.into_iter().map(weighted).collect();
        Self { inputs, aggregate: ScoreAggregate::Sum }
    }

    pub(super) fn with_scoring(mut self, scoring: &Scoring) -> Self {
        self.aggregate = scoring.aggregate;
        for (input, weight) in self.inputs.iter_mut().zip(&scoring.weights) {
            input.weight = *weight;
            input.aggregate = scoring.aggregate;
        }
        self
    }

    /// The edits that turn the source at `index` into the result, which has this `kind`. `None`
    /// unless they are few, and are found without reading all of that source.
    pub(super) fn edits(&self, operator: Operator, index: usize, kind: Kind) -> Option<Vec<Edit>> {
        let (target, aggregate) = (self.inputs[index], self.aggregate);
        let total_len = self.inputs.iter().map(|input| input.source.len()).sum();
        if !matches!(target.source, Source::Local(it) if it.is_large() && it.layout() == kind)
            || !operator.keeps_most_of(index, target.source.len(), total_len)
            || !aggregate.keeps_scores(target.weight)
        {
            return None;
        }
        let mut inputs = self.inputs.clone();
        inputs.remove(index);
        let edit = |(name, score): Member<'_>| {
            let new = target.score(name).map_or(score, |old| aggregate.combine_scores(score, old));
            (name.to_vec(), (operator == Operator::Union).then_some(new))
        };
        Some(Self { inputs, aggregate }.union(usize::MAX).into_iter().map(edit).collect())
    }

    /// The members of the result, in any order. Fails as soon as the result is known to have more
    /// than `members_max` members.
    pub(super) fn compute_result_members(
        self,
        operator: Operator,
        members_max: usize,
    ) -> Result<Vec<Member<'a>>, BadArgument> {
        let mut lengths = self.inputs.iter().map(|input| input.source.len());
        let members_min = match operator {
            Operator::Intersection => None,
            Operator::Union => lengths.max(),
            Operator::Difference => lengths.next().map(|first| first.saturating_sub(lengths.sum())),
        };
        if members_min > Some(members_max) {
            return Err(BadArgument::TransferTooLarge);
        }
        let stop_at = members_max.saturating_add(1);
        let members: Vec<_> = match operator {
            Operator::Intersection => self.intersection().take(stop_at).collect(),
            Operator::Union => self.union(stop_at),
            Operator::Difference => self.difference(),
        };
        if members.len() > members_max { Err(BadArgument::TransferTooLarge) } else { Ok(members) }
    }

    /// The members that are in every source, with their aggregated scores. Iterates lazily over the
    /// smallest source, so the cost is at most that source's length.
    pub(super) fn intersection(self) -> impl Iterator<Item = Member<'a>> {
        let Self { inputs, aggregate } = self.sort_by_len();
        inputs[0].weighted_members().filter_map(move |(name, first)| {
            let join = |score, input: &WeightedSource<'_>| {
                Some(aggregate.combine_scores(score, input.score(name)?))
            };
            Some((name, inputs[1..].iter().try_fold(first, join)?))
        })
    }

    /// The members of all sources with their aggregated scores, sorted by name. Stops after
    /// `stop_at` members.
    fn union(self, stop_at: usize) -> Vec<Member<'a>> {
        let Self { inputs, aggregate } = self.sort_by_len();
        let mut all = BTreeMap::new();
        for (name, score) in inputs.into_iter().flat_map(WeightedSource::weighted_members) {
            all.entry(name)
                .and_modify(|old| *old = aggregate.combine_scores(*old, score))
                .or_insert(score);
            if all.len() == stop_at {
                break;
            }
        }
        all.into_iter().collect()
    }

    /// The members of the first source that are in no other, sorted by name.
    fn difference(self) -> Vec<Member<'a>> {
        let mut left: BTreeMap<_, _> = self.inputs[0].weighted_members().collect();
        for WeightedSource { source, .. } in &self.inputs[1..] {
            // Iterate over the smaller of the two.
            if source.len() < left.len() {
                source.iter().for_each(|element| _ = left.remove(element.name));
            } else {
                left.retain(|name, _| source.get(name).is_none());
            }
        }
        left.into_iter().collect()
    }

    /// Sorts the sources by length. Redis adds scores in this order, which affects the rounding.
    fn sort_by_len(mut self) -> Self {
        self.inputs.sort_by_key(|input| input.source.len());
        self
    }
}

impl<'a> WeightedSource<'a> {
    /// The source's members, each with its score times the weight; NaN becomes 0.
    fn weighted_members(self) -> impl Iterator<Item = Member<'a>> {
        self.source
            .iter()
            .map(move |element| (element.name, nan_to_zero(self.weighted_score(element))))
    }

    /// The weighted score of the member `name`; `None` if the source lacks it.
    fn score(self, name: &[u8]) -> Option<f64> {
        self.source.get(name).map(|value| self.weighted_score(Element { name, value }))
    }

    fn weighted_score(self, element: Element<'_>) -> f64 {
        self.aggregate.weighted_score(self.source.kind(), self.weight, element)
    }
}

impl Operator {
    /// Whether the result differs little from the source at `index`, which has `len` of the
    /// `total_len` members of all sources.
    pub(super) fn keeps_most_of(self, index: usize, len: usize, total_len: usize) -> bool {
        matches!((self, index), (Self::Union, _) | (Self::Difference, 0))
            && total_len - len < len / 2
    }
}

impl ScoreAggregate {
    /// The score that an element contributes from a source of this kind and weight.
    pub(super) fn weighted_score(self, kind: Kind, weight: f64, element: Element<'_>) -> f64 {
        if kind == Kind::Set || self == Self::Count { weight } else { weight * element.score() }
    }

    /// Whether a member keeps its score if it is only in a source with this weight.
    pub(super) fn keeps_scores(self, weight: f64) -> bool {
        self != Self::Count && weight.to_bits() == 1_f64.to_bits()
    }

    pub(super) fn combine_scores(self, score: f64, next: f64) -> f64 {
        match self {
            Self::Sum | Self::Count => nan_to_zero(score + next),
            Self::Min if next < score => next,
            Self::Max if next > score => next,
            Self::Min | Self::Max => score,
        }
    }
}

/// As in Redis, NaN (infinity times zero, or the sum of opposite infinities) becomes zero.
pub(super) fn nan_to_zero(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}
