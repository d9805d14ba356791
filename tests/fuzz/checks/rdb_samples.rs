//! RDB files written by newer servers than the redis-server that the tests run.

use piccolo_rdb::{Content, Element, Entry, Reader, Record};

/// Written by redis-server 8.8.0. Both hashes have a field with a TTL. The stream has a group, a
/// message that was given back and an idempotent producer. The array has each kind of element.
const REDIS: &str = "\
    524544495330303134fa0972656469732d76657205382e382e30fa0a72656469732d62697473c040fa056374696d65\
    c279a52d6bfa08757365642d6d656dc2f8cf1000fa08616f662d62617365c000fe00fb0a011c016105010000030178\
    05030568656c6c6f06010c000000000000000702000000000000f83f08001861616161616262626263636364646464\
    656565666768696a12046c69737401020c0c00000002008161020101ff14037365740d0d0000000200816102816202\
    ff18056c6172676500d8c32cbb03000002010161c001000162c0021b01730110000000000000000100000000000000\
    01c3353c113c0000001400030100010101816102000102200a05000181620204200a4000a00a0cf49b614eaaa20100\
    0009dfff0240130101ff0381000001a2aa4e619c000101000003010167020202020000000000000001000000000000\
    00019c614eaaa201000001000000000000000200000000000000020000000000000000010101639c614eaaa2010000\
    9c614eaaa2010000010000000000000001000000000000000101000000000000000200000000000000024064406401\
    017001016981000001a2aa4e619c0001000005706c61696e0568656c6c6f00067061636b6564c30937016161e02a00\
    0161621905736d616c6c00d8c32cbb0300001d1d00000006008161020101f400d8c32cbb0300000981620202010001\
    fffc00d8c32cbb0300000003696e74c1393011047a7365740f0f000000020081610283312e3504ffff38bea4adf0f6\
    0c5b";
/// Written by valkey-server 9.1.0, after the same commands as far as it supports them.
const VALKEY: &str = "\
    56414c4b4559303830fa0a76616c6b65792d76657205392e312e30fa0a72656469732d62697473c040fa056374696d\
    65c27aa52d6bfa08757365642d6d656dc2b8a71200fa08616f662d62617365c000fe00fb090112046c69737401020c\
    0c00000002008161020101ff15017301100000000000000001000000000000000128280000000f0002010001010181\
    6102000102010001000181620204010201010101018162020401ff0202020101000002010167020202020000000000\
    000001000000000000000190654eaaa2010000010000000000000002000000000000000290654eaaa2010000010101\
    6390654eaaa201000090654eaaa2010000020000000000000001000000000000000100000000000000020000000000\
    00000216056c61726765020161c00100d8c32cbb0300000162c002ffffffffffffffff0005706c61696e0568656c6c\
    6ffc00d8c32cbb0300000003696e74c1393000067061636b6564c30937016161e02a0001616214037365740d0d0000\
    000200816102816202ff11047a7365740f0f000000020081610283312e3504ff1605736d616c6c020161c00100d8c3\
    2cbb0300000162c002ffffffffffffffffff1142d2d7a1865e1b";

pub(crate) fn files() -> [Vec<u8>; 2] {
    [REDIS, VALKEY].map(|hex| {
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("two digits");
        (0..hex.len()).step_by(2).map(byte).collect()
    })
}

#[test]
fn files_of_newer_servers_are_read_to_their_checksums() {
    let name = |record: &Record| match record {
        Record::Entry(Entry { content: Content::Other(name), .. }) => *name,
        Record::Entry(Entry { content: Content::String(..), .. }) => "string",
        Record::Entry(Entry { content: Content::Collection(_, kind), .. }) => kind.name(),
        Record::End { verified: true } => "end",
        other => panic!("{other:?}"),
    };
    let found = files().map(|file| {
        let mut names: Vec<_> = crate::rdb::records(&file[..]).unwrap().iter().map(name).collect();
        names.sort_unstable();
        names.join(" ")
    });
    let both = "end hash hash list set stream string string string zset";
    assert_eq!(found, [&format!("array {both}"), both]);
}

#[test]
fn hash_fields_are_read_with_their_expiry() {
    for file in files() {
        let (mut reader, mut found) = (Reader::new(&file[..], 100).unwrap(), Vec::new());
        while !matches!(reader.record().unwrap(), Record::End { .. }) {
            while let Some(Element::Whole { name, value, expiry }) = reader.element().unwrap() {
                found.extend(expiry.map(|at| (name, value, at)));
            }
        }
        assert_eq!(found, vec![("a".into(), Some("1".into()), 4_102_444_800_000); 2]);
    }
}
