//! Tests of patches: their encoding, their size, and replicas that apply them.

use piccolo_ring::group::Cursor;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::PatchTarget::{Field, Index};
use super::*;
use crate::Tables;
use crate::collection::CollectionType::{Bloom, Json, SortedSet};
use crate::collection::Editor;
use crate::keyspace::Keyspace;
use crate::replica_testing::{Group, HASHER, Rng, fill, receive};

/// The patch from `old` to `new`, which must give `new`.
fn patch(target: PatchTarget<'_>, old: &[u8], new: &[u8]) -> Option<Vec<u8>> {
    let (mut encoded, mut result) = (Vec::new(), Vec::new());
    if !ElementPatch::write(target, old, new, &mut encoded) {
        assert!(encoded.is_empty());
        return None;
    }
    let (kind, mut rest) =
        (if matches!(target, Index(_)) { Json } else { Bloom }, PackedElements(&encoded));
    let read = ElementPatch::read(kind, &mut rest).unwrap();
    assert_eq!((read.target, read.apply(Some(old), &mut result)), (target, Ok(true)));
    assert_eq!((&result[..], rest.0), (new, &[][..]));
    assert!(
        (0..encoded.len()).all(|end| {
            ElementPatch::read(kind, &mut PackedElements(&encoded[..end])).is_none()
        })
    );
    Some(encoded)
}

/// Overwrites, inserts or removes a few bytes in a few places. Few values make bytes repeat.
fn mutated(old: &[u8], rng: &mut Rng) -> Vec<u8> {
    let mut new = old.to_vec();
    for _ in 0..rng.below(5) {
        let start = rng.below(new.len() + 1);
        let end = new.len().min(start + rng.below(6));
        let count = [end - start, rng.below(6), rng.below(90)][rng.below(3)];
        let values = 1 << rng.below(9);
        new.splice(start..end, (0..count).map(|_| rng.below(values) as u8));
    }
    new
}

#[test]
fn the_stored_format_stays_the_same() {
    let text =
        patch(Index(3), br#"{"a":9,"text":"long","b":1}"#, br#"{"a":10,"text":"long","b":2}"#);
    assert_eq!(text.unwrap(), b"\x0a\x03\x1b\x05\x0a\x0110\x13\x052");
    assert_eq!(patch(Field(b"f"), b"", b"\0\0\0\0\0\0\0x").unwrap(), b"\x0a\x02f\0\x07\x05x");
}

#[test]
fn separate_changes_in_repetitive_text_take_a_few_bytes_each() {
    let text = |y: &dyn Fn(usize) -> String| {
        let item =
            |id| format!(r#"{{"id":{id},"name":"item {id}","pos":{{"x":7,"y":{}}}}},"#, y(id));
        (0..20).map(item).collect::<String>().into_bytes()
    };
    let changes: [fn(usize) -> [String; 2]; 4] = [
        |id| [id, id + 1].map(|it| it.to_string()),
        |id| [99, [100, 9][id % 2]].map(|it| it.to_string()),
        |id| [format!("0.{id}000000000000004"), format!("1.{id}")],
        |id| [format!("\"{}\"", id.to_string().repeat(99)), "0".to_owned()],
    ];
    for change in changes {
        let [old, new] = [0, 1].map(|side| text(&|id| change(id)[side].clone()));
        let bytes = patch(Index(0), &old, &new).unwrap().len();
        assert!(bytes <= 20 * 8, "{bytes} bytes for {:?}", change(1));
    }
}

#[test]
fn a_changed_summary_takes_a_few_bytes() {
    let summary = |bytes: u32| [bytes, bytes / 6, 1, 0x0002_0200].map(u32::to_le_bytes).concat();
    let node = |grown: &[u32]| -> Vec<u8> {
        (0..40).flat_map(|at| summary(900 + 7 * u32::from(grown.contains(&at)))).collect()
    };
    for grown in [&[39][..], &[0, 17], &[3, 4, 5, 30]] {
        assert!(patch(Index(0), &node(&[]), &node(grown)).unwrap().len() <= 4 + 8 * grown.len());
    }
}

#[test]
fn an_unrelated_or_very_long_element_gets_no_patch() {
    assert_eq!(patch(Index(0), &[1; 900], &[2; 900]), None);
    let long = vec![0; ELEMENT_BYTES_MAX + 1];
    for target in [Index(0), Field(b"f")] {
        assert!(patch(target, &long[2..], &long[1..]).is_some());
        assert_eq!(patch(target, &long[1..], &long), None);
    }
}

#[test]
fn a_patch_skips_an_absent_element_and_refuses_another_base() {
    let encoded = patch(Field(b"f"), b"abcdefgh", b"abcdefgX").unwrap();
    let read = ElementPatch::read(Bloom, &mut PackedElements(&encoded)).unwrap();
    assert_eq!(read.apply(None, &mut Vec::new()), Ok(false));
    assert_eq!(read.apply(Some(b"abc"), &mut Vec::new()), Err(NotARecord));
    assert_eq!(ElementPatch::read(CollectionType::Hash, &mut PackedElements(&encoded)), None);
}

fn edit(editor: &mut Editor<'_>, rng: &mut Rng) {
    let (stored, name) = (editor.read(), format!("{:0200}", rng.below(40)).into_bytes());
    let index = rng.below(stored.len() + 1);
    let string = stored.at(index).map_or(&name[..], |it| it.name).to_vec();
    match (stored.collection_type(), rng.below(8)) {
        (_, 0) => editor.cut(index..index + rng.below(9)),
        (Json, 1..4) => editor.insert(index, &string),
        (Json, _) => editor.replace(index, &mutated(&string, rng)),
        (Bloom, _) => {
            let new = mutated(stored.get(&name).unwrap_or(&[0; 99]), rng);
            editor.set(&name, &new);
        }
        _ => _ = editor.set_score(&name[rng.below(2) * 190..], rng.below(3) as f64 - 1.0),
    }
}

fn edit_key(keyspace: &mut Keyspace<'_>, kind: CollectionType, rng: &mut Rng) {
    let edits = |editor: &mut Editor<'_>| (0..rng.below(6)).for_each(|_| edit(editor, rng));
    keyspace.alter_of_type(keyspace.key(b"k"), kind, edits).unwrap();
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_patch_turns_any_element_into_the_new_one(seed: u32, old in vec(0..3_u8, 0..400)) {
        let (mut rng, mut old) = (Rng(seed.into()), old);
        for _ in 0..20 {
            let new = mutated(&old, &mut rng);
            for target in [Index(300), Field(b"name")] {
                prop_assert!(patch(target, &old, &new).is_none_or(|it| it.len() < new.len() + 9));
            }
            old = new;
        }
    }

    #[test]
    fn any_bytes_are_refused_or_give_a_bounded_element(steps in vec(any::<u8>(), 0..12)) {
        let (encoded, mut new) = ([b"\x0a\0\x03", &steps[..]].concat(), Vec::new());
        if let Some(read) = ElementPatch::read(Json, &mut PackedElements(&encoded)) {
            prop_assert_eq!(read.apply(Some(b"old"), &mut new), Ok(true));
            prop_assert!(new.len() <= ELEMENT_BYTES_MAX + steps.len());
        }
    }

    /// Sorted sets are here for their range removals, which also depend on what a replica has.
    #[test]
    fn followers_and_snapshots_equal_the_leader_after_direct_and_prepared_edits(
        kind in select(&[Json, Bloom, SortedSet]),
        seed: u32,
    ) {
        let mut group = Group::default();
        group.execute(HASHER, |it| fill(it, it.key(b"k"), Some(kind)));
        let (mut rng, mut copy, mut cursor) = (Rng(seed.into()), Tables::new(), Cursor::START);
        for round in 0..80 {
            let change = if round % 2 == 0 {
                group.execute(HASHER, |it| edit_key(it, kind, &mut rng))
            } else {
                let (before, mut prepared) = (group.leader.digest(&HASHER), Vec::new());
                group.execute(HASHER, |keyspace| {
                    let run = |it: &mut Keyspace<'_>| edit_key(it, kind, &mut rng);
                    let tentative = keyspace.run_tentatively(&[], &mut None, run).unwrap();
                    prepared = tentative.records.unwrap();
                });
                prop_assert_eq!(group.leader.digest(&HASHER), before);
                group.execute(HASHER, |it| it.apply_records(&prepared).unwrap())
            };
            let mut records = change.records_behind_cursor(&group.leader, &HASHER, cursor);
            let next = group.leader.write_chunk(&HASHER, cursor, 500, &mut records);
            receive(&mut copy, HASHER, &records);
            cursor = next.unwrap_or(Cursor::START);
            let digest = group.leader.digest(&HASHER);
            prop_assert_eq!(group.follower.digest(&HASHER), digest);
            if next.is_none() {
                prop_assert_eq!(std::mem::take(&mut copy).digest(&HASHER), digest);
            }
        }
    }
}
