//! Gives each error the code by which the gateway chooses a status.

use std::fmt::Display;

use piccolo_json::{LimitError, ParseError, PatchError, PathError, PointerError, WorkError};
use piccolo_resp::Reply;
use piccolo_resp::client::DocumentError;

use crate::bad_argument::BadArgument;
use crate::call::HandlerResult;

/// Why a command has changed nothing.
pub(super) enum Failure {
    /// The reply is null.
    NoKey,
    /// The text of an error that starts with a [`DocumentError`].
    Coded(String),
    Common(BadArgument),
}

impl Failure {
    fn new(code: DocumentError, message: impl Display) -> Self {
        Self::Coded(format!("{code} {message}"))
    }

    pub(super) fn no_value() -> Self {
        Self::new(DocumentError::NoValue, "the document has no value at this pointer")
    }

    pub(super) fn unmet(version: Option<u64>) -> Self {
        Self::new(DocumentError::Unmet(version), "the condition does not hold")
    }

    pub(super) fn of_text(error: &ParseError, input: &[u8]) -> Self {
        if error.is_too_deep() {
            return LimitError::TooDeep.into();
        }
        let lines = input.split_inclusive(|byte| *byte == b'\n');
        let line_start: usize = lines.take(error.line().saturating_sub(1)).map(<[u8]>::len).sum();
        let offset = (line_start + error.column()).saturating_sub(1);
        Self::new(DocumentError::BadJson(offset as u64), format_args!("invalid JSON: {error}"))
    }

    pub(super) fn write(self, reply: &mut Reply<'_>) -> HandlerResult {
        match self {
            Self::NoKey => reply.null_array(),
            Self::Coded(text) => reply.error(&text),
            Self::Common(error) => return Err(error),
        }
        Ok(())
    }
}

impl From<BadArgument> for Failure {
    fn from(error: BadArgument) -> Self {
        Self::Common(error)
    }
}

impl From<PathError> for Failure {
    fn from(error: PathError) -> Self {
        Self::new(DocumentError::BadPointer, error)
    }
}

impl From<PointerError> for Failure {
    fn from(error: PointerError) -> Self {
        Self::new(DocumentError::NoParent, error)
    }
}

impl From<LimitError> for Failure {
    fn from(error: LimitError) -> Self {
        Self::new(DocumentError::OverLimit, error)
    }
}

impl From<WorkError> for Failure {
    fn from(error: WorkError) -> Self {
        Self::new(DocumentError::OverLimit, error)
    }
}

impl From<PatchError> for Failure {
    fn from(error: PatchError) -> Self {
        let code = match error {
            PatchError::Invalid { step, .. } => DocumentError::BadPatch(Some(step as u64)),
            PatchError::Failed { step, .. } => DocumentError::StepFailed(step as u64),
            PatchError::Limit(_) | PatchError::Work(_) => DocumentError::OverLimit,
            PatchError::NotAnArray => DocumentError::BadPatch(None),
        };
        Self::new(code, error)
    }
}
