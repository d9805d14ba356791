//! Loads function libraries. Like a key, a library of the same name is kept or replaced.

use piccolo_command::function::library_name;
use piccolo_resp::value;

use super::{ExistingKeys, Target};
use crate::transfer::error::ImportError;
use crate::transfer::remote::connection::RetryingConnection;
use crate::transfer::remote::content::property;
use crate::transfer::remote::socket::encode_command;

/// Maximum number of skipped libraries that get a note each.
const NOTES_MAX: usize = 16;
/// How much of a library's first line names it in a note.
const QUOTED_BYTES_MAX: usize = 80;

pub(crate) struct Library {
    pub(crate) name: Vec<u8>,
    pub(crate) code: Vec<u8>,
}

/// Loads a library, or counts it as skipped.
pub(super) fn load(code: Option<&[u8]>, target: &mut Target) -> Result<(), ImportError> {
    let Some(code) = code.filter(|code| code.len() <= target.string_bytes_max) else {
        skip("skipped a function library that is too long for the target".into(), target);
        return Ok(());
    };
    let request = match target.existing {
        ExistingKeys::Keep => encode_command(&[b"FUNCTION", b"LOAD", code]),
        ExistingKeys::Replace => encode_command(&[b"FUNCTION", b"LOAD", b"REPLACE", code]),
    };
    match target.write_now(request) {
        Ok(name) => target.summary.imported_libraries.extend(value::bulk(&name).map(Vec::from)),
        Err(ImportError::Refused(_, why)) => count_refused(code, &why, target)?,
        Err(other) => return Err(other),
    }
    Ok(())
}

/// The libraries of a server whose names match `pattern`, unless it refuses to list them.
pub(crate) fn list(
    server: &mut RetryingConnection,
    pattern: &[u8],
) -> Result<Vec<Library>, ImportError> {
    let reply = server.call(&[b"FUNCTION", b"LIST", b"LIBRARYNAME", pattern, b"WITHCODE"])?;
    let library = |item: &[u8]| {
        let text = |name| property(item, name).and_then(value::bulk).map(Vec::from);
        Some(Library { name: text("library_name")?, code: text("library_code")? })
    };
    Ok(value::array_items(&reply).into_iter().flatten().filter_map(library).collect())
}

/// An equal library is no conflict: each master of a cluster has it, and a retry finds it.
fn count_refused(code: &[u8], why: &str, target: &mut Target) -> Result<(), ImportError> {
    let existing = match library_name(code).filter(|_| target.existing == ExistingKeys::Keep) {
        Some(name) => list(&mut target.connection, name)?.into_iter().find(|it| it.name == name),
        None => None,
    };
    match existing {
        Some(it) if it.code == code => _ = target.summary.imported_libraries.insert(it.name),
        Some(it) => _ = target.summary.existing_libraries.insert(it.name),
        None => {
            let line = code.split(|byte| *byte == b'\n').next().unwrap_or_default();
            let line = line[..line.len().min(QUOTED_BYTES_MAX)].escape_ascii();
            skip(format!("skipped the function library `{line}`: {why}"), target);
        }
    }
    Ok(())
}

fn skip(note: String, target: &mut Target) {
    target.summary.skipped_library_count += 1;
    if target.summary.skipped_library_count <= NOTES_MAX {
        target.summary.notes.insert(note);
    }
}
