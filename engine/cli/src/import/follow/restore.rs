//! Gives the target's keys and hash fields their original [expiry times](expiry). Running it again
//! changes nothing.

use piccolo_resp::value;

use crate::import::keys::expiry;
use crate::import::sides::Sides;
use crate::transfer::error::ImportError;
use crate::transfer::progress::Progress;
use crate::transfer::remote::bulk;
use crate::transfer::remote::connection::RetryingConnection;
use crate::transfer::remote::content::{Item, Read};
use crate::transfer::remote::info::Info;
use crate::transfer::remote::socket::encode_command;

/// Scans the target. Hashes are read only if `has_field_expiry`.
pub(in crate::import) fn restore_expiry(
    sides: &Sides,
    has_field_expiry: bool,
) -> Result<(), ImportError> {
    let mut target = sides.connect_target();
    for database in sides.databases().existing_targets(&Info::fetch(&mut target)?) {
        target.select(database);
        let size @ 1.. = bulk::database_size(&mut target)? else { continue };
        let mut progress = Progress::start("restoring TTLs", size as u64);
        bulk::scan(&mut target, None, |target, keys| {
            progress.advance(keys.len(), keys.len() as u64);
            restore_keys(target, keys)
        })?;
        if has_field_expiry {
            bulk::scan(&mut target, Some("hash"), restore_fields)?;
        }
    }
    Ok(())
}

fn restore_keys(target: &mut RetryingConnection, keys: &[&[u8]]) -> Result<(), ImportError> {
    let times = bulk::query(target, &[b"PEXPIRETIME"], keys, value::integer)?;
    let requests = keys.iter().zip(times).filter_map(|(key, time)| {
        let time = expiry::original(time)?.to_string();
        Some(encode_command(&[b"PEXPIREAT", key, time.as_bytes()]))
    });
    bulk::write(target, &requests.collect::<Vec<_>>())
}

fn restore_fields(target: &mut RetryingConnection, keys: &[&[u8]]) -> Result<(), ImportError> {
    let first = |_, bytes| Read::first(b"hash", bytes, true);
    bulk::read(target, keys, first, |target, items| {
        let requests = items.iter().filter_map(|(at, item)| {
            let Item::Field { name, expiry: Some(time), .. } = item else { return None };
            let time = expiry::original(*time)?.to_string().into_bytes();
            Some(encode_command(&[b"HPEXPIREAT", keys[*at], &time, b"FIELDS", b"1", name]))
        });
        bulk::write(target, &requests.collect::<Vec<_>>())
    })
}
