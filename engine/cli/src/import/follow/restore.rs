//! Gives the target's keys and hash fields their original [expiry times](super::expiry). Running it
//! again changes nothing.

use piccolo_resp::value;

use super::applier::database_size;
use super::expiry;
use crate::import::connection::RetryingConnection;
use crate::import::content::{Item, Read};
use crate::import::error::ImportError;
use crate::import::keys;
use crate::import::progress::Progress;
use crate::import::sides::Sides;
use crate::import::socket::encode_command;

/// Scans the target. Hashes are read only if `has_field_expiry`.
pub(in crate::import) fn restore_expiry(
    sides: &Sides,
    has_field_expiry: bool,
) -> Result<(), ImportError> {
    let mut target = sides.connect_target();
    for database in sides.databases().targets() {
        target.select(database);
        let size @ 1.. = database_size(&mut target)? else { continue };
        let mut progress = Progress::start("restoring TTLs", size as u64);
        keys::scan(&mut target, None, |target, keys| {
            progress.advance(keys.len(), keys.len() as u64);
            restore_keys(target, keys)
        })?;
        if has_field_expiry {
            keys::scan(&mut target, Some("hash"), restore_fields)?;
        }
    }
    Ok(())
}

fn restore_keys(target: &mut RetryingConnection, keys: &[&[u8]]) -> Result<(), ImportError> {
    let times = keys::query(target, &[b"PEXPIRETIME"], keys, value::integer)?;
    let requests = keys.iter().zip(times).filter_map(|(key, time)| {
        let time = expiry::original(time)?.to_string();
        Some(encode_command(&[b"PEXPIREAT", key, time.as_bytes()]))
    });
    keys::write(target, &requests.collect::<Vec<_>>())
}

fn restore_fields(target: &mut RetryingConnection, keys: &[&[u8]]) -> Result<(), ImportError> {
    let first = |_, bytes| Read::first(b"hash", bytes, true);
    keys::read(target, keys, first, |target, items| {
        let requests = items.iter().filter_map(|(at, item)| {
            let Item::Field { name, expiry: Some(time), .. } = item else { return None };
            let time = expiry::original(*time)?.to_string().into_bytes();
            Some(encode_command(&[b"HPEXPIREAT", keys[*at], &time, b"FIELDS", b"1", name]))
        });
        keys::write(target, &requests.collect::<Vec<_>>())
    })
}
