//! Reads the expiry times of hash fields from a running server.

use piccolo_resp::value;

use crate::transfer::error::ImportError;
use crate::transfer::remote::connection::RetryingConnection;
use crate::transfer::remote::content::field_expiry_request;
use crate::transfer::remote::info::Info;
use crate::transfer::remote::socket::{is_unavailable, is_wrong_type};

/// Whether the selected database of the source must be asked for them. If it has such fields but
/// refuses the command, the import thus fails instead of making them permanent.
pub(crate) fn is_needed(source: &mut RetryingConnection, info: &Info) -> Result<bool, ImportError> {
    let reply = source.call(&[b"HPEXPIRETIME", b"any", b"FIELDS", b"1", b"any"])?;
    Ok(!is_unavailable(&reply) || info.hashes_with_field_ttl(source.database()) > 0)
}

/// For each page, given as its key and its fields with their values, the numbers that
/// `HPEXPIRETIME` returns. `None` if the key has changed its type.
pub(crate) fn read(
    source: &mut RetryingConnection,
    pages: &[(&[u8], Vec<&[u8]>)],
) -> Result<Vec<Option<Vec<i64>>>, ImportError> {
    let nonempty = pages.iter().filter(|(_, strings)| !strings.is_empty());
    let requests = nonempty.map(|(key, strings)| field_expiry_request(key, strings));
    let mut replies = source.call_all(&requests.collect::<Vec<_>>())?.into_iter();
    let times = pages.iter().map(|(_, strings)| {
        if strings.is_empty() {
            return Ok(Some(Vec::new()));
        }
        let reply = replies.next().unwrap_or_default();
        let items = value::array_items(&reply).into_iter().flatten();
        match items.filter_map(value::integer).collect::<Vec<_>>() {
            times if 2 * times.len() == strings.len() => Ok(Some(times)),
            _ if is_wrong_type(&reply) => Ok(None),
            _ => Err(source.unexpected_reply_error(&reply)),
        }
    });
    times.collect()
}
