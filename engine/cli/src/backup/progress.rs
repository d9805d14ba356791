//! Shows how many of a backup's bytes and keys are done.

use std::collections::BTreeMap;

use piccolo_schema::ids::Slot;
use piccolo_store::records::{self, Record};
use piccolo_wal::cluster_backup::piece::{Piece, PieceKind};

use crate::transfer::progress::Progress;

pub(super) struct PieceProgress {
    pub(super) bar: Progress,
    /// The key of the collection with which a slot's last chunk ended, and the next may continue.
    last_keys: BTreeMap<Slot, Vec<u8>>,
}

impl PieceProgress {
    pub(super) fn start(verb: &'static str, total_bytes: u64) -> Self {
        Self { bar: Progress::start(verb, total_bytes), last_keys: BTreeMap::new() }
    }

    pub(super) fn advance(&mut self, piece: &Piece<'_>) {
        let keys = if piece.kind == PieceKind::Chunk { self.count_new_keys(piece) } else { 0 };
        self.bar.advance(keys, (piece.header().len() + piece.records.len()) as u64);
    }

    fn count_new_keys(&mut self, &Piece { slot, mut records, .. }: &Piece<'_>) -> usize {
        let (continued, mut count) = (self.last_keys.remove(&slot), 0);
        while let Ok(Some((_, record))) = records::take_next(&mut records) {
            count += usize::from(record.key() != continued.as_deref());
            if let (Record::Alter(last), []) = (record, records) {
                self.last_keys.insert(slot, last.key.to_vec());
            }
        }
        count
    }
}
