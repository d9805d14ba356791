//! Reduces a backup to the final values of the selected keys, grouped by the slots of the target.
//!
//! A slot without changes whose keys all stay is read from the backup. The other slots are replayed
//! into a temporary backup, so that the target needs no memory for what was deleted later.

mod key_counts;

use std::collections::BTreeMap;
use std::io;

use piccolo_schema::database::Database;
use piccolo_schema::ids::{Slot, Version};
use piccolo_schema::locator::Locator;
use piccolo_schema::time::UnixMillis;
use piccolo_store::Entry;
use piccolo_store::records::{self, Alter, Record};
use piccolo_store::slot_set::SlotSet;
use piccolo_wal::cluster_backup::file::Manifest;
use piccolo_wal::cluster_backup::piece::{Piece, PieceKind, is_in_slot};

use self::key_counts::{KeyCounter, KeyCounts};
use super::new_file::directory_of;
use super::reader::{Block, Reader};
use super::replay::{Key, RecordSink, Value, replay_selected};
use super::selection::Selection;
use super::writer::Writer;
use super::{BackupError, check_interrupt, pipe};
use crate::temporary;
use crate::transfer::progress::{Progress, print_line};

/// A collection is split into records of about this size.
const RECORD_BYTES_TARGET: usize = 32 << 10;
/// The only stream of the temporary backup.
const STREAM: u64 = 0;

/// A backup, by the slots of the target.
pub(super) struct Relocated<'a> {
    original: &'a Reader,
    /// The slots of `original` that `rewritten` replaces.
    replaced: SlotSet,
    rewritten: Option<Reader>,
    pub(super) counts: KeyCounts,
}

impl<'a> Relocated<'a> {
    /// Temporary files are beside the backup, if that directory can be written. `now` only decides
    /// which keys count as expired: the target deletes them by its own clock.
    pub(super) fn new(
        original: &'a Reader,
        locator: &Locator,
        selection: &Selection,
        now: UnixMillis,
    ) -> Result<Self, BackupError> {
        let (mut replaced, mut counts) = (SlotSet::default(), KeyCounts::default());
        let mut must_rewrite = !selection.is_all();
        for &slot in original.manifest.blocks.keys() {
            let mut counter = KeyCounter::new(now);
            visit_records(original, slot, |kind, database, record| {
                let moves = !is_in_slot(locator, slot, database, record);
                let is_selected = |key| selection.has_key(database.number(), key);
                if moves || kind != PieceKind::Chunk || !record.key().is_some_and(is_selected) {
                    replaced.insert(slot);
                } else {
                    counter.add(database, record);
                }
                must_rewrite |= moves;
            })?;
            if !replaced.contains(slot) {
                counts += counter.counts;
            }
        }
        let mut counter = KeyCounter::new(now);
        let outcome = (!replaced.is_empty())
            .then(|| rewrite(original, &replaced, locator, selection, &mut counter));
        let rewritten = match outcome {
            Some(Err(error @ BackupError::Write(..))) if !must_rewrite => {
                print_line(&format!(
                    "warning: {error}; so the target needs memory for keys that were deleted \
                     during the backup, and expired keys may count as restored"
                ));
                counts.live = (original.manifest.key_count as usize).saturating_sub(counts.expired);
                replaced = SlotSet::default();
                None
            }
            outcome => {
                counts += counter.counts;
                outcome.transpose()?
            }
        };
        Ok(Self { original, replaced, rewritten, counts })
    }

    /// The blocks of a slot of the target, in order.
    pub(super) fn blocks(&self, slot: Slot) -> impl Iterator<Item = Result<Block, BackupError>> {
        self.readers(slot).flat_map(move |reader| reader.blocks(slot))
    }

    /// Their total length.
    pub(super) fn bytes(&self, slot: Slot) -> u64 {
        let extents = self.readers(slot).filter_map(|it| it.manifest.blocks.get(&slot));
        extents.flatten().map(|extent| extent.bytes).sum()
    }

    fn readers(&self, slot: Slot) -> impl Iterator<Item = &Reader> {
        (!self.replaced.contains(slot)).then_some(self.original).into_iter().chain(&self.rewritten)
    }
}

fn rewrite(
    original: &Reader,
    slots: &SlotSet,
    locator: &Locator,
    selection: &Selection,
    counter: &mut KeyCounter,
) -> Result<Reader, BackupError> {
    let (path, fallback) = (original.path(), std::env::temp_dir());
    let beside = (path.as_os_str() != pipe::INPUT).then(|| temporary::file(directory_of(path)));
    let (directory, file) = match beside {
        Some(Ok(file)) => (directory_of(path), Ok(file)),
        _ => (fallback.as_path(), temporary::file(&fallback)),
    };
    let name = temporary::name(directory);
    let write_error = |error| BackupError::Write(name.clone(), error);
    let file = file.map_err(write_error)?;
    let mut writer = Writer::new(&file).map_err(write_error)?;
    let mut progress = Progress::start("preparing", slots.len() as u64);
    for slot in slots.iter() {
        let read = |sink: RecordSink<'_>| {
            original.blocks(slot).try_for_each(|block| {
                block.map_err(io::Error::other)?.pieces().try_for_each(|piece| sink(piece.records))
            })
        };
        let write = |key: Key<'_>, value: Value<'_>| {
            let database = Database::new(key.database).expect("the reader has checked it");
            // The writer joins only changes into blocks.
            let (kind, slot) = (PieceKind::Change, locator.slot(database, key.name));
            progress.advance(1, 0);
            visit_final_records(key, value, |record| {
                check_interrupt().map_err(io::Error::other)?;
                counter.add(database, record);
                let mut records = Vec::new();
                record.write_in(database, &mut records);
                writer.add(STREAM, &Piece { kind, slot, records: &records })
            })
        };
        replay_selected(directory, |database, key| selection.has_key(database, key), read, write)
            .map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => BackupError::Read(path.into(), error),
            _ => error.downcast().unwrap_or_else(write_error),
        })?;
        progress.advance(0, 1);
    }
    let (libraries, blocks) = (Vec::new(), BTreeMap::new());
    let mut manifest = Manifest { libraries, blocks, ..original.manifest };
    writer.finish(Slot::all().map(|slot| (STREAM, slot)), &mut manifest).map_err(write_error)?;
    Reader::open(file, &name)
}

/// Passes the records that create a key to `visit`. An empty collection has none.
fn visit_final_records(
    Key { name: key, expires, .. }: Key<'_>,
    value: Value<'_>,
    mut visit: impl FnMut(&Record<'_>) -> io::Result<()>,
) -> io::Result<()> {
    // The target assigns its own versions.
    let version = Version::ZERO;
    let mut collection = match value {
        Value::String { bytes, meta } => {
            let entry = Entry { meta: &meta, expires, ..Entry::new(key, &bytes, version) };
            return visit(&Record::Put(entry));
        }
        Value::Collection(collection) => collection,
    };
    let (kind, mut buffer) = (collection.kind, Vec::new());
    let mut flush = |operations: &[u8]| {
        visit(&Record::Alter(Alter { key, kind, operations, expires, version }))
    };
    collection.visit_operations(|operation| {
        operation.write(&mut buffer);
        if buffer.len() < RECORD_BYTES_TARGET { Ok(()) } else { flush(buffer.drain(..).as_slice()) }
    })?;
    if buffer.is_empty() { Ok(()) } else { flush(&buffer) }
}

fn visit_records(
    backup: &Reader,
    slot: Slot,
    mut visit: impl FnMut(PieceKind, Database, &Record<'_>),
) -> Result<(), BackupError> {
    for block in backup.blocks(slot) {
        for Piece { kind, mut records, .. } in block?.pieces() {
            while let Ok(Some((database, record))) = records::take_next(&mut records) {
                visit(kind, database, &record);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
