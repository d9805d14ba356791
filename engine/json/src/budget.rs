//! Bounds the work of paths and patches, which run on a shard's thread without yielding.
//!
//! Work is counted, not timed, so a command has the same result on every machine. One unit is about
//! the cost of visiting one value.

/// The most values that one query may select.
pub(crate) const MATCHES_MAX: usize = 1 << 22;
/// The most steps of a JSON Patch.
pub(crate) const STEPS_MAX: usize = 100_000;
/// The bytes that one unit copies or decodes.
pub(crate) const BYTES_PER_UNIT: usize = 32;
/// The bytes that one unit reads value by value.
pub(crate) const PARSED_BYTES_PER_UNIT: usize = 4;
/// The units that even the smallest document gets.
const BASE_UNITS: usize = 1 << 21;
/// Enough for `$..[?@>1]` on the densest text, `[0,0,...]`, and for about 15 passes over most.
const UNITS_PER_BYTE: usize = 4;

/// The work that one command may do on one document.
#[derive(Debug, Default)]
pub struct Budget {
    input_bytes: usize,
    spent_units: usize,
}

/// A path or patch that is valid, but too expensive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WorkError {
    /// The [`Budget`] is spent.
    #[error("the path or patch exceeds the work limit for this document: simplify or split it")]
    TooMuchWork,
    /// A query selects too many values.
    #[error("the path matches more than {MATCHES_MAX} values: select fewer, as with a slice")]
    TooManyMatches,
    /// A regular expression is too long, too deep, or too large once compiled.
    #[error("the regular expression exceeds the limit of size or depth: simplify it")]
    RegexTooLarge,
    /// A JSON Patch has too many steps.
    #[error("the patch exceeds the limit of {STEPS_MAX} steps: split it")]
    TooManySteps,
}

impl Budget {
    /// A budget of which nothing is spent. It grows with the largest input that it is used on.
    pub fn new() -> Self {
        Self::default()
    }

    pub(crate) fn allow_for(&mut self, input_bytes: usize) {
        self.input_bytes = self.input_bytes.max(input_bytes);
    }

    pub(crate) fn spend(&mut self, units: usize) -> Result<(), WorkError> {
        self.spent_units += units;
        if self.spent_units > BASE_UNITS + self.input_bytes * UNITS_PER_BYTE {
            return Err(WorkError::TooMuchWork);
        }
        Ok(())
    }
}

#[cfg(test)]
impl Budget {
    /// A budget with only the part that grows with the input, so that a small document shows what
    /// happens to the largest one.
    pub(crate) fn without_base() -> Self {
        Self { input_bytes: 0, spent_units: BASE_UNITS }
    }
}
