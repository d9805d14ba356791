//! Parsing of the `numkeys`, COUNT and LIMIT arguments.

use super::error::{CombineError, SYNTAX};
use crate::arguments::{is_keyword, parse_non_negative};

/// Parses a positive integer. The error message calls the argument `name`.
pub(super) fn parse_positive(word: &[u8], name: &'static str) -> Result<usize, CombineError> {
    parse_non_negative(word).filter(|count| *count > 0).ok_or(CombineError::NotPositive(name))
}

/// `[LIMIT count]`, where 0 means no limit.
pub(super) fn limit<'a>(mut words: impl Iterator<Item = &'a [u8]>) -> Result<usize, CombineError> {
    let mut limit = 0;
    while let Some(option) = words.next() {
        let count = words.next().filter(|_| is_keyword(option, "limit")).ok_or(SYNTAX)?;
        limit = parse_non_negative(count).ok_or(CombineError::Limit)?;
    }
    Ok(if limit == 0 { usize::MAX } else { limit })
}
