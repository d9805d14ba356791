//! Loads function libraries. Like a key, a library replaces one of the same name.

use super::Target;
use crate::transfer::error::ImportError;
use crate::transfer::remote::socket::encode_command;

/// Maximum number of skipped libraries that get a note each.
const NOTES_MAX: usize = 16;
/// How much of a library's first line names it in a note.
const QUOTED_BYTES_MAX: usize = 80;

/// Loads a library, or counts it as skipped.
pub(super) fn load(code: Option<&[u8]>, target: &mut Target) -> Result<(), ImportError> {
    let Some(code) = code.filter(|code| code.len() <= target.string_bytes_max) else {
        skip("skipped a function library that is too long for the target".into(), target);
        return Ok(());
    };
    match target.write_now(encode_command(&[b"FUNCTION", b"LOAD", b"REPLACE", code])) {
        Ok(name) => _ = target.summary.imported_libraries.insert(name),
        Err(ImportError::Refused(_, why)) => {
            let line = code.split(|byte| *byte == b'\n').next().unwrap_or_default();
            let line = line[..line.len().min(QUOTED_BYTES_MAX)].escape_ascii();
            skip(format!("skipped the function library `{line}`: {why}"), target);
        }
        Err(other) => return Err(other),
    }
    Ok(())
}

fn skip(note: String, target: &mut Target) {
    target.summary.skipped_library_count += 1;
    if target.summary.skipped_library_count <= NOTES_MAX {
        target.summary.notes.insert(note);
    }
}
