//! Ranges of a sorted set: by rank, by score (BYSCORE) or lexicographic (BYLEX).

use std::ops::Range;

use piccolo_store::collection::Collection;

use super::score;
use crate::arguments::Indices;
use crate::bad_argument::BadArgument;

/// What the bounds of a range are compared with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RangeBy {
    Rank,
    Score,
    /// BYLEX. Meaningful only if all members have the same score.
    Lex,
}

/// A range of members, given by its lower and upper bound.
#[derive(Clone, Copy, Debug)]
pub(super) enum Interval<'a> {
    Ranks(Indices),
    Between(Boundary<'a>, Boundary<'a>),
}

/// A bound of a range, seen as a position between two members.
#[derive(Clone, Copy, Debug)]
pub(super) enum Boundary<'a> {
    BelowAll,
    Score(f64, Side),
    Name(&'a [u8], Side),
    AboveAll,
}

/// Whether a boundary lies below or above the members that have exactly its score or name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Side {
    Below,
    Above,
}

impl<'a> Interval<'a> {
    pub(super) fn parse(by: RangeBy, min: &'a [u8], max: &'a [u8]) -> Result<Self, BadArgument> {
        let parse_boundary = match by {
            RangeBy::Rank => return Indices::parse(min, max).map(Self::Ranks),
            RangeBy::Score => Boundary::of_score,
            RangeBy::Lex => Boundary::of_name,
        };
        Ok(Self::Between(parse_boundary(min, Side::Below)?, parse_boundary(max, Side::Above)?))
    }

    pub(super) fn ranks(self, set: Collection<'_>) -> Range<usize> {
        match self {
            Self::Ranks(indices) => indices.to_range(set.len()),
            Self::Between(min, max) => {
                let start = min.members_below(set);
                start..max.members_below(set).max(start)
            }
        }
    }
}

impl<'a> Boundary<'a> {
    /// `score | (score`
    fn of_score(word: &'a [u8], inclusive_side: Side) -> Result<Self, BadArgument> {
        let (text, side) = match word {
            [b'(', text @ ..] => (text, inclusive_side.opposite()),
            text => (text, inclusive_side),
        };
        Ok(Self::Score(score::parse_lenient(text).ok_or(BadArgument::ScoreRange)?, side))
    }

    /// `- | + | [name | (name`
    fn of_name(word: &'a [u8], inclusive_side: Side) -> Result<Self, BadArgument> {
        match word {
            b"-" => Ok(Self::BelowAll),
            b"+" => Ok(Self::AboveAll),
            [b'[', name @ ..] => Ok(Self::Name(name, inclusive_side)),
            [b'(', name @ ..] => Ok(Self::Name(name, inclusive_side.opposite())),
            _ => Err(BadArgument::LexRange),
        }
    }

    fn members_below(self, set: Collection<'_>) -> usize {
        match self {
            Self::BelowAll => 0,
            Self::Score(score, Side::Below) => set.partition_point(|it| it.score() < score),
            Self::Score(score, Side::Above) => set.partition_point(|it| it.score() <= score),
            Self::Name(name, Side::Below) => set.partition_point(|it| it.name < name),
            Self::Name(name, Side::Above) => set.partition_point(|it| it.name <= name),
            Self::AboveAll => set.len(),
        }
    }
}

impl Side {
    fn opposite(self) -> Self {
        if self == Self::Below { Self::Above } else { Self::Below }
    }
}
