//! Tests of compressed streams against a sorted map of their elements.

use std::collections::BTreeMap;

use piccolo_ring::group::Cursor;
use piccolo_schema::ids::{ClusterId, Version};
use proptest::collection::vec;
use proptest::prelude::*;

use super::StreamItem;
use crate::collection::testing::{use_real_pages, use_small_pages};
use crate::collection::{Editor, Element, InverseOperations, Kind, Operation, OwnedCollection};
use crate::{KeyHasher, Tables};

const HASHER: KeyHasher = KeyHasher::new(ClusterId(7));
const PREFIXES: [&[u8]; 7] = [b"\x01", b"\x01", b"\x04g", b"\x05g", b"\x01\0", b"\x02", b""];
const VALUES: &str = "0 -0 00 01 1 -1 +1 - 63 64 1.5 1e3 12a  9223372036854775807 \
    9223372036854775808 -9223372036854775808 -999999999999999999 9999999999999999999 \
    18446744073709551616";

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

/// Mostly the name of an entry or a pending entry; a few are too short or too long for that.
fn name(prefix: usize, number: u64) -> Vec<u8> {
    let id = match number % 29 {
        0 => [u64::MAX - number / 100, u64::MAX],
        1 => [1 << 63, number],
        _ => [number / 3 * 50, number % 3],
    };
    let mut name = [PREFIXES[prefix], id.map(u64::to_be_bytes).as_flattened()].concat();
    match number % 97 {
        2 => name.push(0),
        3 => _ = name.pop(),
        4 => name.truncate(PREFIXES[prefix].len()),
        _ => {}
    }
    name
}

/// Mostly packed fields; a few are long, malformed, or have a needlessly long varint.
fn value(number: usize) -> Vec<u8> {
    let mut packed = Vec::new();
    for value in VALUES.split(' ').skip(number % 20).take(number % 4) {
        let name = if number.is_multiple_of(2) { number.to_string() } else { "field".into() };
        Element { name: name.as_bytes(), value: value.as_bytes() }.write(&mut packed);
    }
    match number % 199 {
        0 => packed.push(9),
        1 => packed.extend(b"\x82\x00a"),
        2 => packed.extend(b"\x03\x00a"),
        3 => Element { name: &vec![1; number * 9], value: b"" }.write(&mut packed),
        4 => Element { name: b"", value: &vec![1; number * 9] }.write(&mut packed),
        _ => {}
    }
    packed
}

fn pair(item: StreamItem<'_>) -> (Vec<u8>, Vec<u8>) {
    let buffer = &mut Vec::new();
    let Element { name, value } = item.to_element(buffer);
    (name.into(), value.into())
}

fn check(owned: &OwnedCollection, model: &Model) {
    let (stream, pairs) = (owned.read().as_stream(), Vec::from_iter(model.clone()));
    assert_eq!(stream.items_from(b"").map(pair).collect::<Vec<_>>(), pairs);
    let middle = pairs.len() / 3..pairs.len() - pairs.len() / 5;
    assert!(stream.range_back(middle.clone()).map(pair).eq(pairs[middle].iter().rev().cloned()));
    let (mut expected, mut encoded, mut place) = (Vec::new(), Vec::new(), Some(0));
    for (name, value) in model {
        Operation::Set(Element { name, value }).write(&mut expected);
    }
    while let Some(from) = place {
        place = owned.read().encode_as_operations(from, encoded.len() + 999, &mut encoded);
    }
    assert_eq!(encoded, expected);
    if let Some(large) = owned.read().large {
        large.elements.check();
        let bytes: usize = model.iter().map(|(name, value)| name.len() + value.len()).sum();
        assert_eq!(large.stream.as_ref().unwrap().uncompressed_bytes, bytes);
    }
}

fn edit(action: u8, name: Vec<u8>, number: usize, editor: &mut Editor<'_>, model: &mut Model) {
    let (stream, index) = (editor.read().as_stream(), model.range(..name.clone()).count());
    assert_eq!(stream.count_before(&name), index);
    assert_eq!(stream.get(&name).map(|it| pair(it).1).as_ref(), model.get(&name));
    let next = stream.items_from(&name).next().map(|it| pair(it).0);
    assert_eq!(next.as_ref(), model.keys().nth(index));
    match action {
        0 => {
            editor.cut(index..index + number % 7);
            let names: Vec<_> = model.keys().skip(index).take(number % 7).cloned().collect();
            model.retain(|name, _| !names.contains(name));
        }
        1 | 2 => assert_eq!(editor.remove(&name), model.remove(&name).is_some()),
        _ => assert_eq!(
            editor.set(&name, &value(number)),
            model.insert(name, value(number)).is_none()
        ),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn a_stream_and_its_replica_keep_any_bytes(
        has_real_pages: bool,
        bursts in vec((0..8_u8, 0..PREFIXES.len(), 300..600_u64, -3..4_i64, 1..90_i64), 0..30),
    ) {
        if has_real_pages { use_real_pages() } else { use_small_pages() }
        let [mut owned, mut replica] = [Kind::Stream; 2].map(OwnedCollection::new);
        let mut model = Model::new();
        for (action, prefix, first, stride, count) in bursts {
            let mut operations = Vec::new();
            let mut editor = Editor::new(&mut owned, &HASHER, Some(&mut operations));
            for step in 0..count {
                let name = name(prefix, first.wrapping_add_signed(step * stride));
                let number = (first as usize + (step * count) as usize) % 1000;
                edit(action, name, number, &mut editor, &mut model);
            }
            Editor::new(&mut replica, &HASHER, None).replay(&operations).unwrap();
            check(&owned, &model);
            check(&replica, &model);
        }
    }
}

/// A stream of about 2,400 elements, whose records are many times longer than its pages.
fn compressible_stream() -> (OwnedCollection, Model) {
    use_real_pages();
    let (mut owned, mut model) = (OwnedCollection::new(Kind::Stream), Model::new());
    let mut fields = Vec::new();
    Element { name: &[b'f'; 500], value: b"1" }.write(&mut fields);
    for id in 0..2000_u128 {
        model.insert([PREFIXES[0], &id.to_be_bytes()].concat(), fields.clone());
    }
    model.extend((5..200).flat_map(|it| [2, 5].map(|at| (name(at, it), value(it as usize)))));
    let mut editor = Editor::new(&mut owned, &HASHER, None);
    for (name, value) in &model {
        editor.set(name, value);
    }
    (owned, model)
}

#[test]
fn the_undo_log_of_a_trim_stays_compressed() {
    for cut in [0..1999_usize, 63..129, 64..128, 70..102, 1000..2300, 1..9999, 0..9999] {
        let (mut owned, model) = compressible_stream();
        let bytes = owned.read().bytes();
        let mut inverse = InverseOperations::begin(owned.read()).unwrap();
        let mut editor = Editor::new(&mut owned, &HASHER, None).with_undo_log(Some(&mut inverse));
        let mut neighbors = model.keys().skip(cut.start.saturating_sub(2));
        editor.set(neighbors.next().unwrap(), b"before");
        editor.cut(cut.clone());
        editor.set(neighbors.next().unwrap(), b"after");
        assert!(inverse.bytes() < 2 * bytes, "{cut:?}: {} for {bytes} bytes", inverse.bytes());
        check(&inverse.apply(Some(owned), HASHER), &model);
    }
}

#[test]
fn a_chunk_is_limited_by_its_records_and_not_by_the_memory_of_its_stream() {
    let (mut tables, mut chunk) = (Tables::new(), Vec::new());
    tables.put_collection(HASHER.hash(b"s"), b"s", compressible_stream().0, None, Version::ZERO);
    let next = tables.write_chunk(&HASHER, Cursor::START, tables.bytes(), &mut chunk);
    assert!(next.is_some() && chunk.len() < 2 * tables.bytes(), "{} bytes", chunk.len());
}

#[test]
fn a_truncated_or_reversed_range_or_one_of_another_kind_is_refused() {
    for (kind, operation, is_valid) in [
        (Kind::Stream, &b"\x09\x03\x01ab"[..], true),
        (Kind::Stream, b"\x09\x03\x01a", false),
        (Kind::Stream, b"\x09\x03\x01ba", false),
        (Kind::Hash, b"\x09\x03\x01ab", false),
    ] {
        let replayed =
            Editor::new(&mut OwnedCollection::new(kind), &HASHER, None).replay(operation);
        assert_eq!(replayed.is_some(), is_valid, "{operation:?}");
    }
}
