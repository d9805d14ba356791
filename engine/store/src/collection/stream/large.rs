//! Changes and scans a large stream.

use super::{StreamItem, StreamView};
use crate::collection::operation::Operation;
use crate::collection::sequence::Sequence;

/// The number of places in each *section* of a stream: the elements whose names have the same first
/// byte. Sections count separately, or each acknowledged entry would make a snapshot resend two
/// entries.
const CURSORS_PER_SECTION: u64 = 1 << 55;

/// A tag and two lengths.
const OPERATION_OVERHEAD_BYTES_TYPICAL: usize = 3;

/// What a large stream has besides its sequence of `items`.
#[derive(Clone, Debug, Default)]
pub(in crate::collection) struct StreamState {
    /// For each section: the number of elements removed so far.
    pub removals_by_section: Box<[u64]>,
    /// The length of all names and values.
    pub uncompressed_bytes: usize,
}

impl StreamState {
    pub(in crate::collection) fn bytes(&self) -> usize {
        size_of::<Self>() + size_of_val(&*self.removals_by_section)
    }

    /// How much longer the operations that recreate the items are than their pages.
    pub(in crate::collection) fn bytes_saved(&self, items: &Sequence) -> usize {
        (self.uncompressed_bytes + items.len() * OPERATION_OVERHEAD_BYTES_TYPICAL)
            .saturating_sub(items.stored_bytes())
    }

    /// Applies an operation whose indices are within bounds.
    #[inline(never)]
    pub(in crate::collection) fn apply(&mut self, items: &mut Sequence, operation: Operation<'_>) {
        match operation {
            Operation::Set(element) => items.set_item(element, &mut self.uncompressed_bytes),
            Operation::Remove(name) => {
                let removed = items.remove_items(
                    |it| it.seek_name(name).and_then(|(found, exists)| exists.then_some(found)),
                    1,
                    &mut self.uncompressed_bytes,
                );
                if let Some((count, tag)) = removed {
                    self.count_removals(tag, count);
                }
            }
            Operation::Cut { index, count: mut left } => {
                while left > 0
                    && let total_bytes = &mut self.uncompressed_bytes
                    && let Some((count, tag)) =
                        items.remove_items(|it| it.seek_index(index), left, total_bytes)
                {
                    self.count_removals(tag, count);
                    left -= count;
                }
            }
            // The others are for hashes and lists.
            _ => {}
        }
    }

    /// Visits the elements from the index `first`, until `visit` returns false. Returns the next
    /// element with its index.
    pub(in crate::collection) fn walk_from_index(
        items: &Sequence,
        first: usize,
        mut visit: impl FnMut(Operation<'_>) -> bool,
    ) -> Option<(usize, StreamItem<'_>)> {
        let (mut rest, mut buffer) = ((first..).zip(view(items).range(first..items.len())), vec![]);
        rest.find(|(_, item)| !visit(Operation::Set(item.to_element(&mut buffer))));
        rest.next()
    }

    /// The number of elements before a place.
    pub(in crate::collection) fn index_at_cursor(&self, items: &Sequence, place: u64) -> usize {
        let section = (place / CURSORS_PER_SECTION) as usize;
        let in_section = place.saturating_sub(self.first_cursor(section)) as usize;
        section_start(items, section + 1).min(section_start(items, section) + in_section)
    }

    /// The place of the element at `index`, whose name starts with `prefix`.
    pub(in crate::collection) fn cursor_at_index(
        &self,
        items: &Sequence,
        index: usize,
        prefix: &[u8],
    ) -> u64 {
        let section = prefix.first().map_or(0, |tag| usize::from(*tag));
        self.first_cursor(section) + (index - section_start(items, section)) as u64
    }

    fn first_cursor(&self, section: usize) -> u64 {
        section as u64 * CURSORS_PER_SECTION + self.removals_by_section.get(section).unwrap_or(&0)
    }

    /// Counts elements removed from a section, so that no scan cursor decreases.
    fn count_removals(&mut self, tag: Option<u8>, count: usize) {
        let (removals, section) = (&mut self.removals_by_section, tag.map_or(0, usize::from));
        if removals.len() <= section {
            *removals = (0..=section).map(|at| removals.get(at).copied().unwrap_or(0)).collect();
        }
        removals[section] += count as u64;
    }
}

fn view(items: &Sequence) -> StreamView<'_> {
    StreamView { packed: b"", large: Some(items) }
}

/// The index of a section's first element.
fn section_start(items: &Sequence, section: usize) -> usize {
    match u8::try_from(section) {
        Ok(0) => 0,
        Ok(tag) => items.count_items_before(&[tag]),
        Err(_) => items.len(),
    }
}
