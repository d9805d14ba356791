//! Parsing of common arguments: counts, indices, list ends and keywords.

use std::ops::Range;

use piccolo_resp::Args;

use super::bad_argument::{BadArgument, parse_integer};

/// The end from which a list or a sorted set is read or changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum End {
    /// Index 0: the left of a list, the lowest score.
    Head,
    Tail,
}

impl End {
    /// `LEFT | RIGHT`
    pub(crate) fn parse_left_or_right(word: &[u8]) -> Result<Self, BadArgument> {
        match_keyword(word, [("left", Self::Head), ("right", Self::Tail)])
    }

    /// Up to `count` indices of `all`, after skipping `skipped` indices from this end.
    pub(super) fn take_range_from_end(
        self,
        all: Range<usize>,
        skipped: usize,
        count: usize,
    ) -> Range<usize> {
        let start_distance = skipped.min(all.len());
        let end_distance = start_distance.saturating_add(count).min(all.len());
        match self {
            Self::Head => all.start + start_distance..all.start + end_distance,
            Self::Tail => all.end - end_distance..all.end - start_distance,
        }
    }

    /// Converts a distance from this end of `len` elements to an index. It is its own inverse.
    pub(super) fn index_at_distance(self, steps: usize, len: usize) -> usize {
        self.take_range_from_end(0..len, steps, 1).start
    }
}

/// An inclusive `start stop` pair of indices; negative indices count from the tail.
#[derive(Clone, Copy, Debug)]
pub(super) struct InclusiveIndexRange(i64, i64);

impl InclusiveIndexRange {
    pub(super) fn parse(first: &[u8], last: &[u8]) -> Result<Self, BadArgument> {
        Ok(Self(parse_integer(first)?, parse_integer(last)?))
    }

    /// The range that the indices select in a collection of `len` elements.
    pub(super) fn to_range(self, len: usize) -> Range<usize> {
        let start = resolve_negative_index(self.0, len).clamp(0, len as i64);
        let end = resolve_negative_index(self.1, len).saturating_add(1).clamp(start, len as i64);
        start as usize..end as usize
    }
}

/// Parses an index into `len` elements; `None` if it is out of range.
pub(super) fn index(word: &[u8], len: usize) -> Result<Option<usize>, BadArgument> {
    Ok(usize::try_from(resolve_negative_index(parse_integer(word)?, len))
        .ok()
        .filter(|index| *index < len))
}

fn resolve_negative_index(index: i64, len: usize) -> i64 {
    if index < 0 { index + len as i64 } else { index }
}

/// Parses a non-negative integer.
pub(crate) fn parse_non_negative(word: &[u8]) -> Option<usize> {
    usize::try_from(parse_integer(word).ok()?).ok()
}

/// Parses an integer whose sign is a flag. Rejects `i64::MIN`, which cannot be negated.
pub(super) fn parse_negatable(word: &[u8]) -> Result<i64, BadArgument> {
    Some(parse_integer(word)?).filter(|number| *number != i64::MIN).ok_or(BadArgument::NotNegatable)
}

/// Parses the non-negative count of `key [count]`; `None` if there is none.
pub(super) fn parse_optional_count(args: &Args<'_>) -> Result<Option<usize>, BadArgument> {
    match args.len() {
        2 => Ok(None),
        3 => parse_non_negative(args.get(2)).map(Some).ok_or(BadArgument::CountOutOfRange),
        _ => Err(BadArgument::Syntax),
    }
}

/// Whether `option` follows the first `len` arguments. Anything else there is a syntax error.
pub(super) fn has_trailing_option(
    args: &Args<'_>,
    len: usize,
    option: &str,
) -> Result<bool, BadArgument> {
    match args.len() - len {
        0 => Ok(false),
        1 if is_keyword(args.get(len), option) => Ok(true),
        _ => Err(BadArgument::Syntax),
    }
}

/// Whether `word` equals `keyword`, ignoring case.
pub(crate) fn is_keyword(word: &[u8], keyword: &str) -> bool {
    word.eq_ignore_ascii_case(keyword.as_bytes())
}

/// Returns the value paired with the keyword that `word` matches, or a syntax error.
pub(crate) fn match_keyword<T, const N: usize>(
    word: &[u8],
    choices: [(&str, T); N],
) -> Result<T, BadArgument> {
    let found = choices.into_iter().find(|(keyword, _)| is_keyword(word, keyword));
    found.map(|(_, choice)| choice).ok_or(BadArgument::Syntax)
}

/// Parses a positive integer. The error message calls the argument `name`.
pub(super) fn parse_positive(word: &[u8], name: &'static str) -> Result<usize, BadArgument> {
    parse_non_negative(word).filter(|count| *count > 0).ok_or(BadArgument::NotPositive(name))
}

/// Parses `[LIMIT count]`. Returns `usize::MAX` if the option is absent or the count is 0.
pub(super) fn limit<'a>(mut words: impl Iterator<Item = &'a [u8]>) -> Result<usize, BadArgument> {
    let mut limit = 0;
    while let Some(option) = words.next() {
        let count =
            words.next().filter(|_| is_keyword(option, "limit")).ok_or(BadArgument::Syntax)?;
        limit = parse_non_negative(count).ok_or(BadArgument::Negative("LIMIT"))?;
    }
    Ok(if limit == 0 { usize::MAX } else { limit })
}
