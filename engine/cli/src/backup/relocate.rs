//! Regroups a backup by the slots of a cluster with another locator, and drops the keys that are
//! not selected.
//!
//! A slot whose keys all stay is read from the backup. The records of the other slots go to a
//! temporary backup. Renames and flushes are resolved on the way, since they hold only within the
//! original slot.

use std::collections::BTreeMap;
use std::path::Path;

use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::locator::Locator;
use piccolo_store::Entry;
use piccolo_store::record::{self, Alter, Patch, Record};
use piccolo_store::slot_set::SlotSet;
use piccolo_wal::cluster_backup::file::Manifest;
use piccolo_wal::cluster_backup::piece::{Piece, PieceKind, is_located_in};

use super::BackupError;
use super::new_file::directory_of;
use super::reader::{Block, Reader};
use super::selection::Selection;
use super::writer::Writer;
use crate::export::renames::{self, FinalNames, Renames};
use crate::import::progress::Progress;
use crate::temporary;

/// The only stream of the temporary backup.
const STREAM: u64 = 0;

/// A backup, by the slots of the target.
pub(super) struct Relocated<'a> {
    original: &'a Reader,
    /// The slots of `original` that `rewritten` replaces.
    replaced: SlotSet,
    rewritten: Option<Reader>,
}

impl<'a> Relocated<'a> {
    /// The temporary file is beside the backup at `path`, if that directory can be written.
    pub(super) fn new(
        original: &'a Reader,
        locator: &Locator,
        selection: &Selection,
        path: &Path,
    ) -> Result<Self, BackupError> {
        let mut replaced = SlotSet::default();
        for &slot in original.manifest.blocks.keys() {
            visit_records(original, slot, |_, database, record| {
                if !is_located_in(locator, slot, database, record)
                    || !selection.has_record(database, record)
                {
                    replaced.insert(slot);
                }
                Ok(())
            })?;
        }
        let rewritten =
            (!replaced.is_empty()).then(|| rewrite(original, &replaced, locator, selection, path));
        Ok(Self { original, rewritten: rewritten.transpose()?, replaced })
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

    /// The original comes first, so that its flushes spare the keys from other slots.
    fn readers(&self, slot: Slot) -> impl Iterator<Item = &Reader> {
        (!self.replaced.contains(slot)).then_some(self.original).into_iter().chain(&self.rewritten)
    }
}

fn rewrite(
    original: &Reader,
    slots: &SlotSet,
    locator: &Locator,
    selection: &Selection,
    path: &Path,
) -> Result<Reader, BackupError> {
    let fallback = std::env::temp_dir();
    let (directory, file) = match temporary::file(directory_of(path)) {
        Ok(file) => (directory_of(path), Ok(file)),
        Err(_) => (fallback.as_path(), temporary::file(&fallback)),
    };
    let name = temporary::name(directory);
    let write_error = |error| BackupError::Write(name.clone(), error);
    let file = file.map_err(write_error)?;
    let (mut writer, mut records) = (Writer::new(&file).map_err(write_error)?, Vec::new());
    let mut progress = Progress::start("regrouping", slots.len() as u64);
    for slot in slots.iter() {
        let final_names = final_names(original, slot)?;
        visit_records(original, slot, |number, database, record| {
            let name = renames::name(database, record.key().unwrap_or_default());
            let Some([database, key @ ..]) = final_names.of(number, &name) else { return Ok(()) };
            let database = Database::new(*database).expect("the reader has checked the database");
            let record = with_key(record, key).filter(|_| selection.has_key(database, key));
            let Some(record) = record else { return Ok(()) };
            records.clear();
            record.write_in(database, &mut records);
            let (kind, slot) = (PieceKind::Change, locator.slot(database, key));
            writer.add(STREAM, &Piece { kind, slot, records: &records }).map_err(write_error)
        })?;
        progress.advance(0, 1);
    }
    let (libraries, blocks) = (Vec::new(), BTreeMap::new());
    let mut manifest = Manifest { libraries, blocks, ..original.manifest };
    writer.finish(Slot::all().map(|slot| (STREAM, slot)), &mut manifest).map_err(write_error)?;
    Reader::open(file, &name)
}

fn final_names(backup: &Reader, slot: Slot) -> Result<FinalNames, BackupError> {
    let mut renames = Renames::default();
    visit_records(backup, slot, |number, database, record| {
        renames.observe(number, database, record);
        Ok(())
    })?;
    Ok(renames.resolve())
}

/// The record for a value that has had the name `key` from the start; `None` if it needs none.
fn with_key<'a>(record: &Record<'a>, key: &'a [u8]) -> Option<Record<'a>> {
    match *record {
        Record::Put(entry) => Some(Record::Put(Entry { key, ..entry })),
        Record::Patch(patch) => Some(Record::Patch(Patch { key, ..patch })),
        Record::Alter(alter) => Some(Record::Alter(Alter { key, ..alter })),
        Record::Delete(_) => Some(Record::Delete(key)),
        Record::Rename(_) | Record::Clear => None,
    }
}

/// Passes each record of a slot to `visit`, with its number and its database.
fn visit_records(
    backup: &Reader,
    slot: Slot,
    mut visit: impl FnMut(u64, Database, &Record<'_>) -> Result<(), BackupError>,
) -> Result<(), BackupError> {
    let mut number = 0;
    for block in backup.blocks(slot) {
        for Piece { mut records, .. } in block?.pieces() {
            while let Ok(Some((database, record))) = record::take_next(&mut records) {
                visit(number, database, &record)?;
                number += 1;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
