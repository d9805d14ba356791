//! Wire compatibility with released versions, which rolling upgrades and old clients need. Fields
//! may be added to the schema, but none may change.
//!
//! Recordings are never regenerated. For a later release, add recordings under that release's name:
//! `PICCOLO_RECORD=1 cargo test -p piccolo-schema --test released` prints them. `structure.txt`
//! only gains lines, and has those of all releases up to 0.7.0.

#![expect(clippy::unwrap_used, reason = "this is a test all through, its helpers included")]

mod clients;
mod links;
mod newer;
mod structure;

use std::fmt::Write as _;

const STRUCTURE: &str = include_str!("structure.txt");
const LINKS: &str = include_str!("links.hex");
const CLIENTS: &str = include_str!("clients.hex");

#[test]
fn no_tag_type_or_offset_of_the_schema_has_changed() {
    let today = structure::today();
    record("structure.txt", || today.iter().fold(String::new(), |all, line| all + line + "\n"));
    let mut changed = String::new();
    for line in STRUCTURE.lines().filter(|line| !today.contains(*line)) {
        let subject = line.split(' ').next().unwrap();
        let now = today.iter().find(|line| line.split(' ').next() == Some(subject));
        let now = now.map_or("it is gone", String::as_str);
        writeln!(changed, "released: {line}\n   today: {now}").unwrap();
    }
    assert!(changed.is_empty(), "add to the schema, and change nothing in it:\n{changed}");
}

#[test]
fn released_link_frames_still_decode() {
    record("links.hex", || hex(&links::written()));
    assert_same(&links::read(&bytes(LINKS)), &links::read(&links::written()));
}

#[test]
fn released_native_protocol_frames_still_decode() {
    record("clients.hex", || hex(&clients::written()));
    assert_same(&clients::read(&bytes(CLIENTS)), &clients::read(&clients::written()));
}

fn assert_same(recorded: &[String], expected: &[String]) {
    assert_eq!(recorded.len(), expected.len());
    for (recorded, expected) in recorded.iter().zip(expected) {
        assert_eq!(recorded, expected, "what was released is understood otherwise");
    }
}

#[expect(clippy::print_stdout, reason = "asked for")]
fn record(file: &str, text: impl FnOnce() -> String) {
    if std::env::var_os("PICCOLO_RECORD").is_some() {
        println!("== {file}\n{}== end", text());
    }
}

/// Lines of 48 bytes.
fn hex(bytes: &[u8]) -> String {
    bytes.chunks(48).fold(String::new(), |mut text, line| {
        for byte in line {
            write!(text, "{byte:02x}").unwrap();
        }
        text + "\n"
    })
}

fn bytes(text: &str) -> Vec<u8> {
    let digits = text.lines().flat_map(|line| line.as_bytes().chunks(2));
    digits.map(|two| u8::from_str_radix(str::from_utf8(two).unwrap(), 16).unwrap()).collect()
}
