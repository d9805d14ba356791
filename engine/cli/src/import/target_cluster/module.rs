//! Writes a JSON document or a Bloom filter to the target: with one RESTORE if it is small, and
//! otherwise with the commands of its type.

use piccolo_rdb::bloom::Header;
use piccolo_rdb::module::DocumentOrFilter;
use piccolo_resp::client::{Cause, ServerError};
use piccolo_schema::collection::{CHUNK_BYTES_TARGET, CollectionType};

use super::collection::ELEMENT_BYTES_MAX;
use super::key_write::KeyWrite;
use super::stream::StreamSupport;
use super::{KeyCounts, Target};
use crate::import::keys::KeySink as _;
use crate::import::keys::summary::SkipReason;
use crate::transfer::error::ImportError;
use crate::transfer::progress::unix_millis;
use crate::transfer::remote::socket::encode_command;

/// Why the target cannot store this type, if it cannot. Asks once, with a read of `key`.
pub(crate) fn refusal(
    target: &mut Target,
    key: &[u8],
    kind: CollectionType,
) -> Result<Option<SkipReason>, ImportError> {
    let (probe, advice): (&[&[u8]], _) = match kind {
        CollectionType::Json => (&[b"JSON.TYPE", key], "load a JSON module there"),
        // Valkey's module, which has other filters, lacks this command.
        _ => (&[b"BF.SCANDUMP", key, b"0"], "load RedisBloom there"),
    };
    if !target.stores_type.contains_key(kind.name()) {
        let error = ServerError::of_reply(&target.connection.call(probe)?);
        let is_missing = matches!(error, Some(ServerError::Generic(it)) if it != Cause::NoSuchKey);
        target.stores_type.insert(kind.name(), !is_missing);
    }
    Ok((!target.stores_type[kind.name()]).then_some(SkipReason::NotInTarget(kind.name(), advice)))
}

/// Writes the key, and counts it as imported or skipped.
pub(super) fn write(
    target: &mut Target,
    key: &[u8],
    value: &DocumentOrFilter,
    expiry: Option<i64>,
) -> Result<(), ImportError> {
    if let Some(reason) = refusal(target, key, value.collection_type())? {
        target.skip(reason);
        return Ok(());
    }
    let counts = KeyCounts::new(key.len() + value.bytes().len(), expiry);
    if counts.bytes <= CHUNK_BYTES_TARGET
        && !matches!(StreamSupport::of(target, key)?, StreamSupport::Refused(_))
        && let payload = value.to_payload()
        && payload.len() <= target.string_bytes_max
    {
        let write = KeyWrite::restore(target.existing, key, &payload, expiry);
        return target.queue_key_write(write, counts);
    }
    let skip_reason = match value {
        DocumentOrFilter::Document(text) => write_document(target, key, text.as_bytes(), expiry)?,
        DocumentOrFilter::Filter(header, bitmap) => {
            write_filter(target, key, header, bitmap, expiry)?
        }
    };
    target.finish_key(skip_reason, counts)
}

fn write_document(
    target: &mut Target,
    key: &[u8],
    text: &[u8],
    expiry: Option<i64>,
) -> Result<Option<SkipReason>, ImportError> {
    let fits_transaction = text.len() <= ELEMENT_BYTES_MAX;
    let first: &[u8] = if fits_transaction { text } else { b"null" };
    if !create(target, &[b"JSON.SET", key, b".", first], expiry)? {
        return Ok(Some(SkipReason::Exists));
    }
    if fits_transaction {
        return Ok(None);
    }
    target.write_now(encode_command(&[b"JSON.SET", key, b".", text]))?;
    // The key may have expired between the two writes.
    if let Some(at) = expiry {
        target.write_now(encode_command(&[b"PEXPIREAT", key, at.to_string().as_bytes()]))?;
    }
    Ok(None)
}

fn write_filter(
    target: &mut Target,
    key: &[u8],
    header: &Header,
    bitmap: &[u8],
    expiry: Option<i64>,
) -> Result<Option<SkipReason>, ImportError> {
    let (encoded, chunk_bytes) = (header.encode(), CHUNK_BYTES_TARGET.min(target.string_bytes_max));
    if encoded.len() > chunk_bytes {
        return Ok(Some(SkipReason::TooLong(target.string_bytes_max)));
    }
    if !create(target, &[b"BF.LOADCHUNK", key, b"1", &encoded], expiry)? {
        return Ok(Some(SkipReason::Exists));
    }
    let layers = header.layer_ranges().map(|(_, it)| &bitmap[it.start as usize..it.end as usize]);
    let mut cursor = 1;
    for chunk in layers.flat_map(|layer| layer.chunks(chunk_bytes)) {
        cursor += chunk.len();
        if chunk.iter().all(|byte| *byte == 0) {
            continue;
        }
        let request = encode_command(&[b"BF.LOADCHUNK", key, cursor.to_string().as_bytes(), chunk]);
        match target.write_now(request) {
            Err(ImportError::Refused(_, why))
                if ServerError::of(&why) == ServerError::Generic(Cause::NoSuchKey) =>
            {
                let has_expired = expiry.is_some_and(|at| at <= unix_millis());
                return Ok(Some(if has_expired {
                    SkipReason::Expired
                } else {
                    SkipReason::LostByTarget
                }));
            }
            outcome => drop(outcome?),
        }
    }
    Ok(None)
}

/// Creates the key of `command` in a repeatable way. Returns false if the key exists and stays.
fn create(
    target: &mut Target,
    command: &[&[u8]],
    expiry: Option<i64>,
) -> Result<bool, ImportError> {
    let key = command[1];
    let mut commands = encode_command(&[b"DEL", key]);
    commands.push(command);
    if let Some(at) = expiry {
        commands.push(&[b"PEXPIREAT", key, at.to_string().as_bytes()]);
    }
    target.write_first_part(key, KeyWrite::of_commands(target.existing, key, commands))
}
