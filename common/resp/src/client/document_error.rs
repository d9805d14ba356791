//! The error codes of the `PICCOLO.JSON.*` commands. As with `MOVED`, a number for programs may
//! follow the code. The rest is a message for people.

use std::fmt;

use super::split_code;

/// Why a command with a JSON Pointer has changed nothing. It is displayed as the error's start.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DocumentError {
    /// A condition does not hold. Has the version of the key, if that exists.
    Unmet(Option<u64>),
    /// The pointer names no value.
    NoValue,
    /// The pointer names no place for a new value.
    NoParent,
    /// The pointer is malformed.
    BadPointer,
    /// The argument is not JSON, from this byte offset on.
    BadJson(u64),
    /// The argument is not a JSON Patch. Has the index of the malformed step, if it has steps.
    BadPatch(Option<u64>),
    /// The step of a JSON Patch with this index does not apply to the document.
    StepFailed(u64),
    /// A limit of size, depth or work is exceeded.
    OverLimit,
}

impl DocumentError {
    /// The error in `text`, and its message; `None` for any other code.
    pub fn parse(text: &[u8]) -> Option<(Self, &[u8])> {
        let (code, details) = split_code(text);
        let (word, after_word) = split_code(details);
        let number = str::from_utf8(word).ok().and_then(|digits| digits.parse().ok());
        let error = match code {
            b"UNMET" => Self::Unmet(number),
            b"NOVALUE" => Self::NoValue,
            b"NOPARENT" => Self::NoParent,
            b"BADPOINTER" => Self::BadPointer,
            b"BADJSON" => Self::BadJson(number?),
            b"BADPATCH" => Self::BadPatch(number),
            b"STEPFAILED" => Self::StepFailed(number?),
            b"OVERLIMIT" => Self::OverLimit,
            _ => return None,
        };
        Some((error, if number.is_some() { after_word } else { details }))
    }
}

impl fmt::Display for DocumentError {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (code, number) = match *self {
            Self::Unmet(version) => ("UNMET", version),
            Self::NoValue => ("NOVALUE", None),
            Self::NoParent => ("NOPARENT", None),
            Self::BadPointer => ("BADPOINTER", None),
            Self::BadJson(offset) => ("BADJSON", Some(offset)),
            Self::BadPatch(step) => ("BADPATCH", step),
            Self::StepFailed(step) => ("STEPFAILED", Some(step)),
            Self::OverLimit => ("OVERLIMIT", None),
        };
        to.write_str(code)?;
        number.map_or(Ok(()), |number| write!(to, " {number}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_read_as_it_was_written() {
        for error in [
            DocumentError::Unmet(None),
            DocumentError::Unmet(Some(u64::MAX)),
            DocumentError::NoValue,
            DocumentError::NoParent,
            DocumentError::BadPointer,
            DocumentError::BadJson(0),
            DocumentError::BadPatch(None),
            DocumentError::BadPatch(Some(2)),
            DocumentError::StepFailed(3),
            DocumentError::OverLimit,
        ] {
            let text = format!("{error} at 7");
            assert_eq!(DocumentError::parse(text.as_bytes()), Some((error, &b"at 7"[..])));
        }
        assert_eq!(DocumentError::parse(b"ERR NOVALUE"), None);
    }
}
