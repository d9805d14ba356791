//! Ranges of a sorted set: by rank, by score or lexicographic, and the arguments of ZRANGE,
//! ZRANGESTORE and the older forms such as ZRANGEBYSCORE.

use std::ops::Range;

use piccolo_resp::Args;
use piccolo_store::collection::Collection;

use super::reply_format::ReplyFormat;
use super::score;
use crate::arguments::{End, InclusiveIndexRange, is_keyword};
use crate::bad_argument::{BadArgument, parse_integer};

/// A parsed query of the ZRANGE family:
/// `start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]`
#[derive(Clone, Copy, Debug)]
pub(crate) struct RangeQuery<'a> {
    interval: Interval<'a>,
    members_to_skip: usize,
    /// The count of LIMIT: the most members to return; `usize::MAX` for all.
    count: usize,
    /// The end at which the reply starts, and from which ranks and LIMIT count: `Tail` with REV.
    pub(super) start_from_end: End,
    pub(super) format: ReplyFormat,
}

/// Which options a command of the ZRANGE family accepts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RangeSyntax {
    /// ZRANGE: all options.
    Full,
    /// ZRANGESTORE: no WITHSCORES, since it always stores the scores.
    Store,
    /// The command's name fixes the range type and direction: no BYSCORE, BYLEX or REV.
    Fixed(RangeBy, End),
}

impl<'a> RangeQuery<'a> {
    /// Parses `ZRANGESTORE destination source start stop ...`.
    pub(crate) fn parse_zrangestore(args: &Args<'a>) -> Result<Self, BadArgument> {
        Self::parse(&args.starting_at(1), RangeSyntax::Store)
    }

    pub(super) fn parse(args: &Args<'a>, syntax: RangeSyntax) -> Result<Self, BadArgument> {
        let (mut by, mut from) = match syntax {
            RangeSyntax::Fixed(by, from) => (Some(by), Some(from)),
            RangeSyntax::Full | RangeSyntax::Store => (None, None),
        };
        let (mut offset, mut count) = (0, -1);
        let mut with_scores = false;
        let mut words = args.iter().skip(4);
        while let Some(word) = words.next() {
            if is_keyword(word, "withscores") && syntax != RangeSyntax::Store {
                with_scores = true;
            } else if is_keyword(word, "limit") {
                let (first, second) = words.next().zip(words.next()).ok_or(BadArgument::Syntax)?;
                (offset, count) = (parse_integer(first)?, parse_integer(second)?);
            } else if is_keyword(word, "rev") && from.is_none() {
                from = Some(End::Tail);
            } else if is_keyword(word, "byscore") && by.is_none() {
                by = Some(RangeBy::Score);
            } else if is_keyword(word, "bylex") && by.is_none() {
                by = Some(RangeBy::Lex);
            } else {
                return Err(BadArgument::Syntax);
            }
        }
        let (by, start_from_end) = (by.unwrap_or(RangeBy::Rank), from.unwrap_or(End::Head));
        let (min, max) = match (by, start_from_end) {
            (RangeBy::Rank, _) if count != -1 => return Err(BadArgument::LimitByRank),
            (RangeBy::Lex, _) if with_scores => return Err(BadArgument::WithScoresByLex),
            (RangeBy::Rank, _) | (_, End::Head) => (2, 3),
            (_, End::Tail) => (3, 2),
        };
        let all_if_negative = |number| usize::try_from(number).unwrap_or(usize::MAX);
        Ok(Self {
            interval: Interval::parse(by, args.get(min), args.get(max))?,
            members_to_skip: all_if_negative(offset),
            count: all_if_negative(count),
            start_from_end,
            format: if with_scores { ReplyFormat::SCORED } else { ReplyFormat::NAMES },
        })
    }

    /// The ranks of the selected members, counted from the lowest score.
    pub(crate) fn ranks(&self, set: Collection<'_>) -> Range<usize> {
        let ranks = self.interval.ranks(set);
        match self.interval {
            Interval::Ranks(_) => {
                self.start_from_end.take_range_from_end(0..set.len(), ranks.start, ranks.len())
            }
            Interval::Between(..) => {
                self.start_from_end.take_range_from_end(ranks, self.members_to_skip, self.count)
            }
        }
    }
}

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
    Ranks(InclusiveIndexRange),
    /// A range by score or by name, from its lower to its upper boundary.
    Between(Boundary<'a>, Boundary<'a>),
}

/// A bound of a range, seen as a position between two members.
#[derive(Clone, Copy, Debug)]
pub(super) enum Boundary<'a> {
    BelowAll,
    Score(f64, BoundarySide),
    /// A bound of BYLEX: just below or above the member with this name.
    Name(&'a [u8], BoundarySide),
    AboveAll,
}

/// Whether a boundary lies below or above the members that have exactly its score or name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum BoundarySide {
    Below,
    Above,
}

impl<'a> Interval<'a> {
    pub(super) fn parse(by: RangeBy, min: &'a [u8], max: &'a [u8]) -> Result<Self, BadArgument> {
        let parse_boundary = match by {
            RangeBy::Rank => return InclusiveIndexRange::parse(min, max).map(Self::Ranks),
            RangeBy::Score => Boundary::parse_score,
            RangeBy::Lex => Boundary::parse_lex,
        };
        Ok(Self::Between(
            parse_boundary(min, BoundarySide::Below)?,
            parse_boundary(max, BoundarySide::Above)?,
        ))
    }

    /// The ranks of the members of `set` that lie in the interval.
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
    /// Parses `score | (score`. An exclusive bound lies on the side opposite to `inclusive_side`.
    fn parse_score(word: &'a [u8], inclusive_side: BoundarySide) -> Result<Self, BadArgument> {
        let (text, side) = match word {
            [b'(', text @ ..] => (text, inclusive_side.opposite()),
            text => (text, inclusive_side),
        };
        Ok(Self::Score(score::parse_lenient(text).ok_or(BadArgument::InvalidScoreRange)?, side))
    }

    /// Parses a bound of BYLEX: `- | + | [name | (name`.
    fn parse_lex(word: &'a [u8], inclusive_side: BoundarySide) -> Result<Self, BadArgument> {
        match word {
            b"-" => Ok(Self::BelowAll),
            b"+" => Ok(Self::AboveAll),
            [b'[', name @ ..] => Ok(Self::Name(name, inclusive_side)),
            [b'(', name @ ..] => Ok(Self::Name(name, inclusive_side.opposite())),
            _ => Err(BadArgument::InvalidLexRange),
        }
    }

    fn members_below(self, set: Collection<'_>) -> usize {
        match self {
            Self::BelowAll => 0,
            Self::Score(score, BoundarySide::Below) => set.score_partition_point(|it| it < score),
            Self::Score(score, BoundarySide::Above) => set.score_partition_point(|it| it <= score),
            Self::Name(name, BoundarySide::Below) => set.partition_point(|it| it.name < name),
            Self::Name(name, BoundarySide::Above) => set.partition_point(|it| it.name <= name),
            Self::AboveAll => set.len(),
        }
    }
}

impl BoundarySide {
    fn opposite(self) -> Self {
        if self == Self::Below { Self::Above } else { Self::Below }
    }
}
