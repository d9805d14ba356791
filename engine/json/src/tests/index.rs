//! The index finds what a scan finds, and reads few pieces. In tests, every object is wide.

use std::cell::Cell;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use proptest::collection::vec;
use proptest::prelude::*;

use super::model::{Model, capacities, join, models, parse, strings, to_list};
use super::paths::path;
use super::reading::check;
use crate::scan::Scanner;
use crate::split::Capacity;
use crate::summary::Summary;
use crate::tree::pack_root;
use crate::{
    Budget, DocumentIndex, Edits, List, ListMut, Overlay, Patch, Pointer, RemovalOrder, Value,
};

/// A list with an index, as the store has it.
#[derive(Clone)]
pub(super) struct Indexed {
    pub(super) elements: Vec<Vec<u8>>,
    index: DocumentIndex,
    reads: Cell<usize>,
}

impl Indexed {
    pub(super) fn new(elements: Vec<Vec<u8>>) -> Self {
        Self { elements, index: DocumentIndex::new(None), reads: Cell::new(0) }
    }

    /// Changes as few elements as possible, as a `COPY` onto a similar document does.
    fn edit_to(&mut self, new: &[Vec<u8>]) {
        for (position, element) in new.iter().enumerate() {
            match self.elements[position..].iter().take(3).position(|it| it == element) {
                Some(0) => {}
                Some(skipped) => self.cut(position..position + skipped),
                None if element.len() % 2 == 0 && position < self.elements.len() => {
                    self.replace(position, element);
                }
                None => self.insert(position, element),
            }
        }
        self.cut(new.len()..self.elements.len());
    }
}

impl List for Indexed {
    fn element_count(&self) -> usize {
        self.elements.len()
    }

    fn element(&self, index: usize) -> &[u8] {
        self.reads.update(|reads| reads + 1);
        self.elements.element(index)
    }

    fn document_index(&self) -> Option<&DocumentIndex> {
        Some(&self.index)
    }
}

impl ListMut for Indexed {
    fn replace(&mut self, index: usize, element: &[u8]) {
        self.index.replace(index, element);
        self.elements.replace(index, element);
    }

    fn insert(&mut self, index: usize, element: &[u8]) {
        self.index.insert(index, element);
        ListMut::insert(&mut self.elements, index, element);
    }

    fn cut(&mut self, indices: Range<usize>) {
        self.index.cut(indices.clone());
        self.elements.cut(indices);
    }
}

fn objects() -> impl Strategy<Value = Model> {
    let values = prop_oneof![9 => strings().prop_map(|it| Model::Scalar(it.into())), 1 => models()];
    vec((strings(), values), 0..30).prop_map(|it| Model::Object(it).without_duplicates())
}

fn wide_object(count: usize, name_bytes: usize, value_bytes: usize) -> String {
    let members = (0..count).map(|it| format!(r#""{it:0name_bytes$}":"{:value_bytes$}""#, ""));
    format!("{{{}}}", join(members))
}

proptest! {
    #[test]
    fn the_index_follows_any_change_of_the_elements(
        models in vec(objects(), 2..5),
        capacity in capacities(),
    ) {
        let mut list = Indexed::new(models[0].to_list(capacity));
        for model in &models {
            let before = list.clone();
            list.edit_to(&model.to_list(capacity));
            check(Value::root(&list), model);
            // Its copy shares the table.
            let root = Value::root(&before);
            prop_assert!(root.members().all(|it| root.member(&it.0).is_some()));
        }
    }

    #[test]
    fn an_overlay_finds_its_own_members(
        (old, new) in (objects(), objects()),
        capacity in capacities(),
        is_searched_first: bool,
    ) {
        let stored = Indexed::new(old.to_list(capacity));
        let mut overlay = Overlay::new(&stored);
        if is_searched_first {
            check(Value::root(&overlay), &old);
        }
        let mut edits = Edits::new(&overlay, usize::MAX);
        edits.replace(Value::root(&overlay), new.to_text().root());
        edits.finish_with(capacity).unwrap().apply(&mut overlay);
        check(Value::root(&overlay), &new);
        check(Value::root(&stored), &old);
    }
}

#[test]
fn a_piece_that_stays_the_same_gets_the_names_that_its_neighbors_give_it() {
    let list_of = |text: &str| {
        let (pieces, mut scanner) = (text.split('|'), Scanner::default());
        let summaries = pieces.clone().map(|it| Summary::of_piece(it.as_bytes(), &mut scanner));
        let root = pack_root(1, &summaries.flat_map(Summary::pack).collect::<Vec<_>>());
        pieces.map(Vec::from).chain([root]).collect::<Vec<_>>()
    };
    for (old, new, name) in [
        // Only the end of a name changes.
        (r#"{"a":1|,"b":2|,"cc|cc|c":3|}"#, r#"{"a":1|,"b":2|,"cc|cc|d":3|}"#, "ccccd"),
        // A comma leaves a string.
        (
            r#"{"a":1|,"b":2|,"c":["|,",":1,",1,":2|2"]|}"#,
            r#"{"a":1|,"b":2|,"c":3|,",":1,",1,":2|2|}"#,
            ",",
        ),
    ] {
        let (mut list, new) = (Indexed::new(list_of(old)), list_of(new));
        assert!(Value::root(&list).member(name).is_none());
        for (position, element) in new.iter().enumerate() {
            if list.elements[position] != *element {
                list.replace(position, element);
            }
        }
        assert!(Value::root(&list).member(name).is_some(), "{name}");
    }
}

#[test]
fn a_member_of_any_shape_is_found_with_few_reads_while_others_come_and_go() {
    for (count, name_bytes, value_bytes) in [(1200, 8, 200), (200, 1500, 0), (200, 8, 3000)] {
        let name = |number: usize| format!("{number:0name_bytes$}");
        let (text, value) = (wide_object(count, name_bytes, value_bytes), parse("0"));
        let mut list = Indexed::new(to_list(&text, Capacity::DEFAULT));
        list.index.update_names(&list);
        list.reads.take();
        // Enough steps to replace the table because of its garbage.
        for step in 0..count {
            let root = Value::root(&list);
            assert!(root.member(&name(count + step)).is_none());
            let mut edits = Edits::new(&list, usize::MAX).with_swap_removal(RemovalOrder::ByCall);
            edits.remove(root.member(&name(step * 7 % count)).unwrap());
            edits.add_member(root, &name(count + step), value.root());
            edits.finish().unwrap().apply(&mut list);
        }
        let reads = list.reads.get() / count;
        assert!(reads < 150, "{reads} reads with {name_bytes} and {value_bytes} bytes");
    }
}

#[test]
fn new_names_in_a_small_part_of_a_document_rarely_cause_a_rebuild() {
    let text = format!(r#"[0,{},"{}"]"#, wide_object(300, 8, 0), "x".repeat(1 << 20));
    let mut list = Indexed::new(to_list(&text, Capacity::DEFAULT));
    let mut rebuilds = 0;
    for step in 0..20 {
        let (root, mut edits) = (Value::root(&list), Edits::new(&list, usize::MAX));
        assert!(root.element(1).unwrap().member("00000290").is_some());
        rebuilds += usize::from(list.reads.take() > 1000);
        edits.replace(root.element(0).unwrap(), parse(&wide_object(500, 4 + step, 0)).root());
        edits.finish().unwrap().apply(&mut list);
    }
    assert_eq!(rebuilds, 1);
}

#[test]
fn many_objects_with_the_same_names_cost_no_more_than_a_scan() {
    let text = format!("[{}]", vec![wide_object(8, 1, 30); 1000].join(","));
    let list = Indexed::new(to_list(&text, Capacity { piece_bytes: 60, node_children: 40 }));
    let matches = path("$.*['5']").select(Value::root(&list), &mut Budget::below_maximum(25_000));
    assert_eq!(matches.map(|it| it.len()), Ok(1000));
}

#[test]
fn a_name_that_is_too_long_for_the_index_is_found() {
    for name_bytes in [16_382, 16_383, 40_000] {
        let list = Indexed::new(to_list(&wide_object(4, name_bytes, 0), Capacity::DEFAULT));
        let has = |number: usize| Value::root(&list).member(&format!("{number:0name_bytes$}"));
        assert_eq!([0, 1, 2, 3, 4].map(|it| has(it).is_some()), [true, true, true, true, false]);
    }
}

#[test]
fn many_edits_of_a_wide_object_fit_the_work_limit() {
    let list = Indexed::new(to_list(&wide_object(20_000, 8, 250), Capacity::DEFAULT));
    let steps = (0..2000).map(|it| format!(r#"{{"op":"remove","path":"/{:08}"}}"#, 19_999 - it));
    let patch = parse(&format!("[{}]", join(steps)));
    assert!(Patch::parse(&patch).unwrap().run(&list, Pointer::ROOT, usize::MAX).is_ok());
    let patch = parse(&wide_object(50, 8, 0).replace("\"0000", "\"0001"));
    let (mut edits, budget) = (Edits::new(&list, usize::MAX), &mut Budget::below_maximum(10_000));
    assert_eq!(crate::merge(&mut edits, Value::root(&list), patch.root(), budget), Ok(()));
}

#[test]
fn a_long_string_is_read_once_for_its_length() {
    let text = format!(r#"["{}"]"#, r"\n\u0000\\x".repeat(20_000));
    let mut list = Indexed::new(to_list(&text, Capacity::DEFAULT));
    for step in 0..100 {
        let string = Value::root(&list).element(0).unwrap();
        assert_eq!(string.string_bytes(), Some(80_000 + 30 * step));
        assert!(list.reads.take() < 20 || step == 0);
        let mut edits = Edits::new(&list, usize::MAX);
        edits.append_to_string(string, &"\"".repeat(30));
        edits.finish().unwrap().apply(&mut list);
    }
}

#[test]
fn an_index_takes_under_six_bytes_for_a_name_until_it_is_dropped() {
    let (total, count) = (Arc::new(AtomicUsize::new(0)), 20_000);
    let list = to_list(&wide_object(count, 8, 4), Capacity::DEFAULT);
    let index = DocumentIndex::new(Some(total.clone()));
    index.update_names(&list);
    let bytes = total.load(Relaxed);
    assert!((4 * count..6 * count).contains(&bytes), "{bytes}");
    let copy = index.clone();
    assert!((bytes + 1..bytes + count).contains(&total.load(Relaxed)));
    drop((index, copy));
    assert_eq!(total.load(Relaxed), 0);
}
