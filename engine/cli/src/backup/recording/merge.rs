//! Joins a backup and its segments into a temporary backup.

use std::collections::BTreeMap;
use std::thread;

use piccolo_schema::ids::Slot;
use piccolo_store::slot_set::SlotSet;
use piccolo_wal::cluster_backup::file::Manifest;
use piccolo_wal::cluster_backup::piece::{Piece, PieceKind};

use super::segment::{Link, Segment};
use super::time;
use crate::backup::catalog::Entry;
use crate::backup::reader::Reader;
use crate::backup::sections::SectionKind;
use crate::backup::store::Store;
use crate::backup::writer::Writer;
use crate::backup::{BackupError, check_interrupt};
use crate::import::progress::Progress;

/// The only stream of the temporary backup.
const STREAM: u64 = 0;
/// Most segments are small, so a store's latency limits the speed.
const CONCURRENT_DOWNLOADS_MAX: usize = 8;

pub(super) fn merge(
    store: &Store,
    backup: &Entry,
    segments: &[Segment],
) -> Result<Reader, BackupError> {
    let (first, (file, path)) = (backup.open(store)?, store.temporary_file()?);
    let write_error = |error| BackupError::Write(path.clone(), error);
    let mut writer = Writer::new(&file).map_err(write_error)?;
    for kind in [SectionKind::Users, SectionKind::Settings] {
        if let Some(section) = first.section(kind) {
            writer.add_section(kind, section.to_vec());
        }
    }
    let mut manifest =
        Manifest { libraries: Vec::new(), blocks: BTreeMap::new(), ..first.manifest };
    let mut append = |(reader, restarted): (Reader, SlotSet)| {
        let mut add = |piece: Piece<'_>| writer.add(STREAM, &piece).map_err(write_error);
        for slot in restarted.iter() {
            add(Piece { kind: PieceKind::Start, slot, records: &[] })?;
        }
        for block in reader.manifest.blocks.keys().flat_map(|slot| reader.blocks(*slot)) {
            block?.pieces().try_for_each(&mut add)?;
        }
        let Manifest { time, key_count, libraries, .. } = reader.manifest;
        (manifest.time, manifest.key_count) = (time, key_count);
        if !libraries.is_empty() {
            manifest.libraries = libraries;
        }
        check_interrupt()
    };
    let mut progress = Progress::start("merging", segments.len() as u64);
    progress.advance(first.manifest.key_count as usize, 0);
    append((first, SlotSet::default()))?;
    for segments in segments.chunks(CONCURRENT_DOWNLOADS_MAX) {
        thread::scope(|scope| {
            let download = |segment| scope.spawn(move || open(store, backup, segment));
            let downloads: Vec<_> = segments.iter().map(download).collect();
            segments.iter().zip(downloads).try_for_each(|(segment, download)| {
                let opened = download.join().expect("a download does not panic");
                opened.and_then(&mut append).map_err(|error| with_advice(error, segment))
            })
        })?;
        progress.advance(0, segments.len() as u64);
    }
    writer.finish(Slot::all().map(|slot| (STREAM, slot)), &mut manifest).map_err(write_error)?;
    Reader::open(file, &path)
}

/// Returns the segment and the slots that start again in it.
fn open(
    store: &Store,
    backup: &Entry,
    segment: &Segment,
) -> Result<(Reader, SlotSet), BackupError> {
    let name = segment.name(&backup.name);
    let reader = Reader::open(store.open(&name)?, &store.path(&name))?;
    match reader.section(SectionKind::Recording).and_then(Link::decode) {
        Some(link) if (link.from, reader.manifest.time) == (segment.from, segment.to) => {
            Ok((reader, link.restarted))
        }
        _ => Err(BackupError::Invalid(store.path(&name), "is not what its name says".into())),
    }
}

fn with_advice(error: BackupError, segment: &Segment) -> BackupError {
    let BackupError::Invalid(path, why) = error else { return error };
    let time = time::format(segment.from);
    BackupError::Invalid(path, format!("{why}: the last time before this gap is {time}"))
}
