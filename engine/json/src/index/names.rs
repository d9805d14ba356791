//! Finds the pieces in which a name may start.
//!
//! Only the names after the commas at a piece's lowest depth are indexed. Those are all names of
//! an object, except in its first and last piece, which a search scans anyway.

use std::hash::{DefaultHasher, Hasher};
use std::ops::Range;
use std::sync::{Arc, Mutex};

use smallvec::SmallVec;

use super::charge::Charge;
use super::lock;
use super::table::{Entry, ID_COUNT, Table};
use crate::cursor::Cursor;
use crate::list::{List, ReadAhead};
use crate::scan::Mode;
use crate::string::{hash_name, plain_name};
use crate::summary::Summary;
use crate::tree::Tree;

/// Longer names are found by a scan. The limit bounds how far a name reaches into later pieces.
pub(crate) const NAME_BYTES_MAX: usize = 16 << 10;
/// No count below this is worth rebuilding the index for.
const SLACK: usize = 256;
/// Building the index takes about as long for each element as for this many names.
const NAMES_PER_ELEMENT: usize = 16;
/// After more shifts than this, all positions are updated.
const SHIFTS_MAX: usize = 64;
/// The position of an element that has been removed.
const REMOVED: u32 = u32::MAX;

/// The result of a lookup.
pub(crate) struct Candidates {
    /// Ascending positions in the list.
    pub(crate) pieces: SmallVec<[usize; 4]>,
    /// How many entries were compared.
    pub(crate) entry_count: usize,
}

/// Entries refer to an element by an id, which does not change when the element moves.
#[derive(Clone, Debug)]
pub(super) struct Names {
    /// By position in the list.
    ids: Vec<u32>,
    /// By id.
    elements: Vec<Element>,
    /// The ids of the elements that must be read again.
    changed: Vec<u32>,
    /// Each position from which the elements have moved, and the distance. Updating all positions
    /// for each insertion and removal would take linear time.
    shifts: Vec<(u32, i32)>,
    name_count: usize,
    reach_max: usize,
    table: Arc<Mutex<Table>>,
}

#[derive(Clone, Copy, Default, Debug)]
struct Element {
    /// Its position after the first `shift_count` shifts.
    position: u32,
    shift_count: u8,
    /// The mode at its start when it was read; `None` if it has changed since.
    mode: Option<Mode>,
    /// How many later pieces were read for its last name.
    reach: u16,
    name_count: u32,
    /// Of the hashes of its names. It spares most edits an access to the table for each name.
    digest: u64,
}

impl Names {
    /// Reads all pieces. `None` if there are too few or too many.
    pub(super) fn new(list: &dyn List, charge: Charge) -> Option<Self> {
        let count = Some(list.element_count()).filter(|it| (2..ID_COUNT / 4).contains(it))?;
        let ids: Vec<u32> = (0..count as u32).collect();
        let mut names = Self {
            changed: ids.clone(),
            elements: ids
                .iter()
                .map(|&position| Element { position, ..Element::default() })
                .collect(),
            ids,
            shifts: Vec::new(),
            name_count: 0,
            reach_max: 0,
            table: Arc::new(Mutex::new(Table::new(&[], 0, charge.another()))),
        };
        let entries = names.read_changed(list);
        *lock(&names.table) = Table::new(&entries, names.build_cost(), charge);
        Some(names)
    }

    /// Reads the changed pieces. Returns false if the index must be built again instead.
    pub(super) fn update(&mut self, list: &dyn List) -> bool {
        debug_assert_eq!(self.ids.len(), list.element_count(), "the index has missed a change");
        if self.shifts.len() > SHIFTS_MAX {
            self.update_positions();
        }
        if self.changed.is_empty() {
            return true;
        }
        if list.element_count() < 2 {
            return false;
        }
        let (entries, mut table) = (self.read_changed(list), lock(&self.table));
        for entry in entries {
            table.insert(entry);
        }
        !table.is_full() && table.len() <= 2 * self.build_cost()
    }

    /// `None` if that would compare more than `entry_count_max` entries, as it does when many
    /// objects have the same names. The index must be current.
    pub(super) fn find(
        &self,
        name: &[u8],
        within: Range<usize>,
        entry_count_max: usize,
    ) -> Option<Candidates> {
        let (table, hash) = (lock(&self.table), hash_name(name));
        let entry_count = Some(table.bucket_len(hash)).filter(|it| *it <= entry_count_max)?;
        let positions = table.find(hash).filter_map(|id| self.position(id));
        let mut pieces: SmallVec<_> = positions.filter(|it| within.contains(it)).collect();
        pieces.sort_unstable();
        Some(Candidates { pieces, entry_count })
    }

    pub(super) fn insert(&mut self, position: usize) {
        self.ids.insert(position, self.elements.len() as u32);
        self.changed.push(self.elements.len() as u32);
        self.shift(position, 1);
        let (position_now, shift_count) = (position as u32, self.shifts.len() as u8);
        self.elements.push(Element { position: position_now, shift_count, ..Element::default() });
        self.mark_changed(position);
    }

    pub(super) fn cut(&mut self, positions: Range<usize>) {
        for id in self.ids.drain(positions.clone()) {
            let element = &mut self.elements[id as usize];
            self.name_count -= element.name_count as usize;
            element.position = REMOVED;
        }
        self.shift(positions.end, -(positions.len() as i32));
        self.mark_changed(positions.start);
    }

    /// Whether building it again would cost little more than an update. This also bounds the ids.
    pub(super) fn is_mostly_outdated(&self) -> bool {
        self.changed.len() > self.ids.len() / 2 + SLACK
            || self.elements.len() > (2 * self.ids.len() + SLACK).min(ID_COUNT - 1)
    }

    /// Without the table, which has its own charge.
    pub(super) fn bytes(&self) -> usize {
        (self.ids.capacity() + self.changed.capacity()) * size_of::<u32>()
            + self.elements.capacity() * size_of::<Element>()
    }

    /// Marks the element at `position`, if any, and those whose last name reaches it.
    pub(super) fn mark_changed(&mut self, position: usize) {
        for earlier in position.saturating_sub(self.reach_max)..self.ids.len().min(position + 1) {
            let (id, distance) = (self.ids[earlier], position - earlier);
            let element = &mut self.elements[id as usize];
            if usize::from(element.reach) >= distance && element.mode.take().is_some() {
                self.changed.push(id);
            }
        }
    }

    /// In names. The table has room for as many surplus entries, so that they pay for a rebuild.
    fn build_cost(&self) -> usize {
        self.name_count + NAMES_PER_ELEMENT * self.ids.len()
    }

    fn shift(&mut self, from: usize, distance: i32) {
        if self.shifts.len() <= SHIFTS_MAX {
            self.shifts.push((from as u32, distance));
        }
    }

    /// `None` if the element has been removed, or belongs to another version of the document.
    fn position(&self, id: usize) -> Option<usize> {
        let element = self.elements.get(id).filter(|it| it.position != REMOVED)?;
        let later = self.shifts[element.shift_count.into()..].iter();
        let shifted = |at: u32, &(from, distance): &(u32, i32)| {
            at.wrapping_add_signed(if at >= from { distance } else { 0 })
        };
        Some(later.fold(element.position, shifted) as usize)
    }

    fn update_positions(&mut self) {
        self.shifts.clear();
        for (position, id) in (0..).zip(&self.ids) {
            let element = &mut self.elements[*id as usize];
            (element.position, element.shift_count) = (position, 0);
        }
    }

    /// Returns the entries that the table may lack.
    fn read_changed(&mut self, list: &dyn List) -> Vec<Entry> {
        let (tree, mut texts) = (Tree::new(list), ReadAhead::new(list));
        let (mut traversal, piece_count) = (tree.traverse(), tree.totals.elements(0));
        let (mut entries, mut hashes, mut unvisited) = (Vec::new(), Vec::new(), 0);
        let changed = std::mem::take(&mut self.changed).into_iter();
        let mut positions: Vec<_> = changed.filter_map(|id| self.position(id as usize)).collect();
        positions.sort_unstable();
        for first in positions {
            if first >= piece_count {
                // A node has no names.
                self.set_names(first, Mode::OutsideString, 0, &[], &mut entries);
            } else if first >= unvisited {
                // A piece with the same bytes has other names if it starts in another mode.
                for position in first..piece_count {
                    let piece = traversal.next(0, |it| it.pieces().end <= position);
                    let piece = piece.expect("the position is that of a piece");
                    let mode = piece.summary.scanner.mode;
                    unvisited = position + 1;
                    if self.elements[self.ids[position] as usize].mode == Some(mode) {
                        break;
                    }
                    let start = Cursor::at_start_of_piece(list, &piece, texts.element(position));
                    let reach = read_hashes(start, piece.summary, &mut hashes);
                    self.set_names(position, mode, reach, &hashes, &mut entries);
                }
            }
        }
        entries
    }

    /// Appends the entries of the names, except for those with which the element began before.
    fn set_names(
        &mut self,
        position: usize,
        mode: Mode,
        reach: usize,
        hashes: &[[u8; 4]],
        entries: &mut Vec<Entry>,
    ) {
        let id = self.ids[position];
        let element = &mut self.elements[id as usize];
        let (first, later) = hashes.split_at(hashes.len().min(element.name_count as usize));
        let mut digest = DefaultHasher::new();
        digest.write(first.as_flattened());
        let new = if digest.finish() == element.digest { later } else { hashes };
        entries.extend(new.iter().map(|hash| Entry { hash: u32::from_le_bytes(*hash), id }));
        digest.write(later.as_flattened());
        self.name_count = self.name_count + hashes.len() - element.name_count as usize;
        self.reach_max = self.reach_max.max(reach);
        (element.mode, element.reach) = (Some(mode), reach as u16);
        (element.name_count, element.digest) = (hashes.len() as u32, digest.finish());
    }
}

/// Replaces `hashes` with those of a piece's names. Returns how many later pieces it has read.
fn read_hashes(start: Cursor<'_>, summary: Summary, hashes: &mut Vec<[u8; 4]>) -> usize {
    let mut last_read = start;
    hashes.clear();
    // These commas belong to one container, so the scan stops as soon as that is an array.
    let mut is_in_array = |comma: usize| {
        if let Some(name) = plain_name(&start.rest()[comma + 1..]) {
            hashes.push(hash_name(name).to_le_bytes());
            return false;
        }
        let name = start.advance(comma + 1);
        last_read = name;
        if name.byte() != b'"' {
            return true;
        }
        last_read = name.skip_string(NAME_BYTES_MAX);
        let bytes = last_read.offset() - name.offset();
        if bytes <= NAME_BYTES_MAX {
            if last_read.byte() != b':' {
                return true;
            }
            hashes.push(hash_name(&name.read(bytes)).to_le_bytes());
        }
        false
    };
    if summary.commas > 0 {
        summary.scanner.find_delimiter(start.rest(), summary.depth_min, |commas| {
            commas.iter().find(|at| is_in_array(*at))
        });
    }
    last_read.piece() - start.piece()
}
