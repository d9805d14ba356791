//! Tests on RDB files built byte by byte. Files from real servers are read in `tests/system`.

use std::io::BufReader;

use proptest::prelude::*;

use super::crc64;
use super::elements::Element;
use super::error::RdbError;
use super::reader::{Content, Entry, Reader, Record};
use super::stream::Part;

const STRING_BYTES_MAX: usize = 100;
const END: Record = Record::End { verified: true };

fn file(body: &[u8]) -> Vec<u8> {
    let mut bytes = [b"REDIS0012", body, b"\xff"].concat();
    bytes.extend(crc64::extend(0, &bytes).to_le_bytes());
    bytes
}

/// Reads all records through a buffer so small that most numbers span two reads.
fn read(bytes: &[u8]) -> Result<Vec<Record>, RdbError> {
    let mut reader = Reader::new(BufReader::with_capacity(3, bytes), STRING_BYTES_MAX)?;
    let mut records = Vec::new();
    while !matches!(records.last(), Some(Record::End { .. })) {
        records.push(reader.record()?);
    }
    Ok(records)
}

fn without_expiry(content: Content) -> Record {
    Record::Entry(Entry { database: 0, expiry: None, content })
}

/// Generates a string and its encoding, with a length prefix of any width.
fn string() -> impl Strategy<Value = (Vec<u8>, Vec<u8>)> {
    (prop::collection::vec(any::<u8>(), 0..120), 0..4_usize).prop_map(|(bytes, width)| {
        let prefixes: [&[u8]; 4] = [b"", b"\x40", b"\x80\0\0\0", b"\x81\0\0\0\0\0\0\0"];
        let written =
            [prefixes[width.max(bytes.len() / 64)], &[bytes.len() as u8], &bytes].concat();
        (bytes, written)
    })
}

fn records_and_file() -> impl Strategy<Value = (Vec<Record>, Vec<u8>)> {
    prop::collection::vec((0..16_u8, any::<Option<i64>>(), string(), string()), 0..5).prop_map(
        |keys| {
            let (mut records, mut body) = (Vec::new(), Vec::new());
            for (database, expiry, key, value) in keys {
                let ends = expiry.map(|at| [&[252][..], &at.to_le_bytes()].concat());
                body.extend([
                    vec![254, database],
                    ends.unwrap_or_default(),
                    vec![0],
                    key.1,
                    value.1,
                ]);
                let fits = key.0.len().max(value.0.len()) <= STRING_BYTES_MAX;
                let content = if fits { Content::String(key.0, value.0) } else { Content::TooLong };
                records.push(Record::Entry(Entry { database: database.into(), expiry, content }));
            }
            records.push(END);
            (records, file(&body.concat()))
        },
    )
}

proptest! {
    #[test]
    fn what_was_written_is_read((records, file) in records_and_file()) {
        prop_assert_eq!(read(&file).unwrap(), records);
    }

    #[test]
    fn a_file_cut_anywhere_is_truncated((_, file) in records_and_file(), cut: usize) {
        let cut = (cut % file.len()).max(1);
        let read = read(&file[..cut]);
        prop_assert!(matches!(read, Err(RdbError::Truncated(at)) if at == cut as u64));
    }

    #[test]
    fn any_changed_byte_is_noticed((_, mut file) in records_and_file(), at: usize, by in 1_u8..) {
        let at = at % file.len();
        file[at] ^= by;
        prop_assert!(read(&file).is_err());
    }
}

#[test]
fn integer_and_lzf_strings_are_decoded() {
    for (written, value) in [
        (&b"\xc0\x80"[..], "-128"),
        (b"\xc1\x39\x30", "12345"),
        (b"\xc2\0\0\0\x80", "-2147483648"),
        (b"\xc3\x04\x06\x00a\x60\x00", "aaaaaa"),
    ] {
        let records = read(&file(&[b"\0\x01k", written].concat())).unwrap();
        assert_eq!(records, [without_expiry(Content::String("k".into(), value.into())), END]);
    }
}

#[test]
fn an_expiry_applies_only_to_the_next_key_across_other_opcodes() {
    let records = read(&file(b"\xfd\x02\0\0\0\xf8\x05\xf9\xff\x07\0\0\0\x07\0\0\0")).unwrap();
    let first = Entry { database: 0, expiry: Some(2000), content: Content::Other("module") };
    assert_eq!(records, [Record::Entry(first), without_expiry(Content::Other("module")), END]);
}

#[test]
fn old_streams_and_module_types_are_skipped() {
    for (body, name) in [
        (&b"\x0f\x01k\0\0\0\0\x01\x01g\0\0\0\x01\x01c12345678\0"[..], "stream"),
        (b"\xf7\x09\x02\x01\0\x07\x01k\x09\x01\x07\x031234\x0412345678\x05\x01s\0", "module"),
    ] {
        assert_eq!(read(&file(body)).unwrap(), [without_expiry(Content::Other(name)), END]);
    }
}

#[test]
fn the_opcodes_of_redis_enterprise_are_skipped() {
    let records = read(&file(b"\x79\x7f\xff\x6b\x05\0\x01k\x01v")).unwrap();
    assert_eq!(records, [without_expiry(Content::String("k".into(), "v".into())), END]);
}

#[test]
fn a_stream_with_a_wrong_length_is_recounted() {
    let file = file(b"\x0f\x01k\0\x02\x07\0\0");
    let mut reader = Reader::new(&file[..], STRING_BYTES_MAX).unwrap().with_streams();
    reader.record().unwrap();
    let last = std::iter::from_fn(|| reader.stream_part().unwrap()).last();
    assert!(matches!(last, Some(Part::State(state)) if state.entries_added == 0));
    assert_eq!(reader.record().unwrap(), END);
}

#[test]
fn metadata_of_modules_is_skipped_and_its_key_keeps_its_expiry() {
    let body = b"\xfd\x02\0\0\0\xf3\x02NAME\x02\x07\x05\x01s\0MORE\0\0\x01k\x01v";
    let content = Content::String("k".into(), "v".into());
    let entry = Record::Entry(Entry { database: 0, expiry: Some(2000), content });
    assert_eq!(read(&file(body)).unwrap(), [entry, END]);
}

#[test]
fn a_file_without_a_checksum_is_unverified() {
    for bytes in [&b"REDIS0004\xff"[..], b"VALKEY080\xf3\x01j\x01\0\x05\xff\0\0\0\0\0\0\0\0"] {
        assert_eq!(read(bytes).unwrap(), [Record::End { verified: false }]);
    }
}

#[test]
fn version_15_is_read_except_for_its_new_types() {
    let string = without_expiry(Content::String("k".into(), "v".into()));
    assert_eq!(read(b"REDIS0015\0\x01k\x01v\xff\0\0\0\0\0\0\0\0").unwrap()[0], string);
    for code in [29, 30, 31, 32, 242] {
        let result = read(&[&b"REDIS0015"[..], &[code]].concat());
        assert!(matches!(result, Err(RdbError::UnknownType { at: 9, .. })), "{code}");
    }
}

#[test]
fn the_eof_mark_of_a_transfer_is_accepted() {
    assert_eq!(read(&[file(b""), b"5f".repeat(20)].concat()).unwrap(), [END]);
}

#[test]
fn errors_name_why_a_file_is_unreadable() {
    for (bytes, words) in [
        (&b""[..], "is empty"),
        (b"\x1f\x8b\x08", "gzip"),
        (b"*2\r\n$6\r\nSELECT", "AOF"),
        (&[file(b""), b"*2\r\n".to_vec()].concat(), "AOF"),
        (&file(b"").repeat(2), "follows the end marker"),
        (b"key,value\n", "not an RDB file"),
        (b"REDIS0099", "version 99"),
        (b"VALKEY080\x18", "unknown type 24 at byte 9"),
        (&file(b"\0\0\x81\xff\xff\xff\xff\xff\xff\xff\xff"), "truncated or damaged"),
    ] {
        let message = read(bytes).unwrap_err().to_string();
        assert!(message.contains(words), "{message}");
    }
}

/// The elements of a collection of the type `code`, as `name=value@expiry`.
fn elements(code: u8, written: &[u8]) -> Result<String, RdbError> {
    let file = file(&[&[code, 1, b'k'], written].concat());
    let (mut reader, mut all) = (Reader::new(&file[..], STRING_BYTES_MAX)?, Vec::new());
    reader.record()?;
    while let Some(Element::Whole { name, value, expiry }) = reader.element()? {
        let value = value.map_or_else(String::new, |value| format!("={}", value.escape_ascii()));
        let expiry = expiry.map_or_else(String::new, |at| format!("@{at}"));
        all.push(format!("{}{value}{expiry}", name.escape_ascii()));
    }
    assert_eq!(reader.record()?, END);
    Ok(all.join(" "))
}

/// Encodes a ziplist as an RDB string. The back offsets are dummies: the reader only goes forward.
fn ziplist(entries: &[&[u8]]) -> Vec<u8> {
    let body = entries.join(&0);
    let bytes = body.len() as u8 + 12;
    [&[bytes, bytes, 0, 0, 0, 10, 0, 0, 0, entries.len() as u8, 0, 0], &body[..], b"\xff"].concat()
}

#[test]
fn collections_of_old_servers_are_read() {
    let pair = ziplist(&[b"\x01a", b"\xfd"]);
    let numbers = [&b"\xfe\x80"[..], b"\xc0\0\x01", b"\xf0\0\0\x80", b"\xd0\0\0\0\x01"];
    let wide = [&b"\x40\x01a"[..], b"\x80\0\0\0\x01b", b"\xe0\0\0\0\0\x01\0\0\0"];
    for (code, written, expected) in [
        (1, &b"\x02\x01a\xc0\x01"[..], "a 1"),
        (3, b"\x03\x01a\x031.5\x01b\xfe\x01c\xff", "a=1.5 b=inf c=-inf"),
        (9, b"\x11\x02\x01a\x01\x02b??\xfe\x01\0\0\0c\0\0\xff", "a=b c="),
        (10, &ziplist(&numbers), "-128 256 -8388608 16777216"),
        (10, &ziplist(&wide), "a b 4294967296"),
        (12, &pair, "a=12.0"),
        (13, &pair, "a=12"),
        (14, &[&[2], &pair[..], &pair].concat(), "a 12 a 12"),
        (22, b"\x02\x07\x01a\x01b\0\x01c\x01d", "a=b@7 c=d"),
        (23, b"\x0d\x0d\0\0\0\x03\0\x01\x01\x02\x01\x07\x01\xff", "1=2@7"),
    ] {
        assert_eq!(elements(code, written).unwrap(), expected);
    }
}

#[test]
fn a_corrupt_collection_is_an_error_despite_a_valid_checksum() {
    for (code, written, what) in [
        (3, &b"\x01\x01a\xfd"[..], "a score that is no number"),
        (12, &ziplist(&[b"\x01a", b"\x03nan"]), "the same, packed"),
        (13, &ziplist(&[b"\x01a"]), "a field without a value"),
        (10, &ziplist(&[b"\x09a"]), "a string beyond the end"),
        (11, b"\x08\0\0\0\0\x01\0\0\0", "integers without a width"),
        (20, b"\x09\x09\0\0\0\x02\0\x01\x01\xff", "a wrong count"),
        (20, b"\x09\x09\0\0\0\x01\0\x01\x02\xff", "a wrong length behind an entry"),
        (20, b"\x09\x08\0\0\0\x01\0\x01\x01\xff", "a wrong size"),
        (18, b"\x01\x03\x01a", "an unknown node"),
    ] {
        let result = read(&file(&[&[code, 1, b'k'], written].concat()));
        assert!(matches!(result, Err(RdbError::Damaged { .. })), "{what}");
    }
}
