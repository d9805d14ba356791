//! JSON Patch (RFC 6902).
//!
//! Each step sees the result of the previous one, but a failed patch must change nothing. So the
//! steps edit an overlay of the document, and only their combined changes reach the store.

mod draft;
mod step;

pub use self::draft::FailedStep;
use self::draft::{Draft, StepError};
pub use self::step::InvalidStep;
use self::step::Step;
use crate::budget::STEPS_MAX;
use crate::{Budget, Changes, LimitError, List, Pointer, Text, WorkError};

/// A list of valid steps.
#[derive(Debug)]
pub struct Patch<'t> {
    steps: Vec<Step<'t>>,
    text_bytes: usize,
}

/// Why a patch changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatchError {
    /// The patch is another kind of JSON.
    #[error("a JSON Patch must be an array of operations")]
    NotAnArray,
    /// A step is wrong for every document.
    #[error("step {step} of the patch is invalid: {cause}")]
    Invalid {
        /// The index in the patch, from 0.
        step: usize,
        /// What is wrong.
        cause: InvalidStep,
    },
    /// A step does not fit this document.
    #[error("step {step} of the patch failed: {cause}")]
    Failed {
        /// The index in the patch, from 0.
        step: usize,
        /// What does not fit.
        cause: FailedStep,
    },
    /// The document would exceed a limit after some step.
    #[error(transparent)]
    Limit(LimitError),
    /// The patch is too expensive.
    #[error(transparent)]
    Work(WorkError),
}

impl<'t> Patch<'t> {
    /// Checks the form of every step.
    ///
    /// # Errors
    ///
    /// The text is not a JSON Patch, or has too many steps.
    pub fn parse(patch: &'t Text) -> Result<Self, PatchError> {
        let root = patch.root();
        if !root.is_array() {
            return Err(PatchError::NotAnArray);
        }
        if root.child_count() > Some(STEPS_MAX) {
            return Err(PatchError::Work(WorkError::TooManySteps));
        }
        let steps = root.children().enumerate().map(|(step, value)| {
            if patch.findings.element_with_repeated_name == Some(step) {
                return Err(PatchError::Invalid { step, cause: InvalidStep::RepeatedMember });
            }
            Step::parse(value).map_err(|cause| PatchError::Invalid { step, cause })
        });
        Ok(Self { steps: steps.collect::<Result<_, _>>()?, text_bytes: root.text_bytes() })
    }

    /// Computes the changes that apply the patch to the value at `base`.
    ///
    /// # Errors
    ///
    /// A step fails, or exceeds `bytes_max` or another limit.
    pub fn run(
        &self,
        list: &dyn List,
        base: Pointer<'_>,
        bytes_max: usize,
    ) -> Result<Changes, PatchError> {
        self.run_with_budget(list, base, bytes_max, Budget::new())
    }

    /// As [`Self::run`], with another work limit.
    ///
    /// # Errors
    ///
    /// A step fails, or exceeds `bytes_max` or another limit.
    pub fn run_with_budget(
        &self,
        list: &dyn List,
        base: Pointer<'_>,
        bytes_max: usize,
        budget: Budget,
    ) -> Result<Changes, PatchError> {
        let mut draft = Draft::new(list, base, bytes_max, self.text_bytes, budget);
        for (index, step) in self.steps.iter().enumerate() {
            draft.apply(step).map_err(|error| match error {
                StepError::Failed(cause) => PatchError::Failed { step: index, cause },
                StepError::Limit(error) => PatchError::Limit(error),
                StepError::Work(error) => PatchError::Work(error),
            })?;
        }
        Ok(draft.changes())
    }
}
