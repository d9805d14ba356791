//! Bounds the work of paths and patches, which run on a shard's thread without yielding.
//!
//! Work is counted, not timed, so the speed of the machine decides no result. One unit is about
//! the cost of visiting one value: 50 to 100 ns.

use std::time::Duration;

use crate::{Changes, Type, Value, lookup};

/// The most values that one query may select.
pub(crate) const MATCHES_MAX: usize = 1 << 22;
/// The most steps of a JSON Patch.
pub(crate) const STEPS_MAX: usize = 100_000;
/// The bytes that one unit copies or scans.
pub(crate) const BYTES_PER_UNIT: usize = 32;
/// The bytes of a string that one unit decodes, if it may have escapes.
pub(crate) const DECODED_BYTES_PER_UNIT: usize = 16;
/// New pieces are copied several times, and scanned for their summaries.
pub(crate) const WRITTEN_BYTES_PER_UNIT: usize = 16;
/// Skipping any amount of text scans at most two pieces.
const SKIPPED_BYTES_MAX: usize = 2048;
/// The cost of planning one edit.
const EDIT_UNITS: usize = 8;
/// The units that even the smallest document gets.
const BASE_UNITS: usize = 1 << 20;
/// Enough for `$..[?@>1]` on the densest text, `[0,0,...]`, and for about 8 passes over most.
const UNITS_PER_BYTE: usize = 2;
/// One or two seconds. A shard that stalls much longer loses its leases.
const UNITS_MAX: usize = 12 << 20;
/// The time limit that [`UNITS_MAX`] stands for.
const USUAL_TIME_MILLIS: usize = 2000;
/// The most memory for intermediate results that add up, however long a command may take.
const KEPT_BYTES_MAX: usize = 512 << 20;
/// The memory of one edit while its batch is planned.
const EDIT_BYTES: usize = 64;
/// The text of the shortest value, with its comma.
const VALUE_BYTES_MIN: usize = 2;

/// The work that one command may do: an allowance that grows with its input, up to a maximum.
#[derive(Debug, Default)]
pub struct Budget {
    /// The size of the current document, with its patch.
    input_bytes: usize,
    /// The allowance for earlier documents, and for [`Self::spend_extra`].
    extra_units: usize,
    /// What a longer time limit adds to the allowance and to the maximum.
    added_units: usize,
    spent_units: usize,
    /// The memory of intermediate results. Whatever frees some restores the earlier value.
    pub(crate) kept_bytes: usize,
    /// The part of that memory which holds the changes of earlier batches.
    changed_bytes: usize,
    /// The limit on that memory which the node's memory limit sets.
    kept_bytes_max: Option<usize>,
}

/// A path or patch that is valid, but too expensive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WorkError {
    /// The [`Budget`] is spent.
    #[error(
        "the path or patch exceeds the work limit for this document: simplify or split it, or \
         raise --script-time-max"
    )]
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
    /// The intermediate results are too large.
    #[error("the command needs more than {KEPT_BYTES_MAX} bytes of temporary memory: split it")]
    TooMuchMemory,
    /// The intermediate results exceed the limit of [`Budget::within_memory`].
    #[error("the command needs more temporary memory than is free: split it, or raise maxmemory")]
    ExceedsFreeMemory,
}

impl Budget {
    /// A budget of which nothing is spent. It grows with the largest input that it is used on.
    pub fn new() -> Self {
        Self::default()
    }

    /// As [`Self::new`], for a command that may block its shard for `time`. A time below the usual
    /// 2 s changes nothing.
    pub fn for_time(time: Duration) -> Self {
        let added_millis = (time.as_millis() as usize).saturating_sub(USUAL_TIME_MILLIS);
        Self { added_units: added_millis * (UNITS_MAX / USUAL_TIME_MILLIS), ..Self::default() }
    }

    /// Limits the memory of intermediate results. Only half of `bytes` is counted, because a vector
    /// grows by doubling, and a draft copies the changes.
    #[must_use]
    pub fn within_memory(self, bytes: usize) -> Self {
        Self { kept_bytes_max: Some(bytes / 2), ..self }
    }

    /// A copy, for work whose results are dropped.
    #[must_use]
    pub fn for_trial(&self) -> Self {
        Self { ..*self }
    }

    /// Lets the next input add to the allowance of the earlier ones.
    pub fn start_document(&mut self) {
        self.extra_units += std::mem::take(&mut self.input_bytes) * UNITS_PER_BYTE;
    }

    /// Charges for decoding `value`, and its descendants down to `levels` below it.
    ///
    /// # Errors
    ///
    /// The budget is spent.
    pub fn spend_on_decoding(&mut self, value: Value<'_>, levels: usize) -> Result<(), WorkError> {
        let bytes = value.text_bytes();
        self.allow_for(bytes);
        if value.value_type() == Type::String {
            return self.spend(2 + bytes / DECODED_BYTES_PER_UNIT);
        }
        self.spend(2 + 4 * skipping_units(bytes))?;
        let mut children = value.children();
        while let Some(child) = lookup::nth_child(&mut children, 0, self)? {
            self.spend(1)?;
            if levels > 1 {
                self.spend_on_decoding(child, levels - 1)?;
            }
        }
        Ok(())
    }

    /// Charges for `count` edits.
    ///
    /// # Errors
    ///
    /// The budget is spent.
    pub fn spend_on_edits(&mut self, count: usize) -> Result<(), WorkError> {
        self.spend_extra(count * EDIT_UNITS)?;
        self.check_free_memory(count * EDIT_BYTES)
    }

    /// Charges for one of several batches of edits, which bounds their memory too.
    ///
    /// # Errors
    ///
    /// The budget is spent.
    pub fn spend_on_changes(&mut self, changes: &Changes) -> Result<(), WorkError> {
        self.spend_extra(changes.written_bytes() / WRITTEN_BYTES_PER_UNIT)?;
        self.changed_bytes += changes.written_bytes();
        self.keep(changes.written_bytes())
    }

    /// Charges for removing `value`. For a member, that includes moving its object's last one.
    ///
    /// # Errors
    ///
    /// The budget is spent.
    pub fn spend_on_removal(&mut self, value: Value<'_>) -> Result<(), WorkError> {
        if value.name_range().is_none() {
            return self.spend_on_edits(1);
        }
        let later_bytes = value.delimiter_after(usize::MAX).offset() - value.offset();
        self.spend_extra(3 * EDIT_UNITS + skipping_units(later_bytes))
    }

    pub(crate) fn is_unused(&self) -> bool {
        self.spent_units == 0
    }

    pub(crate) fn allow_for(&mut self, input_bytes: usize) {
        self.input_bytes = self.input_bytes.max(input_bytes);
    }

    /// Charges all that `work` spends as [`Self::spend_extra`] does.
    pub(crate) fn with_extra<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let mut wider = Self { extra_units: UNITS_MAX, ..*self };
        let result = work(&mut wider);
        self.extra_units += wider.spent_units - self.spent_units;
        (self.spent_units, self.kept_bytes) = (wider.spent_units, wider.kept_bytes);
        result
    }

    pub(crate) fn spend(&mut self, units: usize) -> Result<(), WorkError> {
        self.spent_units += units;
        let allowance = BASE_UNITS + self.extra_units + self.input_bytes * UNITS_PER_BYTE;
        if self.spent_units > allowance.min(UNITS_MAX) + self.added_units {
            return Err(WorkError::TooMuchWork);
        }
        Ok(())
    }

    /// Charges for work that no simpler path would save. Only the maximum limits it.
    pub(crate) fn spend_extra(&mut self, units: usize) -> Result<(), WorkError> {
        self.extra_units += units;
        self.spend(units)
    }

    /// Charges for the memory of an intermediate result.
    pub(crate) fn keep(&mut self, bytes: usize) -> Result<(), WorkError> {
        self.kept_bytes += bytes;
        if self.kept_bytes > KEPT_BYTES_MAX {
            return Err(WorkError::TooMuchMemory);
        }
        self.check_free_memory(0)
    }

    /// Checks that `bytes` more would be within the limit of [`Self::within_memory`].
    pub(crate) fn check_free_memory(&self, bytes: usize) -> Result<(), WorkError> {
        // One match or edit of each value always fits, and so do changes of twice the document.
        let matched_bytes = self.kept_bytes.saturating_sub(self.changed_bytes) + bytes;
        let excess = matched_bytes.saturating_sub(self.input_bytes / VALUE_BYTES_MIN * EDIT_BYTES)
            + self.changed_bytes.saturating_sub(2 * self.input_bytes);
        if self.kept_bytes_max.is_some_and(|bytes_max| excess > bytes_max) {
            return Err(WorkError::ExceedsFreeMemory);
        }
        Ok(())
    }
}

/// The cost of finding a delimiter that is `bytes` away.
pub(crate) fn skipping_units(bytes: usize) -> usize {
    bytes.min(SKIPPED_BYTES_MAX) / BYTES_PER_UNIT
}

#[cfg(test)]
impl Budget {
    /// A budget with only the part that grows with the input, so that a small document shows what
    /// happens to a large one.
    pub(crate) fn without_base() -> Self {
        Self { spent_units: BASE_UNITS, ..Self::default() }
    }

    /// A budget with a large allowance, but only `units` below the fixed maximum.
    pub(crate) fn below_maximum(units: usize) -> Self {
        Self { input_bytes: 1 << 30, spent_units: UNITS_MAX - units, ..Self::default() }
    }
}
