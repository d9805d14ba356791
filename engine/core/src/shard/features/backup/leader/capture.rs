//! Scans the slots that a shard leads into a stream, and adds every later change to scanned keys.

use std::borrow::Cow;

use piccolo_ring::group::Cursor;
use piccolo_schema::database::Database;
use piccolo_schema::ids::{Era, Slot, Term};
use piccolo_schema::limits::FRAME_BYTES_TARGET;
use piccolo_schema::time::Moment;
use piccolo_store::slot_set::SlotSet;
use piccolo_store::{KeyHasher, Tables, records};
use piccolo_wal::cluster_backup::piece::{Piece, PieceKind};

use super::cut::Cut;
use super::stream::Stream;
use crate::shard::replicas::change_feed::{Delta, SlotChange};
use crate::simulation::Threshold;

/// A scan inside a list or stream must be faster than the appends, or it would never end.
const SCAN_BYTES_PER_CHANGE_BYTE: usize = 2;

/// A renamed value that the backup lacks is copied in one turn if it has at most this size, or this
/// share of its slot. Otherwise the slot is scanned again, over many turns.
const COPIED_VALUE_BYTES_MAX: Threshold = Threshold { normal: 16 << 20, low: 64 };
const COPIED_VALUE_SHARE_DIVISOR: usize = 4;

/// One backup's state in a shard.
#[derive(Debug)]
pub(crate) struct Capture {
    pub(super) backup_id: u64,
    pub(super) expires_at: Moment,
    pub(super) stream: Stream,
    pub(super) cut: Cut,
    /// Changes have filled the reply to the last read, or to any read since a cut was attempted.
    pub(super) is_behind: bool,
    hasher: KeyHasher,
    /// By slot number: the era and term in which this shard led the slot at the last request.
    leaderships: Vec<Option<(Era, Term)>>,
    waiting: SlotSet,
    scanning: Option<(Slot, Cursor)>,
    pub(super) scanned: SlotSet,
    /// What the scan of a large collection owes for the changes since the last request.
    owed_bytes: usize,
}

impl Capture {
    pub(super) fn new(backup_id: u64, stream_id: u64, hasher: KeyHasher) -> Self {
        Self {
            backup_id,
            expires_at: Moment::default(),
            stream: Stream::new(stream_id),
            cut: Cut::default(),
            is_behind: false,
            hasher,
            leaderships: vec![None; Slot::COUNT.into()],
            waiting: SlotSet::default(),
            scanning: None,
            scanned: SlotSet::default(),
            owed_bytes: 0,
        }
    }

    pub(super) fn unscanned_count(&self) -> usize {
        self.waiting.len() + usize::from(self.scanning.is_some())
    }

    /// Starts a slot again in each new term, since changes of the last one may have been undone.
    pub(super) fn set_leadership(&mut self, slot: Slot, leadership: Option<(Era, Term)>) {
        let known = &mut self.leaderships[usize::from(slot.number())];
        if std::mem::replace(known, leadership) != leadership {
            self.waiting.set(slot, leadership.is_some());
            self.scanning.take_if(|(scanning, _)| *scanning == slot);
            self.scanned.remove(slot);
            self.cut.invalidate(slot);
            if let Some((Era(era), _)) = leadership {
                // The hash is keyed with the cluster's id.
                let records = &self.hasher.hash(&era.to_le_bytes()).to_le_bytes();
                self.stream.push(&Piece { kind: PieceKind::Start, slot, records });
            }
        }
    }

    /// Scans about `bytes_target` bytes, or what is owed if that is more.
    pub(super) fn scan<'a>(&mut self, bytes_target: usize, tables_of: impl Fn(Slot) -> &'a Tables) {
        let bytes_target = bytes_target.max(std::mem::take(&mut self.owed_bytes));
        let (mut bytes, mut chunk) = (0, Vec::new());
        while bytes < bytes_target
            && let Some((slot, from)) = self.scanning.or_else(|| self.start_next_slot())
        {
            chunk.clear();
            let next =
                tables_of(slot).write_chunk(&self.hasher, from, FRAME_BYTES_TARGET, &mut chunk);
            self.scanning = next.map(|cursor| (slot, cursor));
            self.scanned.set(slot, next.is_none());
            self.push(PieceKind::Chunk, slot, &chunk);
            bytes += chunk.len();
        }
    }

    fn start_next_slot(&mut self) -> Option<(Slot, Cursor)> {
        Some((self.waiting.pop()?, Cursor::from(0)))
    }

    /// Handles a change that was just applied to `tables`.
    #[cold]
    #[inline(never)]
    pub(crate) fn on_change(&mut self, change: &SlotChange<'_>, tables: &Tables) {
        let SlotChange { slot, delta, .. } = *change;
        let cursor = self.scanning.filter(|(scanning, _)| *scanning == slot).map(|it| it.1);
        let passed = match (delta, cursor) {
            (_, None) if !self.scanned.contains(slot) => return,
            (Delta::Whole(..), _) => None,
            // `large-values.md`, rule 4: a backup has no hidden keys, so it cannot rename one.
            (Delta::Records(records), None) if !records::has_rename_of_hidden_key(records) => {
                Some(Cow::Borrowed(records))
            }
            (Delta::Records(records), _) => {
                let share = tables.uncompressed_bytes() / COPIED_VALUE_SHARE_DIVISOR;
                let bytes_max = COPIED_VALUE_BYTES_MAX.get().max(share);
                tables.records_for_backup(&self.hasher, records, cursor, bytes_max).map(Cow::Owned)
            }
        };
        match passed {
            Some(records) => {
                if cursor.is_some_and(|cursor| cursor.place > 0) {
                    self.owed_bytes += SCAN_BYTES_PER_CHANGE_BYTE * records.len();
                }
                self.push(PieceKind::Change, slot, &records);
            }
            // The next request starts the slot again.
            None => self.set_leadership(slot, None),
        }
    }

    /// Queues the records, without those of the system database.
    fn push(&mut self, kind: PieceKind, slot: Slot, records: &[u8]) {
        let mut push_unless_empty = |records: &[u8]| {
            if !records.is_empty() {
                self.stream.push(&Piece { kind, slot, records });
            }
        };
        let (mut rest, mut kept) = (records, 0..0);
        while let Ok(Some((database, record))) = records::take_next(&mut rest) {
            let end = records.len() - rest.len();
            if database == Database::SYSTEM {
                push_unless_empty(&records[std::mem::replace(&mut kept, end..end)]);
            } else if matches!(record, records::Record::Clear) {
                self.cut.on_flush();
            }
            kept.end = end;
        }
        push_unless_empty(&records[kept.start..]);
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::{ClusterId, Version};
    use piccolo_schema::time::UnixMillis;
    use piccolo_store::collection::Kind;
    use piccolo_store::keyspace::{Changes, Keyspace};

    use super::*;

    #[test]
    fn the_scan_of_a_list_ends_although_it_grows_by_more_than_a_request_scans() {
        let (hasher, slot, version) =
            (KeyHasher::new(ClusterId(7)), Slot::default(), Version::ZERO);
        let (mut capture, mut tables) = (Capture::new(1, 1, hasher), Tables::new());
        capture.set_leadership(slot, Some((Era::FIRST, Term(1))));
        for _ in 0..5 {
            let mut changes = Changes::default();
            let mut keyspace =
                Keyspace::new(&mut tables, hasher, UnixMillis(0), version, Some(&mut changes));
            let appended = keyspace.alter(keyspace.key(b"k"), Kind::List, |list| {
                (0..100).for_each(|_| list.insert(list.read().len(), &[0; 10_000]));
            });
            assert!(appended.is_ok());
            let delta = Delta::Records(&changes.records);
            capture.on_change(&SlotChange { slot, version, delta }, &tables);
            capture.scan(1, |_| &tables);
        }
        assert_eq!(capture.unscanned_count(), 0);
    }
}
