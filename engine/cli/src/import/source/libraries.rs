//! Reads the function libraries of a running server.

use piccolo_resp::value;
use piccolo_text::plural::count_phrase;

use crate::import::keys::KeySink;
use crate::transfer::error::ImportError;
use crate::transfer::remote::connection::RetryingConnection;
use crate::transfer::remote::content::property;
use crate::transfer::remote::info::Info;
use crate::transfer::remote::socket::{is_error, is_unknown_command, status_or_error_text};

/// Copies the libraries of a server. A server before Redis 7 has none.
pub(crate) fn copy_from(
    source: &mut RetryingConnection,
    info: &Info,
    sink: &mut impl KeySink,
) -> Result<(), ImportError> {
    let reply = source.call(&[b"FUNCTION", b"LIST", b"WITHCODE"])?;
    if is_error(&reply) {
        let (why, summary) = (status_or_error_text(&reply), sink.summary());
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
        let code = property(library, "library_code").and_then(value::bulk);
        sink.library(Some(code.ok_or_else(|| source.unexpected_reply_error(&reply))?))?;
    }
    Ok(())
}
