//! Scans the slots that a shard leads into a stream, and adds every later change to scanned keys.

use std::borrow::Cow;

use piccolo_ring::group::Cursor;
use piccolo_schema::database::Database;
use piccolo_schema::ids::{Era, Slot, Term};
use piccolo_schema::limits::FRAME_BYTES_TARGET;
use piccolo_schema::time::Moment;
use piccolo_store::slot_set::SlotSet;
use piccolo_store::{KeyHasher, Tables, record};
use piccolo_wal::cluster_backup::piece::{Piece, PieceKind};

use super::cut::Cut;
use super::stream::Stream;
use crate::shard::slots::change_feed::{Delta, SlotChange};

/// One backup's state in a shard.
#[derive(Debug)]
pub(crate) struct Capture {
    pub(super) backup_id: u64,
    pub(super) expires_at: Moment,
    pub(super) stream: Stream,
    pub(super) cut: Cut,
    hasher: KeyHasher,
    /// By slot number: the era and term in which this shard led the slot at the last request.
    leaderships: Vec<Option<(Era, Term)>>,
    waiting: SlotSet,
    scanning: Option<(Slot, Cursor)>,
    pub(super) scanned: SlotSet,
}

impl Capture {
    pub(super) fn new(backup_id: u64, stream_id: u64, hasher: KeyHasher) -> Self {
        Self {
            backup_id,
            expires_at: Moment::default(),
            stream: Stream::new(stream_id),
            cut: Cut::default(),
            hasher,
            leaderships: vec![None; Slot::COUNT.into()],
            waiting: SlotSet::default(),
            scanning: None,
            scanned: SlotSet::default(),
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

    /// Scans about `bytes_target` bytes.
    pub(super) fn scan<'a>(&mut self, bytes_target: usize, tables_of: impl Fn(Slot) -> &'a Tables) {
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
            (Delta::Records(records), None) => Some(Cow::Borrowed(records)),
            (Delta::Records(records), Some(cursor)) => {
                tables.records_behind_cursor(&self.hasher, records, cursor).map(Cow::Owned)
            }
        };
        match passed {
            Some(records) => self.push(PieceKind::Change, slot, &records),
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
        while let Ok(Some((database, _))) = record::take_next(&mut rest) {
            let end = records.len() - rest.len();
            if database == Database::SYSTEM {
                push_unless_empty(&records[std::mem::replace(&mut kept, end..end)]);
            }
            kept.end = end;
        }
        push_unless_empty(&records[kept.start..]);
    }
}
