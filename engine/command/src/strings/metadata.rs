//! PICCOLO.GETMETA and PICCOLO.SETWITHMETA, with which a RESP client copies a string's metadata.
//!
//! The native protocol stores any bytes as metadata, and a copy must take whatever its source has.
//! So only the length is checked here, and the REST gateway checks what it sends as a header.

use piccolo_schema::limits::META_BYTES_MAX;

use crate::arguments::is_keyword;
use crate::bad_argument::BadArgument;
use crate::call::{Call, HandlerResult, slot};
use crate::events::Event;
use crate::options::{ExpiryUnit, parse_expire_time};
use crate::order::Order;
use crate::row::{Row, commands};

const NOTE: &str = "Not in Redis: see [metadata](../applications/rest.md#metadata-over-resp).";

pub(crate) const ROWS: &[Row] = commands! {
    "piccolo.getmeta" 2 [READONLY FAST] (1 1 1) String "0.6.0" slot!(get),
        "Get the content type and encoding of a string",
        note: NOTE;
    "piccolo.setwithmeta" -4 [WRITE DENYOOM] (1 1 1) String "0.6.0" slot!(set),
        "Set a string with its content type and encoding",
        key_flags: &["OW update"], event: Event::Set, order: Order::WRITE, note: NOTE;
};

/// `key`
#[expect(clippy::unnecessary_wraps, reason = "every handler has this signature")]
fn get(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    match call.keyspace.get(call.key) {
        Some(entry) if !entry.is_collection && !entry.meta.is_empty() => {
            call.reply.bulk(entry.meta);
        }
        _ => call.reply.null(),
    }
    Ok(())
}

/// `key value metadata [PXAT unix-time-milliseconds]`
fn set(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let (args, now) = (call.args, call.keyspace.now());
    let (value, meta) = (args.get(2), args.get(3));
    let expires = match args.len() {
        4 => None,
        6 if is_keyword(args.get(4), "pxat") => {
            let name = "piccolo.setwithmeta";
            Some(parse_expire_time(args.get(5), ExpiryUnit::UnixMillis, now, name)?)
        }
        _ => return Err(BadArgument::Syntax),
    };
    if meta.len() > META_BYTES_MAX {
        return Err(BadArgument::MetadataTooLong);
    }
    if expires.is_some_and(|at| at <= now) {
        call.keyspace.remove(call.key);
    } else {
        call.keyspace.put_meta(call.key, value, meta, expires);
    }
    call.reply.ok();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fixture::slot;

    #[test]
    fn only_a_string_that_was_given_metadata_has_any() {
        slot().assert_replies(&[
            ("PICCOLO.GETMETA k", "$-1"),
            ("RPUSH k a", ":1"),
            ("PICCOLO.GETMETA k", "$-1"),
            (r#"PICCOLO.SETWITHMETA k v "text/css\ngzip""#, "+OK"),
            ("APPEND k w", ":2"),
            ("PICCOLO.GETMETA k", "$13 text/css\ngzip"),
            ("GET k", "$2 vw"),
            ("PICCOLO.SETWITHMETA k v ''", "+OK"),
            ("PICCOLO.GETMETA k", "$-1"),
            ("PICCOLO.SETWITHMETA k v a/b", "+OK"),
            ("SET k v", "+OK"),
            ("PICCOLO.GETMETA k", "$-1"),
        ]);
    }

    #[test]
    fn the_expiry_time_is_replaced_as_by_set() {
        slot().assert_replies(&[
            ("PICCOLO.SETWITHMETA k v a/b pxat 1000001", "+OK"),
            ("PTTL k", ":1"),
            ("PICCOLO.SETWITHMETA k v a/b", "+OK"),
            ("PTTL k", ":-1"),
            ("PICCOLO.SETWITHMETA k v a/b PXAT 1000000", "+OK"),
            ("EXISTS k", ":0"),
        ]);
    }

    #[test]
    fn a_refused_write_changes_nothing() {
        let (mut slot, longest) = (slot(), "x".repeat(META_BYTES_MAX));
        assert_eq!(slot.run(&format!("PICCOLO.SETWITHMETA k old {longest}")), "+OK");
        for (rest, error) in [
            (&format!("{longest}x")[..], "metadata is limited to 255 bytes"),
            ("a/b PXAT", "syntax error"),
            ("a/b PX 5", "syntax error"),
            ("a/b PXAT 5 NX", "syntax error"),
            ("a/b PXAT soon", "value is not an integer"),
            ("a/b PXAT 0", "invalid expire time"),
        ] {
            let reply = slot.run(&format!("PICCOLO.SETWITHMETA k new {rest}"));
            assert!(reply.starts_with(&format!("-ERR {error}")), "{rest}: {reply}");
        }
        slot.assert_replies(&[
            ("GET k", "$3 old"),
            ("PICCOLO.GETMETA k", &format!("$255 {longest}")),
        ]);
    }
}
