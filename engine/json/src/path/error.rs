//! The errors and limits of the syntax of paths and pointers.

pub(super) const PATH_BYTES_MAX: usize = 64 * 1024;
/// The most filters, parentheses and function calls inside each other. It bounds recursion.
pub(super) const NESTING_MAX: usize = 64;

/// An invalid JSONPath or JSON Pointer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid path at position {}: {problem}", self.position())]
pub struct PathError {
    offset: usize,
    problem: Problem,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Problem {
    #[error("expected {0}")]
    Expected(&'static str),
    #[error("its length exceeds the limit of {PATH_BYTES_MAX} bytes")]
    TooLong,
    #[error("its filters and parentheses exceed the limit of {NESTING_MAX} levels")]
    TooDeep,
}

impl PathError {
    /// The first byte that is wrong, counted from 1.
    pub fn position(&self) -> usize {
        self.offset + 1
    }
}

impl Problem {
    pub(crate) fn at(self, offset: usize) -> PathError {
        PathError { offset, problem: self }
    }
}

/// Checks the length and the encoding of a path or pointer.
pub(crate) fn checked_text(text: &[u8]) -> Result<&str, PathError> {
    if text.len() > PATH_BYTES_MAX {
        return Err(Problem::TooLong.at(PATH_BYTES_MAX));
    }
    str::from_utf8(text).map_err(|error| Problem::Expected("UTF-8").at(error.valid_up_to()))
}
