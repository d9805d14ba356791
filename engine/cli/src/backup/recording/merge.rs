//! Joins a backup and its segments into a temporary backup.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;

use piccolo_schema::ids::Slot;
use piccolo_schema::time::UnixMillis;
use piccolo_store::slot_set::SlotSet;
use piccolo_wal::cluster_backup::file::Manifest;
use piccolo_wal::cluster_backup::piece::{Piece, PieceKind};

use super::segment::Link;
use super::timeline::SegmentFile;
use super::{segment_file, time};
use crate::backup::catalog::Entry;
use crate::backup::reader::Reader;
use crate::backup::sections::SectionKind;
use crate::backup::store::{Store, concurrently};
use crate::backup::writer::Writer;
use crate::backup::{BackupError, check_interrupt, cluster_state};
use crate::transfer::progress::{Progress, print_line};

/// The only stream of the temporary backup.
const STREAM: u64 = 0;

struct Merged<'a> {
    writer: Writer<File>,
    path: &'a Path,
    manifest: Manifest,
    /// The latest of each of [`cluster_state::KINDS`]; empty if it is not recorded.
    sections: [Vec<u8>; 2],
}

/// The state at the last cut up to `until`. `files` continue the backup without a break.
pub(super) fn merge(
    store: &Store,
    backup: &Entry,
    files: &[SegmentFile],
    until: UnixMillis,
    wants_cluster_state: bool,
) -> Result<Reader, BackupError> {
    let (first, (output, path)) = (backup.open(store)?, store.temporary_file()?);
    if first.manifest.time != backup.time || first.section(SectionKind::Recording).is_some() {
        return Err(misnamed(first.path()));
    }
    if wants_cluster_state && first.section(SectionKind::Origin).is_none() {
        let why = "release 0.4.0 recorded no changes of users and settings";
        print_line(&format!("warning: {why}: they are those of {}", time::format(backup.time)));
    }
    let write_error = |error| BackupError::Write(path.clone(), error);
    let mut merged = Merged {
        writer: output.try_clone().and_then(Writer::new).map_err(write_error)?,
        path: &path,
        manifest: Manifest { libraries: Vec::new(), blocks: BTreeMap::new(), ..first.manifest },
        sections: Default::default(),
    };
    let files = &files[..files.partition_point(|it| it.segment.from < until)];
    let mut progress = Progress::start("merging", files.len() as u64);
    progress.advance(first.manifest.key_count as usize, 0);
    merged.append(first, &SlotSet::default())?;
    // An idle file may have been replaced by a longer one since the listing, and its name suffices.
    let open =
        |it: &SegmentFile| it.segment.has_changes().then(|| segment_file::open(store, &it.name));
    concurrently(files, open, |file, segments| {
        if let Some(segments) = segments {
            let appended = merged.append_file(segments?, &store.path(&file.name), file, until);
            appended.map_err(|error| with_advice(error, file.segment.from))?;
        } else {
            merged.manifest.time = file.segment.to.min(until);
        }
        progress.advance(0, 1);
        Ok(())
    })?;
    let Merged { mut writer, mut manifest, sections, .. } = merged;
    for (kind, section) in cluster_state::KINDS.into_iter().zip(sections) {
        if !section.is_empty() {
            writer.add_section(kind, section);
        }
    }
    writer.finish(Slot::all().map(|slot| (STREAM, slot)), &mut manifest).map_err(write_error)?;
    Reader::open(output, &path)
}

impl Merged<'_> {
    fn append_file(
        &mut self,
        segments: impl Iterator<Item = Result<Reader, BackupError>>,
        path: &Path,
        file: &SegmentFile,
        until: UnixMillis,
    ) -> Result<(), BackupError> {
        for segment in segments {
            let segment = segment?;
            let link = segment.section(SectionKind::Recording).and_then(Link::decode);
            let fits = |it: &Link| {
                it.from == self.manifest.time && segment.manifest.time <= file.segment.to
            };
            let link = link.filter(fits).ok_or_else(|| misnamed(path))?;
            if segment.manifest.time > until {
                return Ok(());
            }
            self.append(segment, &link.restarted)?;
        }
        if self.manifest.time == file.segment.to { Ok(()) } else { Err(misnamed(path)) }
    }

    fn append(&mut self, reader: Reader, restarted: &SlotSet) -> Result<(), BackupError> {
        let write_error = |error| BackupError::Write(self.path.into(), error);
        let mut add = |piece: Piece<'_>| self.writer.add(STREAM, &piece).map_err(write_error);
        for slot in restarted.iter() {
            add(Piece { kind: PieceKind::Start, slot, records: &[] })?;
        }
        for block in reader.manifest.blocks.keys().flat_map(|slot| reader.blocks(*slot)) {
            block?.pieces().try_for_each(&mut add)?;
        }
        for (kind, latest) in cluster_state::KINDS.into_iter().zip(&mut self.sections) {
            if let Some(section) = reader.section(kind) {
                section.clone_into(latest);
            }
        }
        let Manifest { time, key_count, libraries, .. } = reader.manifest;
        (self.manifest.time, self.manifest.key_count) = (time, key_count);
        if !libraries.is_empty() {
            self.manifest.libraries = libraries;
        }
        check_interrupt()
    }
}

fn misnamed(path: &Path) -> BackupError {
    BackupError::Invalid(path.into(), "is not what its name says".into())
}

fn with_advice(error: BackupError, last_time: UnixMillis) -> BackupError {
    let BackupError::Invalid(path, why) = error else { return error };
    let time = time::format(last_time);
    BackupError::Invalid(path, format!("{why}: the last time before this gap is {time}"))
}
