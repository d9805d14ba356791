//! The metadata of strings: the content types that Piccolo stores for REST.

use piccolo_resp::value;

use super::bulk;
use super::connection::RetryingConnection;
use super::info::Info;
use super::socket::is_unavailable;
use crate::transfer::error::ImportError;

const READ_COMMAND: &[u8] = b"PICCOLO.GETMETA";

/// Whether the server is Piccolo, and lets this user read metadata.
pub(crate) fn is_available(
    server: &mut RetryingConnection,
    info: &Info,
) -> Result<bool, ImportError> {
    Ok(info.is_piccolo() && !is_unavailable(&server.call(&[READ_COMMAND, b"any"])?))
}

/// Each key's metadata, which is empty if it has none.
pub(crate) fn read(
    server: &mut RetryingConnection,
    keys: &[&[u8]],
) -> Result<Vec<Vec<u8>>, ImportError> {
    bulk::query(server, &[READ_COMMAND], keys, |reply| match reply {
        b"$-1\r\n" => Some(Vec::new()),
        _ => value::bulk(reply).map(Vec::from),
    })
}
