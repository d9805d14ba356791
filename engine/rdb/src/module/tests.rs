use proptest::prelude::*;

use super::*;
use crate::payload::{Limits, PayloadError, decode_module};
use crate::{Reader, Record, encode, footer};

const FILE: &[u8] = include_bytes!("../../../../tests/data/modules.rdb");
const COMMANDS: &str = include_str!("../../../../tests/data/modules.txt");
const BYTES_MAX: usize = 2000;

type Values = Vec<(Vec<u8>, Result<DocumentOrFilter, Skipped>)>;

fn read_file(file: &[u8], bytes_max: usize) -> Result<Values, crate::RdbError> {
    let (mut reader, mut values) = (Reader::new(file, bytes_max)?.with_modules(), Vec::new());
    while !matches!(reader.record()?, Record::End { .. }) {
        values.extend(reader.take_module());
    }
    Ok(values)
}

fn value_of(key: &str, bytes_max: usize) -> Result<DocumentOrFilter, Skipped> {
    read_file(FILE, bytes_max).unwrap().into_iter().find(|it| it.0 == key.as_bytes()).unwrap().1
}

fn decode(payload: &[u8]) -> Result<DocumentOrFilter, PayloadError> {
    let limits = Limits { string_bytes_max: BYTES_MAX, total_bytes_max: BYTES_MAX };
    decode_module(payload, limits, BYTES_MAX).map(Option::unwrap)
}

fn decode_document(version: u8, encoded: &[u8]) -> Result<DocumentOrFilter, PayloadError> {
    let mut payload = [&b"\x07\x81E\xe2R8\xdf\x91,"[..], &[version, 5]].concat();
    encode::string(encoded, &mut payload);
    payload.push(0);
    footer::append(&mut payload, 14);
    decode(&payload)
}

#[test]
fn documents_of_redis_have_the_text_that_was_set() {
    for line in COMMANDS.lines().filter(|it| it.starts_with("JSON.SET")) {
        let line = line.replace(r"\u00eb", "\u{eb}");
        let words: Vec<_> = line.split(' ').collect();
        assert_eq!(str::from_utf8(value_of(words[1], BYTES_MAX).unwrap().bytes()), Ok(words[3]));
    }
}

#[test]
fn a_document_of_valkey_is_read() {
    // The DUMP of valkey-json for the document 12, whose text is encoded as an integer.
    let payload = b"\x07\x81E\xe2R8\xdf\x91,\x03\x05\xc0\x0c\0P\0r\xec\x0f\xc7g\x03(\xd9";
    assert_eq!(decode(payload).unwrap().bytes(), b"12");
}

#[test]
fn a_filter_is_written_as_redis_writes_it() {
    let payload = value_of("grown", BYTES_MAX).unwrap().to_payload();
    let value = &footer::verify(&payload).unwrap().0[1..];
    assert!(FILE.windows(value.len()).any(|it| it == value));
}

#[test]
fn each_value_survives_its_payload() {
    for (_, value) in read_file(FILE, BYTES_MAX).unwrap() {
        assert_eq!(decode(&value.clone().unwrap().to_payload()), Ok(value.unwrap()));
    }
}

#[test]
fn the_length_limit_of_a_file_skips_documents_but_no_filter() {
    assert!(value_of("bfloat", 10).is_ok() && value_of("fixed", 9).is_ok());
    assert_eq!(value_of("bfloat", 9), Err(Skipped::TooLarge));
}

#[test]
fn auxiliary_data_other_modules_and_later_versions_do_not_stop_a_file() {
    let file = b"REDIS0004\xf7\x81E\xe2R8\xdf\x91,\x03\x02\x02\x05\x01x\0\
        \x07\x01a\x810\x16\xe5\xa2\x89\x82\x14\x04\x02\x01\0\
        \x07\x01b\x81E\xe2R8\xdf\x91,\x05\x02\x01\0\xff";
    let reasons = [Skipped::OtherType("MBbloomCF".into()), Skipped::Encoding(CollectionType::Json)];
    assert!(read_file(file, BYTES_MAX).unwrap().into_iter().map(|it| it.1).eq(reasons.map(Err)));
}

#[test]
fn invalid_documents_are_refused() {
    for (version, encoded, error) in [
        (3, &b"{\"a\":"[..], PayloadError::Damaged),
        (3, &[b'['; 200], Skipped::TooDeep.into()),
        (4, &[0x81; 4000], Skipped::TooDeep.into()),
        (4, b"\x9b\xff\xff\xff\xff\xff\xff\xff\xff\x01", PayloadError::Damaged),
        (4, b"\xa1\x01\x01", PayloadError::Damaged),
        (4, b"\x61\xff", PayloadError::Damaged),
        (4, b"\x01\x01", PayloadError::Damaged),
        (4, b"\xd8\x55\x43abc", PayloadError::Damaged),
        (4, &[&b"\x99\x02\0"[..], &[0xf4; 512]].concat(), PayloadError::TooLarge),
    ] {
        assert_eq!(decode_document(version, encoded), Err(error), "{}", encoded.escape_ascii());
    }
}

proptest! {
    #[test]
    fn a_damaged_file_without_a_checksum_gives_only_valid_values(at in 9..FILE.len(), byte: u8) {
        let mut file = [&FILE[..FILE.len() - 8], &[0; 8]].concat();
        file[at] = byte;
        for value in read_file(&file, BYTES_MAX).into_iter().flatten().flat_map(|it| it.1) {
            let payload = value.to_payload();
            prop_assert_eq!(decode(&payload).unwrap().to_payload(), payload);
        }
    }
}
