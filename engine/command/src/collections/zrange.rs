//! The arguments of ZRANGE, ZRANGESTORE and the older forms such as ZRANGEBYSCORE.

use std::ops::Range;

use piccolo_resp::Args;
use piccolo_store::collection::Collection;

use super::interval::{Interval, RangeBy};
use super::reply_format::ReplyFormat;
use crate::arguments::{End, is_keyword};
use crate::bad_argument::{BadArgument, integer};

/// `start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]`
#[derive(Clone, Copy, Debug)]
pub(crate) struct RangeQuery<'a> {
    interval: Interval<'a>,
    skipped: usize,
    count: usize,
    pub(super) from: End,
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
    pub(crate) fn for_store(args: &Args<'a>) -> Result<Self, BadArgument> {
        Self::parse(&args.starting_at(1), RangeSyntax::Store)
    }

    pub(super) fn parse(args: &Args<'a>, syntax: RangeSyntax) -> Result<Self, BadArgument> {
        let Options { by, from, limit, with_scores } = Options::parse(args, syntax)?;
        let (by, from) = (by.unwrap_or(RangeBy::Rank), from.unwrap_or(End::Head));
        let (offset, count) = limit.unwrap_or((0, -1));
        let (min, max) = match (by, from) {
            (RangeBy::Rank, _) if count != -1 => return Err(BadArgument::LimitByRank),
            (RangeBy::Lex, _) if with_scores => return Err(BadArgument::WithScoresByLex),
            (RangeBy::Rank, _) | (_, End::Head) => (2, 3),
            (_, End::Tail) => (3, 2),
        };
        let all_if_negative = |number| usize::try_from(number).unwrap_or(usize::MAX);
        Ok(Self {
            interval: Interval::parse(by, args.get(min), args.get(max))?,
            skipped: all_if_negative(offset),
            count: all_if_negative(count),
            from,
            format: if with_scores { ReplyFormat::SCORED } else { ReplyFormat::NAMES },
        })
    }

    /// The ranks of the selected members, counted from the lowest score.
    pub(crate) fn ranks(&self, set: Collection<'_>) -> Range<usize> {
        let ranks = self.interval.ranks(set);
        match self.interval {
            Interval::Ranks(_) => self.from.take_range(0..set.len(), ranks.start, ranks.len()),
            Interval::Between(..) => self.from.take_range(ranks, self.skipped, self.count),
        }
    }
}

/// The options as the client gave them, before defaults are applied.
#[derive(Default)]
struct Options {
    by: Option<RangeBy>,
    from: Option<End>,
    limit: Option<(i64, i64)>,
    with_scores: bool,
}

impl Options {
    fn parse(args: &Args<'_>, syntax: RangeSyntax) -> Result<Self, BadArgument> {
        let mut options = Self::default();
        if let RangeSyntax::Fixed(by, from) = syntax {
            (options.by, options.from) = (Some(by), Some(from));
        }
        let mut words = args.iter().skip(4);
        while let Some(word) = words.next() {
            if is_keyword(word, "withscores") && syntax != RangeSyntax::Store {
                options.with_scores = true;
            } else if is_keyword(word, "limit") {
                let (offset, count) = words.next().zip(words.next()).ok_or(BadArgument::Syntax)?;
                options.limit = Some((integer(offset)?, integer(count)?));
            } else if is_keyword(word, "rev") && options.from.is_none() {
                options.from = Some(End::Tail);
            } else if is_keyword(word, "byscore") && options.by.is_none() {
                options.by = Some(RangeBy::Score);
            } else if is_keyword(word, "bylex") && options.by.is_none() {
                options.by = Some(RangeBy::Lex);
            } else {
                return Err(BadArgument::Syntax);
            }
        }
        Ok(options)
    }
}
