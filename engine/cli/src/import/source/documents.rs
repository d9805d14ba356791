//! Reads JSON documents from a running server.
//!
//! DUMP comes first, because the `JSON.GET` of Redis 8.8 rounds some arrays: it prints `[300.25]`
//! as `[300.3]`. `JSON.GET` serves where DUMP is refused, or has an unknown encoding.

use piccolo_json::Text;
use piccolo_rdb::module::{DocumentOrFilter, parse_document};
use piccolo_rdb::payload::{Limits, decode_module};
use piccolo_resp::value;

use crate::import::keys::summary::SkipReason;
use crate::transfer::error::ImportError;
use crate::transfer::remote::bulk;
use crate::transfer::remote::connection::RetryingConnection;

/// The limit for the text also bounds the rest.
const PAYLOAD_LIMITS: Limits = Limits { string_bytes_max: usize::MAX, total_bytes_max: usize::MAX };

/// The text of each document, if it has at most `bytes_max`.
pub(crate) fn read(
    server: &mut RetryingConnection,
    keys: &[&[u8]],
    bytes_max: usize,
) -> Result<Vec<Result<Text, SkipReason>>, ImportError> {
    let decode = |reply: Option<Vec<u8>>| match decode_module(
        value::bulk(&reply?)?,
        PAYLOAD_LIMITS,
        bytes_max,
    ) {
        Ok(Some(DocumentOrFilter::Document(text))) => Some(text),
        _ => None,
    };
    let dumped: Vec<_> = call_each(server, b"DUMP", keys)?.into_iter().map(decode).collect();
    let others = keys.iter().zip(&dumped).filter(|(_, text)| text.is_none());
    let other_keys: Vec<_> = others.map(|(key, _)| *key).collect();
    let mut printed = read_printed(server, &other_keys, bytes_max)?.into_iter();
    let mut next_printed = || printed.next().expect("each key gets a reply");
    Ok(dumped.into_iter().map(|text| text.map_or_else(&mut next_printed, Ok)).collect())
}

/// As [`read`], only with `JSON.GET`.
pub(crate) fn read_printed(
    server: &mut RetryingConnection,
    keys: &[&[u8]],
    bytes_max: usize,
) -> Result<Vec<Result<Text, SkipReason>>, ImportError> {
    let texts = call_each(server, b"JSON.GET", keys)?.into_iter().map(|reply| {
        Ok(match reply {
            None => Err(SkipReason::TooLong(bytes_max)),
            Some(reply) if reply == b"$-1\r\n" || bulk::is_gone(&reply) => Err(SkipReason::Expired),
            Some(reply) => {
                let text =
                    value::bulk(&reply).ok_or_else(|| server.unexpected_reply_error(&reply))?;
                parse_document(text, bytes_max).map_err(|why| SkipReason::of_module(why, bytes_max))
            }
        })
    });
    texts.collect()
}

/// `None` for a reply beyond the socket's limit. No command tells a text's length beforehand.
fn call_each(
    server: &mut RetryingConnection,
    name: &[u8],
    keys: &[&[u8]],
) -> Result<Vec<Option<Vec<u8>>>, ImportError> {
    match (bulk::call_each(server, &[name], keys), keys) {
        (Err(ImportError::NotRedis(_)), [_]) => Ok(vec![None]),
        (Err(ImportError::NotRedis(_)), _) => {
            keys.chunks(1).map(|key| Ok(call_each(server, name, key)?.pop().flatten())).collect()
        }
        (replies, _) => Ok(replies?.into_iter().map(Some).collect()),
    }
}
