//! Batches of edits.

use proptest::collection::vec;
use proptest::prelude::*;
use serde_json::Value as Json;

use super::index::Indexed;
use super::model::{Model, capacities, models, nested, parse, set_member, text_of};
use super::reading::check;
use super::storage::check_tree;
use crate::{DEPTH_MAX, Edits, LimitError, RemovalOrder, Value};

proptest! {
    #[test]
    fn batches_have_the_same_effect_as_on_a_tree(
        mut model in models(),
        large in models(),
        capacity in capacities(),
        batches in vec(vec(any::<u8>(), 0..200), 1..5),
    ) {
        let mut list = Indexed::new(model.to_list(capacity));
        for choices in batches {
            let swaps = choices.len() % 2 == 0 && Value::root(&list).text_bytes() <= 1024;
            let edits = Edits::new(&list, usize::MAX);
            let edits = if swaps { edits.with_swap_removal(RemovalOrder::ByCall) } else { edits };
            let mut batch = Batch { edits, swaps, choices, large: &large };
            batch.edit(Value::root(&list), &mut model);
            batch.edits.finish_with(capacity).unwrap().apply(&mut list);
            prop_assert_eq!(text_of(&list.elements), model.to_string());
            check_tree(&list.elements, capacity);
            check(Value::root(&list), &model);
        }
    }
}

#[test]
fn nested_and_repeated_removals_are_not_counted() {
    let list = parse("[[1],2,3]").to_list();
    let (root, mut edits) = (Value::root(&list), Edits::new(&list, 100));
    edits.remove(root);
    edits.remove(root.element(0).unwrap().element(0).unwrap());
    for index in [1, 0, 1] {
        edits.remove(root.element(index).unwrap());
    }
    assert_eq!(edits.finish().unwrap().removed_count(), 2);
}

#[test]
fn a_short_last_member_takes_the_position_of_a_removed_one_as_in_redis() {
    for (removed, last_bytes, expected) in
        [("zb", 1, "efyd"), ("ybz", 1, "dfe"), ("zb", 2000, "ydef")]
    {
        let text = format!(r#"{{"z":0,"b":0,"y":0,"d":0,"e":0,"f":"{:last_bytes$}"}}"#, "");
        let mut list = parse(&text).to_list();
        let mut edits = Edits::new(&list, usize::MAX).with_swap_removal(RemovalOrder::ByName);
        for name in removed.chars() {
            edits.remove(Value::root(&list).member(&name.to_string()).unwrap());
        }
        let changes = edits.finish().unwrap();
        changes.apply(&mut list);
        assert_eq!(changes.removed_count(), removed.len());
        assert_eq!(Value::root(&list).members().map(|it| it.0).collect::<String>(), expected);
    }
}

#[test]
fn overlapping_ranges_are_removed_together() {
    let mut list = parse("[0,1,2,3,4,5,6,7]").to_list();
    let mut edits = Edits::new(&list, 100);
    for indices in [2..4, 0..1, 0..3, 1..2, 5..5, 6..usize::MAX, 9..10] {
        edits.remove_elements(Value::root(&list), indices);
    }
    edits.finish().unwrap().apply(&mut list);
    assert_eq!(text_of(&list), "[4,5]");
}

#[test]
fn the_depth_limit_applies_to_the_result() {
    let list = parse("[{},[]]").to_list();
    let [object, array] = [0, 1].map(|index| Value::root(&list).element(index).unwrap());
    for (excess, expected) in [(0, None), (1, Some(LimitError::TooDeep))] {
        let new = |depth| parse(&nested(DEPTH_MAX + excess - depth));
        let mut batches = [(); 3].map(|()| Edits::new(&list, 1000));
        batches[0].replace(array, new(1).root());
        batches[1].add_member(object, "a", new(2).root());
        batches[2].insert(array, 0, &[Value::NULL, new(2).root()]);
        assert_eq!(batches.map(|it| it.finish().err()), [expected; 3]);
    }
}

#[test]
fn the_size_limit_applies_to_a_document_that_grows() {
    let list = parse("[10,20]").to_list();
    let replace = |new, bytes_max| {
        let mut edits = Edits::new(&list, bytes_max);
        Value::root(&list).children().for_each(|it| edits.replace(it, new));
        edits.finish().err()
    };
    assert_eq!([replace(Value::TRUE, 11), replace(Value::ZERO, 3)], [None; 2]);
    for bytes_max in [3, 10] {
        assert_eq!(replace(Value::TRUE, bytes_max), Some(LimitError::TooLarge { bytes_max }));
    }
}

/// Makes the same random edits in a document and in its model.
struct Batch<'a> {
    edits: Edits<'a>,
    swaps: bool,
    choices: Vec<u8>,
    large: &'a Model,
}

impl<'a> Batch<'a> {
    fn one_in(&mut self, count: u8) -> bool {
        self.choices.pop().is_some_and(|it| it % count == 1)
    }

    fn new_value(&mut self) -> Model {
        if self.one_in(8) { self.large.clone() } else { Model::Scalar(self.choices.len().into()) }
    }

    fn edit(&mut self, value: Value<'a>, model: &mut Model) {
        match model {
            Model::Array(old) => *old = self.edit_array(value, std::mem::take(old)),
            Model::Object(members) => self.edit_object(value, members),
            Model::Scalar(Json::String(string)) => {
                while self.one_in(3) {
                    let suffix = if self.one_in(4) { "" } else { "\"],\\" };
                    self.edits.append_to_string(value, suffix);
                    string.push_str(suffix);
                }
            }
            Model::Scalar(_) => {}
        }
        while self.one_in(8) {
            *model = self.new_value();
            self.edits.replace(value, model.to_text().root());
        }
    }

    /// Returns whether the child is kept.
    fn edit_child(&mut self, value: Value<'a>, model: &mut Model) -> bool {
        self.edit(value, model);
        let mut is_kept = true;
        while self.one_in(4) {
            self.edits.remove(value);
            is_kept = false;
        }
        is_kept
    }

    fn edit_array(&mut self, array: Value<'a>, mut old: Vec<Model>) -> Vec<Model> {
        let mut new = Vec::new();
        for index in 0..=old.len() {
            while self.one_in(5) {
                let pair = [self.new_value(), self.new_value()];
                self.edits.insert(
                    array,
                    index,
                    &[pair[0].to_text().root(), pair[1].to_text().root()],
                );
                new.extend(pair);
            }
            if let Some(model) = old.get_mut(index)
                && self.edit_child(array.element(index as i64).unwrap(), model)
            {
                new.push(model.clone());
            }
        }
        new
    }

    fn edit_object(&mut self, object: Value<'a>, members: &mut Vec<(String, Model)>) {
        let mut old: Vec<_> = members.iter().map(|it| it.0.clone()).collect();
        old.sort();
        self.add_members(object, members, &old);
        for name in old.clone() {
            let index = members.iter().position(|it| it.0 == name).unwrap();
            if !self.edit_child(object.member(&name).unwrap(), &mut members[index].1) {
                _ = if self.swaps { members.swap_remove(index) } else { members.remove(index) };
                old.retain(|it| *it != name);
            }
            self.add_members(object, members, &old);
        }
    }

    fn add_members(&mut self, object: Value<'a>, all: &mut Vec<(String, Model)>, old: &[String]) {
        while self.one_in(5) {
            let (name, new) = ("\"".repeat(self.choices.len() % 3), self.new_value());
            if !old.contains(&name) {
                self.edits.add_member(object, &name, new.to_text().root());
                set_member(all, name, new);
            }
        }
    }
}
