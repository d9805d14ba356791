//! Imports function libraries. Like a key, a library replaces one of the same name.

use piccolo_resp::value;
use piccolo_text::plural::count_phrase;

use crate::import::error::ImportError;
use crate::import::remote::connection::RetryingConnection;
use crate::import::remote::info::Info;
use crate::import::remote::socket::{
    encode_command, is_error, is_unknown_command, status_or_error_text,
};
use crate::import::target::Target;

/// Maximum number of skipped libraries that get a note each.
const NOTES_MAX: usize = 16;
/// How much of a library's first line names it in a note.
const QUOTED_BYTES_MAX: usize = 80;

/// Copies the libraries of a server. A server before Redis 7 has none.
pub(crate) fn copy_from(
    source: &mut RetryingConnection,
    info: &Info,
    target: &mut Target,
) -> Result<(), ImportError> {
    let reply = source.call(&[b"FUNCTION", b"LIST", b"WITHCODE"])?;
    if is_error(&reply) {
        let (why, summary) = (status_or_error_text(&reply), &mut target.summary);
        match info.library_count() {
            Some(count @ 1..) => {
                let libraries = count_phrase(count, "function library", "function libraries");
                summary.notes.insert(format!("skipped {libraries}: {why}"));
                summary.has_unreadable_libraries = true;
            }
            None if !is_unknown_command(&reply) => {
                summary.notes.insert(format!("any function libraries are not copied: {why}"));
            }
            _ => {}
        }
    }
    for library in value::array_items(&reply).into_iter().flatten() {
        let fields: Vec<_> =
            value::array_items(library).into_iter().flatten().map(value::bulk).collect();
        let code = fields.chunks(2).find_map(|pair| match pair {
            [Some(b"library_code"), code] => *code,
            _ => None,
        });
        load(Some(code.ok_or_else(|| source.unexpected_reply_error(&reply))?), target)?;
    }
    Ok(())
}

/// Loads a library, or counts it as skipped. `None` stands for a source that was too long to read.
pub(crate) fn load(code: Option<&[u8]>, target: &mut Target) -> Result<(), ImportError> {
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
