//! The edits that turn one value into another.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::collection::{Collection, Element, Kind, Operation};

/// A page of operations ends after this many compared elements.
const PAGE_ELEMENTS_MAX: usize = 16 << 10;
/// How far two lists are searched for their next common element.
const LOOKAHEAD_ELEMENTS_MAX: usize = 16 << 10;
/// Strings are compared in blocks of this size.
const BLOCK_BYTES: usize = 32;

/// Compares two collections of one kind, a page at a time. Ignores the expiry times of fields.
/// Additions precede removals, so that no page leaves the collection empty.
#[derive(Debug, Default)]
pub struct Difference {
    old_index: usize,
    new_index: usize,
    /// In a list: how many elements to remove and to insert before the next common one.
    hunk: (usize, usize),
    operation_count: usize,
}

impl Difference {
    /// Whether a value of `old_bytes` is worth comparing with its replacement. The comparison must
    /// not cost much more than writing the new value.
    pub fn is_worthwhile(old_bytes: usize, new_bytes: usize) -> bool {
        old_bytes / 4 <= new_bytes && new_bytes / 4 <= old_bytes
    }

    /// Whether the operations so far are few enough to be preferred to writing all of `new`.
    pub fn is_short(&self, new: Collection<'_>) -> bool {
        self.operation_count <= new.len() / 2
    }

    /// Appends about `bytes_target` of encoded operations at most. Returns whether more follow.
    pub fn write_page(
        &mut self,
        (old, new): (Collection<'_>, Collection<'_>),
        bytes_target: usize,
        to: &mut Vec<u8>,
    ) -> bool {
        let mut olds = old.range(self.old_index..old.len()).peekable();
        let mut news = new.range(self.new_index..new.len()).peekable();
        let start = to.len();
        for _ in 0..PAGE_ELEMENTS_MAX {
            let index = self.new_index;
            let (old_count, new_count, operation) = match (olds.peek(), news.peek(), self.hunk) {
                (None, None, _) => return false,
                (_, Some(&it), _) if new.layout() != Kind::List => {
                    (0, 1, (old.get(it.name) != Some(it.value)).then_some(Operation::Set(it)))
                }
                (Some(it), ..) if new.layout() != Kind::List => {
                    (1, 0, new.get(it.name).is_none().then_some(Operation::Remove(it.name)))
                }
                (_, Some(it), (_, 1..)) => {
                    self.hunk.1 -= 1;
                    (0, 1, Some(Operation::Insert(index, it.name)))
                }
                (.., (count @ 1.., _)) => {
                    self.hunk.0 = 0;
                    (count, 0, Some(Operation::Cut { index, count }))
                }
                (one, other, _) if one == other => (1, 1, None),
                (one, other, _) => {
                    self.hunk = if one.is_some() && other.is_some() {
                        next_hunk(olds.clone(), news.clone())
                    } else {
                        (old.len() - self.old_index, new.len() - index)
                    };
                    continue;
                }
            };
            self.old_index += olds.by_ref().take(old_count).count();
            self.new_index += news.by_ref().take(new_count).count();
            if let Some(operation) = operation {
                self.operation_count += 1;
                operation.write(to);
            }
            if to.len() - start >= bytes_target {
                break;
            }
        }
        true
    }
}

/// The ranges of `new` that differ from `old`, which counts as padded with zeros. If `new` is
/// longer, they include its end. Ranges at most `gap_bytes` apart are joined.
pub(super) fn changed_ranges(old: &[u8], new: &[u8], gap_bytes: usize) -> Vec<Range<usize>> {
    let mut ranges = Vec::<Range<usize>>::new();
    for (start, block) in (0..).step_by(BLOCK_BYTES).zip(new.chunks(BLOCK_BYTES)) {
        let end = start + block.len();
        let is_same = match old.get(start..end) {
            Some(before) => before == block,
            None => start >= old.len() && end < new.len() && block == [0; BLOCK_BYTES],
        };
        match ranges.last_mut() {
            _ if is_same => {}
            Some(last) if start - last.end <= gap_bytes => last.end = end,
            _ => ranges.push(start..end),
        }
    }
    ranges
}

/// How many elements of each list precede the nearest element that both have.
fn next_hunk<'a>(
    mut olds: impl Iterator<Item = Element<'a>>,
    mut news: impl Iterator<Item = Element<'a>>,
) -> (usize, usize) {
    let (mut in_old, mut in_new, mut counts) = (BTreeMap::new(), BTreeMap::new(), (0, 0));
    for index in 0..LOOKAHEAD_ELEMENTS_MAX {
        let (old, new) = (olds.next(), news.next());
        if old == new {
            break;
        }
        if let Some(Element { name, .. }) = old {
            if let Some(&found) = in_new.get(name) {
                return (index, found);
            }
            in_old.entry(name).or_insert(index);
            counts.0 += 1;
        }
        if let Some(Element { name, .. }) = new {
            if let Some(&found) = in_old.get(name) {
                return (found, index);
            }
            in_new.entry(name).or_insert(index);
            counts.1 += 1;
        }
    }
    counts
}
