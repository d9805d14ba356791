//! Collects edits of values, and validates them together.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::limits::{DEPTH_MAX, LimitError};
use crate::list::{List, ListMut};
use crate::plan::{Edit, Planner, Target};
use crate::rewrite::{Replacement, rewrite};
use crate::scan::Scanner;
use crate::split::Capacity;
use crate::string::write_string;
use crate::swap::{RemovalOrder, Swaps};
use crate::tree::Tree;
use crate::value::{Type, Value};

/// A batch of edits of one document, in any order.
///
/// Targets and indices refer to the unchanged document. A target of the wrong type is ignored, as
/// is an edit inside a replaced or removed value. A removal overrides a replacement, and the last
/// of repeated replacements wins. Insertions at one position keep the order of the calls.
#[derive(Debug)]
pub struct Edits<'a> {
    list: &'a dyn List,
    bytes_max: usize,
    pending: Vec<Edit>,
    /// The new text of all edits.
    text: Vec<u8>,
    /// Indices into `pending`, by the offset of the object and the name.
    added_members: BTreeMap<(usize, String), usize>,
    swaps: Option<Swaps<'a>>,
}

/// The list operations that carry out a batch of [`Edits`].
#[derive(Debug)]
#[must_use]
pub struct Changes {
    replacements: Vec<Replacement>,
    removed_count: usize,
}

impl<'a> Edits<'a> {
    /// An empty batch, which may not grow the text of the document beyond `bytes_max`.
    pub fn new(list: &'a dyn List, bytes_max: usize) -> Self {
        let bytes_max = bytes_max.min(u32::MAX as usize);
        let added_members = BTreeMap::new();
        Self { list, bytes_max, pending: Vec::new(), text: Vec::new(), added_members, swaps: None }
    }

    /// Makes an object's last member take the position of a removed one, as in RedisJSON. If that
    /// would move a member of over 1 KiB, the object keeps its order. Call this before any edit.
    #[must_use]
    pub fn with_swap_removal(self, order: RemovalOrder) -> Self {
        Self { swaps: Some(Swaps::new(order)), ..self }
    }

    /// Replaces any value, including the root.
    pub fn replace(&mut self, target: Value<'a>, new: Value<'_>) {
        let (start, end) = (target.offset(), target.offset() + target.text_bytes());
        self.push(Target::Text { start, end }, target.depth(), None, &[new]);
    }

    /// Removes a member or an element. The root is ignored.
    pub fn remove(&mut self, target: Value<'a>) {
        if target.depth() > 0 {
            self.remove_with_siblings(target, 0);
        }
        if let Some(swaps) = &mut self.swaps
            && target.name_range().is_some()
        {
            swaps.remove(target);
        }
    }

    /// Removes the elements at these indices, as far as they exist.
    pub fn remove_elements(&mut self, array: Value<'a>, indices: Range<usize>) {
        if array.is_array()
            && !indices.is_empty()
            && let Some(first) = array.children().nth(indices.start)
        {
            self.remove_with_siblings(first, indices.len() - 1);
        }
    }

    /// Appends a member. The object must not have one of that name, unless the batch removes it.
    pub fn add_member(&mut self, object: Value<'a>, name: &str, new: Value<'_>) {
        if !object.is_object() || self.is_too_large() {
            return;
        }
        let index = self.pending.len();
        self.push(Target::at_end_of(object), object.depth() + 1, Some(name), &[new]);
        let first = *self.added_members.entry((object.offset(), name.into())).or_insert(index);
        if first != index {
            self.pending.swap_remove(first);
        } else if let Some(swaps) = &mut self.swaps {
            swaps.add(object, index);
        }
    }

    /// Inserts elements before `index`, or at the end if the array is shorter.
    pub fn insert(&mut self, array: Value<'a>, index: usize, new: &[Value<'_>]) {
        if !array.is_array() || new.is_empty() {
            return;
        }
        let target = match array.children().next() {
            Some(first) => Target::at(match index {
                0 => first.delimiter_before(),
                _ => first.delimiter_after(index - 1),
            }),
            None => Target::at_end_of(array),
        };
        self.push(target, array.depth() + 1, None, new);
    }

    /// Appends to the content of a string.
    pub fn append_to_string(&mut self, string: Value<'a>, suffix: &str) {
        if string.value_type() != Type::String || self.is_too_large() {
            return;
        }
        let (quote, start) = (string.offset() + string.text_bytes() - 1, self.text.len());
        write_string(suffix, &mut self.text);
        let target = Target::Text { start: quote, end: quote };
        self.pending.push(Edit::new(target, start + 1..self.text.len() - 1, false));
    }

    /// Validates the batch, and computes the new elements.
    ///
    /// # Errors
    ///
    /// If the document would become too deep, or if it or the batch's new text would be too large.
    pub fn finish(self) -> Result<Changes, LimitError> {
        self.finish_with(Capacity::DEFAULT)
    }

    pub(crate) fn finish_with(mut self, capacity: Capacity) -> Result<Changes, LimitError> {
        let too_large = LimitError::TooLarge { bytes_max: self.bytes_max };
        if self.is_too_large() {
            return Err(too_large);
        }
        let tree = Tree::new(self.list);
        if let Some(swaps) = self.swaps {
            swaps.add_moves(tree, &mut self.pending);
        }
        let mut planner = Planner { tree, text: self.text, removed_count: 0 };
        let splices = planner.plan(self.pending)?;
        // A document that exceeds a lowered limit can still shrink.
        if splices.bytes_after(tree.text_bytes()) > self.bytes_max.max(tree.text_bytes()) {
            return Err(too_large);
        }
        let removed_count = planner.removed_count;
        Ok(Changes { replacements: rewrite(tree, splices, capacity), removed_count })
    }

    /// Once this holds, nothing more is copied.
    fn is_too_large(&self) -> bool {
        self.text.len() > self.bytes_max
    }

    fn remove_with_siblings(&mut self, first: Value<'a>, siblings: usize) {
        self.pending.push(Edit::new(Target::of_children(first, siblings), 0..0, false));
    }

    fn push(&mut self, target: Target, depth: usize, name: Option<&str>, values: &[Value<'_>]) {
        let start = self.text.len();
        if let Some(name) = name {
            write_string(name, &mut self.text);
            self.text.push(b':');
        }
        for (index, value) in values.iter().enumerate() {
            if self.is_too_large() {
                break;
            }
            self.text.extend((index > 0).then_some(b','));
            value.write(&mut self.text);
        }
        let is_too_deep = is_deeper_than(&self.text[start..], DEPTH_MAX - depth);
        self.pending.push(Edit::new(target, start..self.text.len(), is_too_deep));
    }
}

impl Changes {
    /// The replacements must be ascending.
    pub(crate) fn of_replacements(replacements: Vec<Replacement>) -> Self {
        Self { replacements, removed_count: 0 }
    }

    /// Changes the list that the edits were made for, which must not have changed since. Edits that
    /// keep the text as it is may cause no operation.
    pub fn apply(&self, list: &mut dyn ListMut) {
        // From last to first, so that the remaining indices stay valid.
        self.replacements.iter().rev().for_each(|it| it.apply(list));
    }

    /// The number of removals, without those that another edit includes.
    pub fn removed_count(&self) -> usize {
        self.removed_count
    }

    /// The total length of the new elements.
    pub fn written_bytes(&self) -> usize {
        self.replacements.iter().map(|it| it.bytes.len()).sum()
    }
}

fn is_deeper_than(text: &[u8], depth_max: usize) -> bool {
    let mut deepest = 0;
    // Each level takes two brackets.
    if text.len() > 2 * depth_max {
        Scanner::default().for_each(text, |_, depth| deepest = deepest.max(depth));
    }
    usize::from(deepest) > depth_max
}
