//! Tests of collections against a model: a simple list of their elements.

use std::ops::Range;

use piccolo_schema::ids::ClusterId;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::block::Block;
use super::element::{PackedElements, PackedScore, leading_u64};
use super::page::Page;
use super::{
    Collection, CollectionType, Editor, Element, Kind, OwnedCollection, SmallOrLarge, StreamItem,
};
use crate::KeyHasher;

const HASHER: KeyHasher = KeyHasher::new(ClusterId(7));
const SCORES: [f64; 8] = [f64::NEG_INFINITY, -1.5, -0.0, 0.0, 5e-324, 0.1, 3.0, f64::INFINITY];

type Pair = (Vec<u8>, Vec<u8>);

/// The operation, the number of its name, and a number for its other arguments.
type Step = (u8, usize, usize);

/// Usually a short string; some are too long for an index to copy, and a few are empty or longer
/// than a page.
fn text(number: usize) -> Vec<u8> {
    let usual = if number.is_multiple_of(4) { 14 } else { 1 };
    number.to_string().repeat([0, 40, 300, 900].get(number % 61).copied().unwrap_or(usual)).into()
}

fn pairs<'a>(elements: impl Iterator<Item = Element<'a>>) -> Vec<Pair> {
    elements.map(|element| (element.name.to_vec(), element.value.to_vec())).collect()
}

fn stream_pairs<'a>(items: impl Iterator<Item = StreamItem<'a>>) -> Vec<Pair> {
    items.flat_map(|item| pairs([item.to_element(&mut Vec::new())].into_iter())).collect()
}

/// The elements at these indices, and the same as they are read backward.
fn read_range(read: Collection<'_>, indices: Range<usize>) -> [Vec<Pair>; 2] {
    if read.layout() == Kind::Stream {
        // Only the other kinds clamp a range themselves.
        let indices = indices.start.min(read.len())..indices.end.min(read.len());
        let stream = read.as_stream();
        [stream_pairs(stream.range(indices.clone())), stream_pairs(stream.range_back(indices))]
    } else {
        [pairs(read.range(indices.clone())), pairs(read.range_back(indices))]
    }
}

fn read_all(read: Collection<'_>) -> Vec<Pair> {
    match read.layout() {
        Kind::Stream => stream_pairs(read.as_stream().items_from(b"")),
        _ => pairs(read.iter()),
    }
}

fn read_value(read: Collection<'_>, name: &[u8]) -> Option<Vec<u8>> {
    match read.layout() {
        Kind::Stream => stream_pairs(read.as_stream().get(name).into_iter()).pop().map(|it| it.1),
        _ => read.get(name).map(Vec::from),
    }
}

fn score((name, value): &Pair) -> f64 {
    Element { name, value }.score()
}

fn edit_list((action, name, number): Step, editor: &mut Editor<'_>, model: &mut Vec<Pair>) {
    let (name, index) = (text(name), [0, model.len(), number % (model.len() + 1)][number % 3]);
    let removed = index..model.len().min(index + [number % 12, 1, 0][usize::from(action.min(2))]);
    match action {
        0 => editor.cut(removed.clone()),
        1 => editor.replace(index, &name),
        _ => editor.insert(index, &name),
    }
    model.splice(removed, (action > 0).then_some((name, Vec::new())));
}

fn edit_named((action, name, number): Step, editor: &mut Editor<'_>, model: &mut Vec<Pair>) {
    if editor.read().layout() == Kind::SortedSet && action == 0 && number % 4 == 0 {
        model.sort_by(|a, b| (score(a), &a.0).partial_cmp(&(score(b), &b.0)).unwrap());
        let start = name % (model.len() + 1);
        model.drain(start..model.len().min(start + number % 11));
        return editor.cut(start..start + number % 11);
    }
    let name = text(name);
    let old = model.iter().position(|pair| pair.0 == name).map(|at| model.remove(at));
    assert_eq!(read_value(editor.read(), &name).as_ref(), old.as_ref().map(|old| &old.1));
    let value = match editor.read().layout() {
        _ if action < 2 => return assert_eq!(editor.remove(&name), old.is_some()),
        Kind::SortedSet => {
            let (old, new) = (old.as_ref().map(score), SCORES[number % SCORES.len()]);
            let is_large = editor.read().is_large();
            assert_eq!(editor.set_score(&name, new), old);
            let new = if is_large { new } else { new + 0.0 };
            PackedScore::from(old.filter(|_| old == Some(new)).unwrap_or(new)).to_vec()
        }
        Kind::Hash | Kind::Stream => {
            assert_eq!(editor.set(&name, &text(number)), old.is_none());
            text(number)
        }
        Kind::Set | Kind::List => {
            assert_eq!(editor.add(&name), old.is_none());
            Vec::new()
        }
    };
    model.push((name, value));
}

fn check(owned: &OwnedCollection, mut model: Vec<Pair>) {
    if let SmallOrLarge::Large(large) = &owned.0 {
        large.elements.check();
        large.by_score.iter().for_each(|index| index.check(&large.elements));
    }
    let read = owned.read();
    Collection::prefetch_all([None, Some(&b""[..]), Some(b"77")].into_iter().map(|it| (read, it)));
    let mut all = read_all(read);
    for start in (0..all.len() + 2).step_by(5) {
        let part: Vec<_> = all.iter().skip(start).take(9).cloned().collect();
        let reversed = part.iter().rev().cloned().collect();
        assert_eq!(read_range(read, start..start + 9), [part, reversed]);
    }
    match read.layout() {
        Kind::List => {}
        Kind::Stream => {
            model.sort();
            for (index, (name, _)) in model.iter().enumerate() {
                assert_eq!(read.as_stream().count_before(name), index);
            }
        }
        Kind::Hash | Kind::Set => {
            all.sort();
            model.sort();
        }
        Kind::SortedSet => {
            model.sort_by(|a, b| (score(a), &a.0).partial_cmp(&(score(b), &b.0)).unwrap());
            check_ranks(read, &model);
        }
    }
    assert_eq!((read.len(), all), (model.len(), model));
}

fn check_ranks(read: Collection<'_>, model: &[Pair]) {
    for (index, (name, _)) in model.iter().enumerate() {
        assert_eq!(read.rank(name), Some(index));
    }
    for limit in SCORES {
        let below = model.partition_point(|pair| score(pair) < limit);
        assert_eq!(read.partition_point(|element| element.score() < limit), below);
        assert_eq!(read.score_partition_point(|score| score < limit), below);
        assert_eq!(pairs(read.iter_from(|element| element.score() < limit)), model[below..]);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn a_collection_and_its_replica_match_a_model_as_they_grow_and_shrink(
        kind in select(CollectionType::ALL),
        hash_bits in select(&[u64::MAX, 7 << 61, 0]),
        steps in vec((0..8_u8, 0..300_usize, 0..1000_usize), 0..500),
    ) {
        let hasher = HASHER.with_hash_mask(hash_bits);
        let [mut owned, mut replica] = [kind; 2].map(OwnedCollection::of_type);
        let edit = if kind.layout() == Kind::List { edit_list } else { edit_named };
        let removals: Vec<_> = steps.iter().map(|step| (0, step.1, step.2)).collect();
        let mut model = Vec::new();
        for steps in [steps, removals].concat().chunks(50) {
            let mut operations = Vec::new();
            let mut editor = Editor::new(&mut owned, &hasher, Some(&mut operations));
            for step in steps {
                edit(*step, &mut editor, &mut model);
            }
            check(&owned, model.clone());
            Editor::new(&mut replica, &hasher, None).replay(&operations).unwrap();
            prop_assert_eq!(read_all(replica.read()), read_all(owned.read()));
        }
    }
}

#[test]
fn a_scan_visits_each_lasting_element_once_while_others_come_and_go() {
    let (mut owned, hasher) = (OwnedCollection::new(Kind::Set), HASHER.with_hash_mask(0xff << 56));
    let mut editor = Editor::new(&mut owned, &hasher, None);
    let stay: Vec<_> = (0..1000_u16).map(|number| number.to_be_bytes().to_vec()).collect();
    assert!(stay.iter().all(|name| editor.add(name)));
    let (mut visited, mut cursor) = (Vec::new(), 0);
    for round in 1_u32.. {
        cursor = editor.read().scan(cursor, 10, |member| visited.push(member.name.to_vec()));
        for other in 20 * round..20 * round + 20 {
            editor.add(&other.to_be_bytes());
            editor.remove(&(other / 2).to_be_bytes());
        }
        if cursor == 0 {
            assert!(round > 50);
            break;
        }
    }
    visited.retain(|name| name.len() == 2);
    visited.sort();
    assert_eq!(visited, stay);
}

#[test]
fn truncated_operations_or_those_of_another_kind_are_refused() {
    let refused: [(Kind, &[u8]); 6] = [
        (Kind::Hash, b"\x01\x04a"),
        (Kind::Hash, b"\x05\x00\x01"),
        (Kind::List, b"\x01\x02a"),
        (Kind::List, b"\x05\xff\xff\xff\xff\xff\xff\xff\x01\x01"),
        (Kind::Set, b"\x01\x03\x01ab"),
        (Kind::SortedSet, b"\x01\x03\x02a\x7f\xf8"),
    ];
    for (kind, operations) in refused {
        let mut owned = OwnedCollection::new(kind);
        assert_eq!(Editor::new(&mut owned, &HASHER, None).replay(operations), None);
        assert!(owned.read().is_empty());
    }
}

#[test]
fn a_stream_is_sent_once_however_much_comes_and_goes_in_another_section() {
    let mut owned = OwnedCollection::new(Kind::Stream);
    let mut editor = Editor::new(&mut owned, &HASHER, None);
    assert!((0..200).all(|number| editor.add(&[1, number])));
    let mut place = Some(0);
    for _ in 0..200 {
        place = editor.read().encode_as_operations(place.unwrap(), 1, &mut Vec::new());
        assert!(editor.add(&[4]) && editor.remove(&[4]));
    }
    assert_eq!(place, None);
}

#[test]
fn a_block_finds_the_same_page_whichever_pages_are_likely() {
    let mut pages = vec![Page::default(); 6];
    pages.iter_mut().zip(1..).for_each(|(page, sort_key)| page.sort_key = sort_key);
    let block = Block { pages: pages.into(), ..Block::default() };
    for likely in (0..6).flat_map(|start| (start + 1..=6).map(move |end| start..end)) {
        let found = (0..8).map(|key| block.search(likely.clone(), |page| page.sort_key <= key));
        assert!(found.eq([0, 0, 1, 2, 3, 4, 5, 5]), "{likely:?}");
    }
}

#[test]
fn leading_bytes_of_any_length_are_padded_with_zeros() {
    for len in 0..10 {
        let (bytes, mut padded) = (&b"\xf1234567\xf89"[..len], [0; 10]);
        padded[..len].copy_from_slice(bytes);
        assert_eq!(leading_u64(bytes).to_be_bytes(), padded[..8]);
    }
}

#[test]
fn a_spliced_element_equals_an_appended_one_for_each_varint_length() {
    let bytes = vec![7; 1 << 14];
    let lengths = [0, 1, 63, 64, 127, 128, (1 << 13) - 1, 1 << 13, 1 << 14];
    for (name, value) in lengths.iter().flat_map(|name| lengths.map(|value| (*name, value))) {
        let (element, mut packed) =
            (Element { name: &bytes[..name], value: &bytes[..value] }, vec![]);
        element.write(&mut packed);
        assert!(PackedElements(&packed).eq([element]));
        for replaced in [0, packed.len() - 1, packed.len(), packed.len() + 9] {
            let mut run = [b"ab", &vec![9; replaced][..], b"yz"].concat();
            element.splice_into(2..2 + replaced, &mut run);
            assert_eq!(run, [b"ab", &packed[..], b"yz"].concat());
        }
    }
}
