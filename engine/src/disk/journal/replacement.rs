//! The image of a large slot that replaces what the log has, written over many turns at the pace
//! of the disk. In one turn it would stall the shard, double the slot's memory, and leave no room
//! for the changes behind it.
//!
//! The slot stays lapsed until the image ends, so a crash in between brings back its older state.
//! A change item would apply to that older state and void the image. So a change behind the
//! cursor is written as one more piece, and a change ahead of the cursor is left to the walk.

use piccolo_ring::group::Cursor;
use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;

use super::images::PIECE_BYTES_AIM;
use super::{Journal, LATE};
use crate::disk::item::LogItem;
use crate::disk::stand::{Holdings, SlotState};
use crate::store::record;

/// A slot is large if it has more than this part of the bound of unsynced bytes.
const LARGE_SHARE: usize = 4;
/// Bytes of changes for which an image advances by one byte, however busy the disk is. Else the
/// changes behind the cursor could fill a slow disk, and the image would neither end nor fail.
const CHANGE_SHARE: usize = 4;

/// An image that is planned or being written.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Replacement {
    /// When the slot's changes began to be left out, unless the disk is behind.
    since: Moment,
    /// The end of the pause before it.
    resumes: Moment,
    /// The disk has fallen behind in the slot. Otherwise a snapshot has come.
    is_behind: bool,
    /// Clients or another node wait for the image.
    is_urgent: bool,
    begun: Option<Begun>,
}

#[derive(Clone, Copy, Debug)]
struct Begun {
    cursor: Cursor,
    /// How many rewrites had begun before the image did.
    rewrites: u64,
    /// By which the image is behind its share of the changes.
    owed_bytes: usize,
}

impl Replacement {
    pub(super) fn due(&self) -> Moment {
        if self.is_urgent || self.begun.is_some() { Moment(0) } else { self.resumes }
    }

    /// Whether the next piece has to be written though the disk is busy.
    pub(super) fn owes_piece(&self) -> bool {
        self.begun.is_some_and(|begun| begun.owed_bytes >= PIECE_BYTES_AIM)
    }

    pub(super) fn cursor(&self) -> Option<Cursor> {
        self.begun.map(|begun| begun.cursor)
    }

    /// Whether the slot has a change that is not on disk and older than the sync policy allows.
    fn is_overdue(&self, now: Moment) -> bool {
        self.is_behind || now.since(self.since) >= LATE
    }
}

impl Journal {
    pub(super) fn is_large(&self, slot_bytes: usize) -> bool {
        slot_bytes > self.unsynced_bytes_max / LARGE_SHARE
    }

    /// A snapshot of this size is about to replace the entries of a slot. The image of a large one
    /// is written over the next turns.
    pub(crate) fn expect_snapshot(&mut self, slot: Slot, slot_bytes: usize) {
        if self.is_large(slot_bytes) {
            let (since, is_behind) = (self.now.moment, self.has_lapsed(slot));
            let planned = Replacement { since, is_behind, ..Replacement::default() };
            self.replacements.entry(slot).or_insert(planned);
            self.leave_out(slot);
        }
    }

    /// A lapsed slot has other entries now, so the part of its image that is written is void.
    pub(crate) fn restart_replacement(&mut self, slot: Slot) {
        if let Some(replacement) = self.replacements.get_mut(&slot) {
            replacement.begun = None;
        }
    }

    /// The disk has fallen behind in a lapsed slot. If the slot is large, its image begins again
    /// after a pause.
    pub(super) fn postpone_replacement(&mut self, slot: Slot, slot_bytes: usize) {
        match self.replacements.get(&slot) {
            None if !self.is_large(slot_bytes) => return,
            Some(Replacement { begun: None, is_behind: true, .. }) => return,
            Some(Replacement { begun: Some(_), .. }) => self.backoff.note_image(self.now.moment),
            _ => {}
        }
        let resumes = self.backoff.next(self.now.moment);
        let postponed = Replacement { resumes, is_behind: true, ..Replacement::default() };
        self.replacements.insert(slot, postponed);
    }

    /// Somebody waits for the slot to be on disk: its image goes first, and without a pause.
    pub(crate) fn hurry_replacement(&mut self, slot: Slot) {
        if let Some(replacement) = self.replacements.get_mut(&slot) {
            replacement.is_urgent = true;
        }
    }

    pub(crate) fn has_replacement(&self, slot: Slot) -> bool {
        self.replacements.contains_key(&slot)
    }

    /// Whether writes to a slot have to wait for the end of its image.
    #[inline]
    pub(crate) fn awaits_replacement(&self, slot: Slot) -> bool {
        self.has_lapses()
            && self.trouble().is_none()
            && self.replacements.get(&slot).is_some_and(|it| it.is_overdue(self.now.moment))
    }

    /// Whether the disk counts as slow because of a lapsed slot. The image of a snapshot that
    /// nobody waits for may take as long as it needs.
    pub(crate) fn has_overdue_lapses(&self) -> bool {
        let counts =
            |it: &Replacement| it.is_behind || it.is_urgent && it.is_overdue(self.now.moment);
        self.has_small_lapses() || self.replacements.values().any(counts)
    }

    /// Adds the records of a change that lie behind the cursor to the slot's image, if it has one.
    #[cold]
    pub(super) fn change_replacement(&mut self, slot: Slot, records: &[u8]) {
        let Some(Cursor { below, .. }) = self.image_cursor(slot) else { return };
        let (mut rest, mut behind) = (records, Vec::new());
        while !rest.is_empty() {
            let before = rest;
            let Ok(Some((_, record))) = record::take_next(&mut rest) else {
                return self.restart_replacement(slot);
            };
            if record.key().is_none_or(|key| self.hasher.hash(key) < below) {
                behind.extend_from_slice(&before[..before.len() - rest.len()]);
            }
        }
        self.add_to_replacement(slot, below, &behind);
    }

    /// Adds records to an image whose cursor stays where it is.
    pub(super) fn add_to_replacement(&mut self, slot: Slot, below: u64, behind: &[u8]) {
        if !behind.is_empty() {
            LogItem::Piece { cursor: below, records: behind }.write(slot, &mut self.open.bytes);
            if let Some(begun) = self.replacements.get_mut(&slot).and_then(|it| it.begun.as_mut()) {
                begun.owed_bytes += behind.len().div_ceil(CHANGE_SHARE);
            }
            if let Some(rewrite) = &mut self.rewrite {
                rewrite.keep_up_with(behind.len());
            }
            self.make_room();
        }
    }

    /// Writes about so many bytes of the image that is due first.
    pub(super) fn write_replacement(&mut self, holdings: &impl Holdings, bytes_aim: usize) {
        let due = self.replacements.iter().filter(|(_, it)| self.may_write(it));
        let first = due.min_by_key(|(_, it)| (!it.is_urgent, it.begun.is_none()));
        let Some((&slot, _)) = first else { return };
        let Some(state) = holdings.state(slot) else { return self.start_over(slot) };
        let mut written = 0;
        while written < bytes_aim
            && self.replacements.get(&slot).is_some_and(|it| self.may_write(it))
        {
            written += self.write_replacement_piece(&state);
        }
    }

    fn may_write(&self, replacement: &Replacement) -> bool {
        replacement.owes_piece() || self.has_leisure() && replacement.due() <= self.now.moment
    }

    /// Writes the rest of the images of snapshots at once, for a node that stops.
    pub(crate) fn finish_replacements(&mut self, holdings: &impl Holdings) {
        while let Some((&slot, _)) = self.replacements.iter().find(|(_, it)| !it.is_behind) {
            if let Some(state) = holdings.state(slot) {
                self.write_replacement_piece(&state);
            } else {
                self.start_over(slot);
            }
        }
    }

    /// Goes on with a lapsed slot that a rewrite has reached. Returns the bytes written. A rewrite
    /// has to end on a full or slow disk too, where the slot's changes would abort a paced image
    /// every time, so there the image is written at once.
    pub(super) fn replace_for_rewrite(&mut self, state: &SlotState<'_>) -> usize {
        let replacement = self.replacements.get(&state.slot);
        if self.trouble().is_none() && replacement.is_some_and(|it| it.due() <= self.now.moment) {
            self.write_replacement_piece(state)
        } else {
            self.replace(state)
        }
    }

    /// Writes the next piece, and ends the lapse behind the last. Returns the bytes written.
    fn write_replacement_piece(&mut self, state: &SlotState<'_>) -> usize {
        let slot = state.slot;
        let begun = self.replacements.get(&slot).and_then(|replacement| replacement.begun);
        let begun = begun.unwrap_or_else(|| {
            LogItem::ImageBegins { replaces: true }.write(slot, &mut self.open.bytes);
            Begun { cursor: Cursor::START, rewrites: self.news.rewrites, owed_bytes: 0 }
        });
        let (next, bytes) = self.write_piece(state, begun.cursor);
        if let Some(cursor) = next {
            let begun =
                Begun { cursor, owed_bytes: begun.owed_bytes.saturating_sub(bytes), ..begun };
            self.replacements.entry(slot).or_default().begun = Some(begun);
            return bytes;
        }
        self.start_over(slot);
        // An image that began before the rewrite has its first pieces in segments that will go.
        if self.rewrite.is_some() && begun.rewrites == self.news.rewrites {
            self.rewritten.insert(slot);
        }
        self.note(slot, state.stand.last, 0);
        bytes
    }
}
