//! Slots as a whole on their way into the log: one that is replaced, those that the log has fallen
//! behind in, and all of them for a rewrite.

use piccolo_ring::group::Cursor;
use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;

use super::replacement::Replacement;
use super::{BLOCK_BYTES_AIM, GATHER, Journal};
use crate::disk::item::LogItem;
use crate::disk::stand::{Holdings, SlotState};

/// Bytes of entries in one piece of an image.
pub(super) const PIECE_BYTES_AIM: usize = 64 << 10;
/// Bytes of images for each byte of changes, so that a rewrite ends however much is written.
const IMAGE_SHARE: usize = 2;
/// Bytes of images in each [`GATHER`] though nothing changes: some 30 MB a second.
const IDLE_IMAGE_BYTES: usize = 128 << 10;

/// How far the images of all slots are.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rewrite {
    /// Among the slots of the shard.
    place: usize,
    /// The slot there, if its image has begun, and where that goes on.
    begun: Option<(Slot, Cursor)>,
    owed_bytes: usize,
    /// When more is owed though nothing changes.
    due: Moment,
}

impl Rewrite {
    /// The log has grown by so many bytes that are not the rewrite's.
    #[inline]
    pub(super) fn keep_up_with(&mut self, bytes: usize) {
        self.owed_bytes += IMAGE_SHARE * bytes;
    }

    pub(super) fn deadline(&self, now: Moment) -> Moment {
        if self.owed_bytes >= PIECE_BYTES_AIM { now } else { self.due }
    }
}

impl Journal {
    /// Notes at once that a slot holds this, whatever it held. Returns the bytes written.
    #[cold]
    pub(crate) fn replace(&mut self, state: &SlotState<'_>) -> usize {
        self.start_over(state.slot);
        LogItem::ImageBegins { replaces: true }.write(state.slot, &mut self.open.bytes);
        let (mut cursor, mut written) = (Some(Cursor::START), 0);
        while let Some(from) = cursor {
            let (next, bytes) = self.write_piece(state, from);
            (cursor, written) = (next, written + bytes);
        }
        if self.rewrite.is_some() {
            self.rewritten.insert(state.slot);
        }
        self.note(state.slot, state.stand.last, written);
        written
    }

    /// Notes a change that records do not describe.
    #[cold]
    pub(crate) fn change_whole(&mut self, state: &SlotState<'_>) {
        if self.has_lapsed(state.slot) {
            self.restart_replacement(state.slot);
        } else {
            self.replace(state);
        }
    }

    /// How far the image of a slot is, if one is being written.
    pub(crate) fn image_cursor(&self, slot: Slot) -> Option<Cursor> {
        if self.has_lapsed(slot) {
            return self.replacements.get(&slot)?.cursor();
        }
        self.rewrite?.begun.filter(|(begun, _)| *begun == slot).map(|(_, cursor)| cursor)
    }

    /// Notes that nothing of a slot is held any more.
    pub(crate) fn forget(&mut self, slot: Slot) {
        self.start_over(slot);
        LogItem::Forgotten.write(slot, &mut self.open.bytes);
    }

    /// What the log has of a slot so far is about to be void.
    pub(super) fn start_over(&mut self, slot: Slot) {
        self.lapsed.remove(slot);
        if self.replacements.remove(&slot).is_some() {
            self.backoff.note_image(self.now.moment);
        }
        if let Some(rewrite) = &mut self.rewrite {
            rewrite.begun.take_if(|(begun, _)| *begun == slot);
        }
    }

    /// Writes the next piece of an image, and behind the last one its end. Returns where it goes
    /// on, and the bytes written.
    pub(super) fn write_piece(
        &mut self,
        state: &SlotState<'_>,
        from: Cursor,
    ) -> (Option<Cursor>, usize) {
        self.make_room();
        let SlotState { slot, stand, table } = *state;
        let (before, records) = (self.open.bytes.len(), &mut self.piece);
        let next = table.write_piece(&self.hasher, from, PIECE_BYTES_AIM, records);
        if !records.is_empty() {
            LogItem::Piece { cursor: next.map_or(u64::MAX, |next| next.below), records }
                .write(slot, &mut self.open.bytes);
        }
        if next.is_none() {
            LogItem::ImageEnds(stand).write(slot, &mut self.open.bytes);
        }
        records.clear();
        records.shrink_to(2 * PIECE_BYTES_AIM);
        let bytes = self.open.bytes.len() - before;
        self.open.image_bytes += bytes;
        (next, bytes)
    }

    /// Whether the log has fallen behind in a slot, and the disk has time to mend that.
    #[inline]
    pub(super) fn may_catch_up(&self) -> bool {
        !self.lapsed.is_empty()
            && (self.has_leisure() || self.replacements.values().any(Replacement::owes_piece))
            && self.trouble().is_none()
    }

    pub(super) fn has_leisure(&self) -> bool {
        self.unsynced_bytes < self.unsynced_bytes_max / 2
    }

    /// Writes the next slots anew that the log has fallen behind in.
    pub(super) fn catch_up(&mut self, holdings: &impl Holdings) {
        let (mut written, mut from) = (0, 0);
        while written < BLOCK_BYTES_AIM
            && self.has_small_lapses()
            && self.has_leisure()
            && let Some(slot) = self.lapsed.first_from(from)
        {
            from = slot.index() + 1;
            match holdings.state(slot) {
                _ if self.replacements.contains_key(&slot) => {}
                // It has grown since it lapsed, and may be led here by now.
                Some(state) if self.is_large(state.table.bytes()) => {
                    self.postpone_replacement(slot, state.table.bytes());
                    self.hurry_replacement(slot);
                }
                Some(state) => written += self.replace(&state),
                None => self.lapsed.remove(slot),
            }
        }
        self.write_replacement(holdings, BLOCK_BYTES_AIM.saturating_sub(written));
    }

    /// Whether the log has fallen behind in a slot whose image is written in one turn.
    pub(super) fn has_small_lapses(&self) -> bool {
        self.lapsed.len() > self.replacements.len()
    }

    /// When [`Self::catch_up`] has work.
    pub(super) fn catch_up_due(&self) -> Moment {
        let large = self.replacements.values().map(Replacement::due).min();
        large.filter(|_| !self.has_small_lapses()).unwrap_or_default().max(self.now.moment)
    }

    /// Goes on with the rewrite, as far as is owed.
    pub(super) fn write_images(&mut self, holdings: &impl Holdings) {
        let Some(mut rewrite) = self.rewrite else { return };
        if rewrite.due <= self.now.moment {
            rewrite.due = self.now.moment + GATHER;
            if self.has_leisure() {
                rewrite.owed_bytes = rewrite.owed_bytes.max(IDLE_IMAGE_BYTES);
            }
        }
        let mut written = 0;
        while rewrite.owed_bytes >= PIECE_BYTES_AIM && written < BLOCK_BYTES_AIM {
            let Some(slot) = holdings.slot_at(rewrite.place) else {
                (self.open.ends_rewrite, self.rewrite) = (true, None);
                self.rewritten.clear();
                return self.seal();
            };
            let state = holdings.state(slot).filter(|_| !self.rewritten.contains(slot));
            let from = rewrite.begun.take().map(|(_, cursor)| cursor);
            let bytes = if let Some(state) = state.filter(|_| self.lapsed.contains(slot)) {
                // The rewrite stays here until the slot is among the rewritten ones, or repeated.
                self.replace_for_rewrite(&state)
            } else {
                let (next, bytes) = state.map_or((None, 0), |state| self.repeat(&state, from));
                rewrite.begun = next.map(|cursor| (slot, cursor));
                rewrite.place += usize::from(next.is_none());
                bytes
            };
            rewrite.owed_bytes = rewrite.owed_bytes.saturating_sub(bytes);
            written += bytes;
        }
        self.rewrite = Some(rewrite);
    }

    /// As [`Self::write_piece`], for an image that repeats what the log has.
    fn repeat(&mut self, state: &SlotState<'_>, from: Option<Cursor>) -> (Option<Cursor>, usize) {
        if from.is_none() {
            LogItem::ImageBegins { replaces: false }.write(state.slot, &mut self.open.bytes);
        }
        self.write_piece(state, from.unwrap_or(Cursor::START))
    }
}
