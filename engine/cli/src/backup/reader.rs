//! Reads a backup file slot by slot, and checks all that it returns.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use piccolo_schema::ids::Slot;
use piccolo_schema::limits::CHANGE_BYTES_MAX;
use piccolo_store::records;
use piccolo_wal::cluster_backup::file::{
    Extent, FORMAT as FORMAT_1, MAGIC, Manifest, TRAILER_BYTES,
};
use piccolo_wal::cluster_backup::piece::{Piece, may_be_in_slot};

use super::compression::{FRAME_HEADER_BYTES, checked_block, decompress, frame_bytes};
use super::progress::PieceProgress;
use super::sections::{SectionKind, Sections};
use super::writer::FORMAT;
use super::{BackupError, check_interrupt};

const HEADER_BYTES: u64 = MAGIC.len() as u64 + 2;
/// Enough for 40 million blocks.
const MANIFEST_BYTES_MAX: u64 = 1 << 30;
/// A chunk of the scan may have a key's longest value from each of the 32 databases.
const BLOCK_BYTES_MAX: u64 = 33 * CHANGE_BYTES_MAX as u64;
static ZEROS: [u8; 4096] = [0; 4096];
const TRUNCATED: &str = "is truncated, or its end is damaged";

pub(crate) struct Reader {
    input: Input,
    format: u16,
    sections: Sections,
    pub(crate) manifest: Manifest,
}

/// Whole pieces of one slot.
pub(crate) struct Block(Vec<u8>);

struct Input {
    file: File,
    path: PathBuf,
    bytes: u64,
}

impl Reader {
    /// Reads the manifest. `path` is for messages.
    pub(crate) fn open(file: File, path: &Path) -> Result<Self, BackupError> {
        let metadata = file.metadata().map_err(|error| BackupError::Read(path.into(), error))?;
        let input = Input { file, path: path.into(), bytes: metadata.len() };
        if metadata.is_dir() {
            let why = "is a directory: add a slash for its latest backup, or to restore a data \
                       directory, start a node on a copy of it";
            return Err(input.invalid(why));
        } else if !metadata.is_file() {
            return Err(input.invalid("is not a regular file: give - to read standard input"));
        }
        let format = input.read_format()?;
        let (sections, manifest) = input.read_manifest(format)?;
        Ok(Self { input, format, sections, manifest })
    }

    /// What messages call the backup.
    pub(crate) fn path(&self) -> &Path {
        &self.input.path
    }

    pub(crate) fn section(&self, kind: SectionKind) -> Option<&[u8]> {
        self.sections.get(kind)
    }

    /// The blocks of a slot, in order.
    pub(crate) fn blocks(&self, slot: Slot) -> impl Iterator<Item = Result<Block, BackupError>> {
        self.manifest.blocks.get(&slot).into_iter().flatten().map(move |extent| {
            check_interrupt()?;
            let bytes = match self.format {
                FORMAT_1 => self.input.read_checked(*extent)?,
                _ => self.input.read_compressed(*extent)?,
            };
            check_block(slot, &bytes).ok_or_else(|| self.input.damaged(extent.offset))?;
            Ok(Block(bytes))
        })
    }

    /// Reads all blocks, and passes their pieces to `inspect`.
    pub(super) fn verify(&self, mut inspect: impl FnMut(&Piece<'_>)) -> Result<(), BackupError> {
        let mut progress = PieceProgress::start("verifying", self.manifest.block_bytes());
        for block in self.manifest.blocks.keys().flat_map(|slot| self.blocks(*slot)) {
            for piece in block?.pieces() {
                inspect(&piece);
                progress.advance(&piece);
            }
        }
        Ok(())
    }
}

impl Block {
    pub(crate) fn pieces(&self) -> impl Iterator<Item = Piece<'_>> {
        let mut rest = &self.0[..];
        std::iter::from_fn(move || Piece::take_next(&mut rest).ok()?)
    }
}

impl Input {
    fn read_format(&self) -> Result<u16, BackupError> {
        let header = self.read(0, self.bytes.min(HEADER_BYTES))?;
        let format = header.strip_prefix(MAGIC).map(|it| it.try_into().map(u16::from_le_bytes));
        Err(match format {
            Some(Ok(format @ (FORMAT_1 | FORMAT))) => return Ok(format),
            Some(Ok(format)) => self.invalid(&format!(
                "has format {format}, so it is damaged or needs a later version of Piccolo"
            )),
            Some(Err(_)) => self.invalid(TRUNCATED),
            None if MAGIC.starts_with(&header) => self.invalid(TRUNCATED),
            None if header.starts_with(b"REDIS") || header.starts_with(b"VALKEY") => {
                self.invalid("is an RDB file: use `piccolo import`")
            }
            None => self.invalid("is not a backup of Piccolo (if it is compressed, unpack it)"),
        })
    }

    fn read_manifest(&self, format: u16) -> Result<(Sections, Manifest), BackupError> {
        let end = self.bytes.saturating_sub(TRAILER_BYTES as u64);
        let extent = Extent::from_trailer(&self.read(end, self.bytes - end)?)
            .filter(|extent| extent.offset.checked_add(extent.bytes) == Some(end))
            .filter(|extent| extent.bytes <= MANIFEST_BYTES_MAX)
            .ok_or_else(|| self.invalid(TRUNCATED))?;
        let mut bytes = &self.read_checked(extent)?[..];
        let sections =
            if format == FORMAT_1 { Some(Sections::default()) } else { Sections::take(&mut bytes) };
        sections.zip(Manifest::decode(bytes)).ok_or_else(|| self.damaged(extent.offset))
    }

    /// The extent has the offset of the frame, and the length and checksum of its contents.
    fn read_compressed(&self, extent: Extent) -> Result<Vec<u8>, BackupError> {
        let (offset, damaged) = (extent.offset, || self.damaged(extent.offset));
        // A damaged length must not decide how much memory is taken.
        let length_max = extent.bytes.saturating_add(FRAME_HEADER_BYTES as u64).saturating_mul(2);
        let length = frame_bytes(&self.read(offset, FRAME_HEADER_BYTES as u64)?)
            .filter(|it| *it <= length_max.min(self.bytes - offset))
            .ok_or_else(damaged)?;
        let frame = self.read(offset, length)?;
        let block = checked_block(&frame, extent.bytes).ok_or_else(damaged)?;
        let mut bytes = self.allocate(offset, extent.bytes)?;
        let is_intact = decompress(block, &mut bytes) && Extent::of(offset, &bytes) == extent;
        is_intact.then_some(bytes).ok_or_else(damaged)
    }

    fn read_checked(&self, extent: Extent) -> Result<Vec<u8>, BackupError> {
        let bytes = self.read(extent.offset, extent.bytes)?;
        let is_intact = Extent::of(extent.offset, &bytes) == extent;
        is_intact.then_some(bytes).ok_or_else(|| self.damaged(extent.offset))
    }

    fn read(&self, offset: u64, length: u64) -> Result<Vec<u8>, BackupError> {
        if offset.saturating_add(length) > self.bytes {
            return Err(self.invalid(TRUNCATED));
        }
        let mut bytes = self.allocate(offset, length)?;
        let result = self.file.read_exact_at(&mut bytes, offset);
        result.map(|()| bytes).map_err(|error| BackupError::Read(self.path.clone(), error))
    }

    /// A buffer for the block at `offset`, whose length may be wrong.
    fn allocate(&self, offset: u64, length: u64) -> Result<Vec<u8>, BackupError> {
        let mut bytes = Vec::new();
        if length > BLOCK_BYTES_MAX {
            return Err(self.damaged(offset));
        } else if bytes.try_reserve_exact(length as usize).is_err() {
            let size = crate::output::bytes(length);
            return Err(self.invalid(&format!(
                "has a block of {size} at byte {offset}: it is damaged, or needs more memory"
            )));
        }
        // With `opt-level = 1`, this crate would share the `resize` of an unoptimized one.
        for start in (0..length as usize).step_by(ZEROS.len()) {
            bytes.extend_from_slice(&ZEROS[..ZEROS.len().min(length as usize - start)]);
        }
        Ok(bytes)
    }

    fn damaged(&self, offset: u64) -> BackupError {
        self.invalid(&format!("is damaged in the block at byte {offset}"))
    }

    fn invalid(&self, why: &str) -> BackupError {
        BackupError::Invalid(self.path.clone(), why.into())
    }
}

/// `None` unless the block consists of whole records of `slot`.
fn check_block(slot: Slot, mut block: &[u8]) -> Option<()> {
    while !block.is_empty() {
        let mut records = Piece::take_next(&mut block).ok()??.records;
        while let Some((database, record)) = records::take_next(&mut records).ok()? {
            may_be_in_slot(slot, database, &record).then_some(())?;
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use piccolo_schema::database::Database;
    use piccolo_schema::time::UnixMillis;
    use piccolo_store::records::Record;
    use piccolo_wal::cluster_backup::piece::PieceKind;

    use super::*;
    use crate::backup::store::file_in_tmpdir;
    use crate::backup::writer::Writer;

    /// A backup with a change of a key of database 16, which it says is in `slot`.
    fn backup(slot: Slot) -> Vec<u8> {
        let (mut bytes, mut records) = (Vec::new(), Vec::new());
        Record::Delete(b"k").write_in(Database::new(16).unwrap(), &mut records);
        let mut writer = Writer::new(&mut bytes).unwrap();
        writer.add(1, &Piece { kind: PieceKind::Change, slot, records: &records }).unwrap();
        let (time, libraries) = (UnixMillis(5), b"code".to_vec());
        let mut manifest = Manifest { time, key_count: 0, libraries, blocks: [].into() };
        writer.add_section(SectionKind::Users, b"users".to_vec());
        writer.finish([(1, slot)].into_iter(), &mut manifest).unwrap();
        bytes
    }

    fn verify(bytes: &[u8]) -> Result<(), String> {
        let (mut file, _) = file_in_tmpdir().unwrap();
        file.write_all(bytes).unwrap();
        Reader::open(file, Path::new("f"))
            .and_then(|it| it.verify(|_| {}))
            .map_err(|it| it.to_string())
    }

    #[test]
    fn every_truncation_and_every_flipped_bit_is_refused() {
        let bytes = backup(Slot::of_hash(512));
        assert_eq!(verify(&bytes), Ok(()));
        for bit in 0..8 * bytes.len() {
            assert_eq!(verify(&bytes[..bit / 8]), Err(format!("f {TRUNCATED}")));
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(verify(&damaged).is_err(), "{bit}");
        }
    }

    #[test]
    fn a_key_in_the_wrong_slot_is_refused() {
        assert!(verify(&backup(Slot::of_hash(513))).unwrap_err().contains("is damaged"));
    }
}
