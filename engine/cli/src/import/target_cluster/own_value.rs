//! Tells the import's own keys from those of others, after a write with an unknown outcome.

use piccolo_rdb::module::DocumentOrFilter;
use piccolo_rdb::payload::{self, Limits, PayloadError, Value};
use piccolo_resp::client::ServerError;
use piccolo_resp::value;
use piccolo_schema::collection::Kind;
use piccolo_schema::limits::VALUE_BYTES_MAX;

use super::key_write::{Guard, KeyWrite};
use crate::transfer::error::ImportError;
use crate::transfer::progress::unix_millis;
use crate::transfer::remote::connection::RetryingConnection;

/// A hash field that expires this soon may be gone by the target's clock.
const CLOCK_SKEW_MILLIS_MAX: i64 = 1000;
const LIMITS: Limits =
    Limits { string_bytes_max: 4 * VALUE_BYTES_MAX, total_bytes_max: 8 * VALUE_BYTES_MAX };

/// What two payloads of one value have in common, whichever server has encoded them.
#[derive(PartialEq)]
enum Content {
    String(Vec<u8>),
    Elements(Kind, Vec<[Vec<u8>; 2]>),
    Stream { entries: Vec<(u128, Vec<[Vec<u8>; 2]>)>, groups: Vec<(Vec<u8>, u128)>, last_id: u128 },
    Module(DocumentOrFilter),
}

/// Whether the key of a guarded SET or RESTORE has that command's value, or is gone by now.
pub(super) fn is_in_target(
    connection: &mut RetryingConnection,
    write: &KeyWrite,
) -> Result<bool, ImportError> {
    let is_set = write.guard == Guard::SetIfAbsent;
    let reply = connection.call(&[if is_set { b"GET" } else { b"DUMP" }, write.word(1)])?;
    if matches!(ServerError::of_reply(&reply), Some(ServerError::NoPermission { .. })) {
        return Err(connection.unexpected_reply_error(&reply));
    }
    Ok(match value::bulk(&reply) {
        Some(found) if is_set => found == write.word(2),
        Some(found) => are_equal(found, write.word(3), unix_millis()),
        None => reply == b"$-1\r\n",
    })
}

fn are_equal(one: &[u8], other: &[u8], now: i64) -> bool {
    matches!((decode(one, now), decode(other, now)), (Ok(one), Ok(other)) if one == other)
}

fn decode(payload: &[u8], now: i64) -> Result<Content, PayloadError> {
    if let Some(value) = payload::decode_module(payload, LIMITS, VALUE_BYTES_MAX)? {
        return Ok(Content::Module(value));
    }
    Ok(match payload::decode(payload, LIMITS)? {
        Value::String(string) => Content::String(string),
        Value::Collection(reader) => {
            let (kind, mut elements) = (reader.kind(), Vec::new());
            reader.read(|name, value, expiry| {
                if expiry.is_none_or(|at| at > now + CLOCK_SKEW_MILLIS_MAX) {
                    elements.push([name.to_vec(), value.to_vec()]);
                }
                Ok(())
            })?;
            if kind != Kind::List {
                elements.sort_unstable();
            }
            Content::Elements(kind, elements)
        }
        Value::Stream(reader) => {
            let mut entries = Vec::new();
            let state = reader.read(|id, fields| {
                entries.push((id, fields.to_vec()));
                Ok(())
            })?;
            let mut groups: Vec<_> =
                state.groups.into_iter().map(|it| (it.name, it.last_delivered)).collect();
            groups.sort_unstable();
            Content::Stream { entries, groups, last_id: state.last_id }
        }
    })
}
