//! Reads a server's settings.

use piccolo_resp::{number, value};
use piccolo_schema::limits::VALUE_BYTES_MAX;

use super::connection::RetryingConnection;
use crate::transfer::error::ImportError;

/// The longest argument that the server accepts, or the default if it does not tell.
pub(crate) fn string_bytes_max(server: &mut RetryingConnection) -> Result<usize, ImportError> {
    Ok(query_argument_bytes_max(server)?.unwrap_or(usize::MAX).min(VALUE_BYTES_MAX))
}

pub(crate) fn query_argument_bytes_max(
    server: &mut RetryingConnection,
) -> Result<Option<usize>, ImportError> {
    Ok(parse_config_number(&server.call(&[b"CONFIG", b"GET", b"proto-max-bulk-len"])?))
}

/// The number in a reply to `CONFIG GET`.
pub(crate) fn parse_config_number(reply: &[u8]) -> Option<usize> {
    number::parse_i64(value::bulk(value::array_items(reply)?.nth(1)?)?)?.try_into().ok()
}
