//! Parses one operation of a JSON Patch.

use std::borrow::Cow;

use crate::{PathError, Pointer, Value};

/// `path` and `from` are valid pointers.
#[derive(Debug)]
pub(super) struct Step<'t> {
    pub(super) path: Cow<'t, str>,
    pub(super) operation: Operation<'t>,
}

#[derive(Debug)]
pub(super) enum Operation<'t> {
    Add(Value<'t>),
    Remove,
    Replace(Value<'t>),
    Move { from: Cow<'t, str> },
    Copy { from: Cow<'t, str> },
    Test(Value<'t>),
}

/// Why a step is wrong for every document.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidStep {
    /// The step is not an object with a known `op`.
    #[error("it must be an object whose `op` is add, remove, replace, move, copy or test")]
    UnknownOperation,
    /// The operation needs a `value`.
    #[error("it needs a `value`")]
    MissingValue,
    /// The named member is absent, or is not a string.
    #[error("it needs a JSON Pointer as a string in `{0}`")]
    MissingPointer(&'static str),
    /// The named member is not a valid pointer.
    #[error("in `{0}`, {1}")]
    BadPointer(&'static str, PathError),
    /// The `path` of a `move` is inside its `from`.
    #[error("it moves a value into itself")]
    MovesIntoItself,
    /// Two members have the same name, so parsers disagree on the step (RFC 6902, A.13).
    #[error("it has two members with the same name")]
    RepeatedMember,
}

impl<'t> Step<'t> {
    pub(super) fn parse(step: Value<'t>) -> Result<Self, InvalidStep> {
        let value = || step.member("value").ok_or(InvalidStep::MissingValue);
        let operation = match step.member("op").and_then(Value::as_str).as_deref() {
            Some("add") => Operation::Add(value()?),
            Some("remove") => Operation::Remove,
            Some("replace") => Operation::Replace(value()?),
            Some("move") => Operation::Move { from: pointer(step, "from")? },
            Some("copy") => Operation::Copy { from: pointer(step, "from")? },
            Some("test") => Operation::Test(value()?),
            _ => return Err(InvalidStep::UnknownOperation),
        };
        let path = pointer(step, "path")?;
        if let Operation::Move { from } = &operation
            && Pointer(from).is_ancestor_of(Pointer(&path))
        {
            return Err(InvalidStep::MovesIntoItself);
        }
        Ok(Self { path, operation })
    }
}

fn pointer<'t>(step: Value<'t>, name: &'static str) -> Result<Cow<'t, str>, InvalidStep> {
    let text =
        step.member(name).and_then(Value::as_str).ok_or(InvalidStep::MissingPointer(name))?;
    Pointer::parse(text.as_bytes()).map_err(|error| InvalidStep::BadPointer(name, error))?;
    Ok(text)
}
