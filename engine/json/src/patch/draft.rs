//! Applies the steps of a JSON Patch, one at a time.

use super::step::{Operation, Step};
use crate::budget::{BYTES_PER_UNIT, WRITTEN_BYTES_PER_UNIT};
use crate::equality::Equality;
use crate::pointer::add_child;
use crate::{
    Budget, Changes, Edits, LimitError, List, Overlay, Pointer, PointerError, Text, Value,
    WorkError, lookup,
};

/// What even a small edit may write: pieces, and a node of each level.
const SMALL_EDIT_BYTES_MAX: usize = 4096;
const NO_VALUE: FailedStep = FailedStep::Path(PointerError::NoValue);

/// Why a step does not fit a document.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FailedStep {
    /// The step's `path` does not fit.
    #[error("{0}")]
    Path(PointerError),
    /// The value to move or copy is absent.
    #[error("the document has no value at `from`")]
    NoSource,
    /// A `test` found another value.
    #[error("the tested value differs")]
    NotEqual,
    /// The step would leave no value at all.
    #[error("a patch cannot remove its whole target: delete the target instead")]
    RemovesTarget,
}

#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(super) enum StepError {
    Failed(#[from] FailedStep),
    Limit(#[from] LimitError),
    Work(#[from] WorkError),
}

/// A document after some steps.
pub(super) struct Draft<'a> {
    overlay: Overlay<'a>,
    base: Pointer<'a>,
    bytes_max: usize,
    patch_bytes: usize,
    budget: Budget,
}

impl<'a> Draft<'a> {
    pub(super) fn new(
        list: &'a dyn List,
        base: Pointer<'a>,
        bytes_max: usize,
        patch_bytes: usize,
        budget: Budget,
    ) -> Self {
        Self { overlay: Overlay::new(list), base, bytes_max, patch_bytes, budget }
    }

    pub(super) fn changes(&self) -> Changes {
        self.overlay.changes()
    }

    pub(super) fn apply(&mut self, step: &Step<'_>) -> Result<(), StepError> {
        // The budget grows with the document, so a small patch can `copy` up to any valid size.
        self.budget.allow_for(Value::root(&self.overlay).text_bytes() + self.patch_bytes);
        let path = Pointer(&step.path);
        match &step.operation {
            Operation::Add(new) => self.add(path, *new),
            Operation::Remove => self.remove(path),
            Operation::Replace(new) => self.replace(path, *new),
            Operation::Move { from } if *from == step.path => self.copy_of(path).map(drop),
            Operation::Move { from } => {
                let moved = self.copy_of(Pointer(from))?;
                self.remove(Pointer(from))?;
                self.add(path, Value::of_normalized(moved.as_bytes()))
            }
            Operation::Copy { from } => {
                let copied = self.copy_of(Pointer(from))?;
                self.add(path, Value::of_normalized(copied.as_bytes()))
            }
            Operation::Test(expected) => {
                let (found, budget) = self.find(path)?;
                let is_equal =
                    Equality::Numeric.holds(found.ok_or(NO_VALUE)?, *expected, budget)?;
                if is_equal { Ok(()) } else { Err(FailedStep::NotEqual.into()) }
            }
        }
    }

    fn add(&mut self, path: Pointer<'_>, new: Value<'_>) -> Result<(), StepError> {
        let Some((parent, token)) = path.split_last() else { return self.replace(path, new) };
        self.edit(|edits, target, budget| {
            let parent =
                parent.find(target, budget)?.ok_or(FailedStep::Path(PointerError::NoParent))?;
            match lookup::member(parent, &token, budget)? {
                Some(old) => edits.replace(old, new),
                None => add_child(edits, parent, &token, new).map_err(FailedStep::Path)?,
            }
            Ok(())
        })
    }

    fn remove(&mut self, path: Pointer<'_>) -> Result<(), StepError> {
        if path.is_root() {
            return Err(FailedStep::RemovesTarget.into());
        }
        self.edit(|edits, target, budget| {
            edits.remove(path.find(target, budget)?.ok_or(NO_VALUE)?);
            Ok(())
        })
    }

    fn replace(&mut self, path: Pointer<'_>, new: Value<'_>) -> Result<(), StepError> {
        self.edit(|edits, target, budget| {
            edits.replace(path.find(target, budget)?.ok_or(NO_VALUE)?, new);
            Ok(())
        })
    }

    fn copy_of(&mut self, from: Pointer<'_>) -> Result<Text, StepError> {
        let text = self.find(from)?.0.ok_or(FailedStep::NoSource)?.to_text();
        self.budget.spend(text.as_bytes().len() / BYTES_PER_UNIT)?;
        Ok(text)
    }

    /// Also lends the budget, since the value borrows `self`.
    fn find(&mut self, path: Pointer<'_>) -> Result<(Option<Value<'_>>, &mut Budget), StepError> {
        let target =
            self.base.find(Value::root(&self.overlay), &mut self.budget)?.ok_or(NO_VALUE)?;
        Ok((path.find(target, &mut self.budget)?, &mut self.budget))
    }

    /// Applies the edits that `fill` makes, given the value at `base`.
    fn edit(
        &mut self,
        fill: impl for<'v> FnOnce(&mut Edits<'v>, Value<'v>, &mut Budget) -> Result<(), StepError>,
    ) -> Result<(), StepError> {
        let target =
            self.base.find(Value::root(&self.overlay), &mut self.budget)?.ok_or(NO_VALUE)?;
        let mut edits = Edits::new(&self.overlay, self.bytes_max);
        fill(&mut edits, target, &mut self.budget)?;
        let changes = edits.finish()?;
        let bytes = changes.written_bytes();
        self.budget.spend_extra(bytes.min(SMALL_EDIT_BYTES_MAX) / WRITTEN_BYTES_PER_UNIT)?;
        self.budget.spend(bytes.saturating_sub(SMALL_EDIT_BYTES_MAX) / WRITTEN_BYTES_PER_UNIT)?;
        changes.apply(&mut self.overlay);
        Ok(())
    }
}
