//! Fuzzes the RDB reader. The result must not depend on how the input is split, no string may
//! exceed the limit, and nothing may panic.

use std::io::{BufRead, BufReader};

use piccolo_rdb::payload::{self, Limits, PayloadError, Value};
use piccolo_rdb::{Content, Entry, Reader, Record, footer};

const STRING_BYTES_MAX: usize = 1000;

pub(crate) fn check(bytes: &[u8]) {
    let Some((&cut, rest)) = bytes.split_first() else { return };
    // Prepend a header, so that the fuzzer need not guess one.
    let header: &[u8] = match cut % 4 {
        0 => b"REDIS0014",
        1 => b"VALKEY080",
        _ => b"",
    };
    let (file, step) = ([header, rest].concat(), usize::from(cut / 4) + 1);
    let in_chunks = BufReader::with_capacity(step, &file[..]);
    assert_eq!(records(&file[..]), records(in_chunks), "cut every {step} bytes");
    _ = check_payload(rest.to_vec(), if cut % 2 == 0 { 14 } else { 80 });
}

/// Decodes the bytes as the value in a payload of DUMP, whose checksum is right.
fn check_payload(mut bytes: Vec<u8>, version: u16) -> Result<(), PayloadError> {
    footer::append(&mut bytes, version);
    let limits = Limits { string_bytes_max: STRING_BYTES_MAX, total_bytes_max: 1 << 16 };
    let mut total_bytes = 0;
    let mut count = |string: &[u8]| {
        total_bytes += string.len();
        assert!(string.len() <= STRING_BYTES_MAX && total_bytes <= limits.total_bytes_max);
        Ok(())
    };
    if let Some(value) = payload::decode_module(&bytes, limits, STRING_BYTES_MAX)? {
        return count(value.bytes());
    }
    match payload::decode(&bytes, limits)? {
        Value::String(string) => count(&string),
        Value::Collection(elements) => {
            elements.read(|name, value, _| count(name).and(count(value)))
        }
        Value::Stream(stream) => {
            stream.read(|_, fields| fields.iter().flatten().try_for_each(|it| count(it))).map(drop)
        }
    }
}

pub(crate) fn records(file: impl BufRead) -> Result<Vec<Record>, String> {
    let reader = Reader::new(file, STRING_BYTES_MAX).map_err(|error| error.to_string())?;
    let mut reader = reader.with_streams().with_modules();
    let mut records = Vec::new();
    while !matches!(records.last(), Some(Record::End { .. })) {
        let record = reader.record().map_err(|error| error.to_string())?;
        if let Record::Entry(Entry { content: Content::String(key, value), .. }) = &record {
            assert!(key.len().max(value.len()) <= STRING_BYTES_MAX);
        }
        records.push(record);
    }
    Ok(records)
}
