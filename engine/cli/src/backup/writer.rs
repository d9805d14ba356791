//! Writes a backup file. Pieces are grouped into blocks of one slot, so that the manifest stays
//! small however the slots' changes interleave.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, Write};

use piccolo_schema::ids::Slot;
use piccolo_wal::cluster_backup::file::{Extent, MAGIC, Manifest};
use piccolo_wal::cluster_backup::piece::{Piece, PieceKind};

use super::compression::compress;
use super::sections::{SectionKind, Sections};

/// The format with compressed blocks and with sections.
pub(super) const FORMAT: u16 = 2;
const BLOCK_BYTES_TARGET: usize = 256 << 10;
/// The limit on the unwritten changes of all slots.
const BUFFERED_BYTES_MAX: usize = 16 << 20;

pub(super) struct Writer<W: Write> {
    output: Output<W>,
    /// By stream and slot. Only the cut decides which stream's copy of a slot counts.
    copies: BTreeMap<(u64, Slot), SlotCopy>,
    buffered_bytes: usize,
    sections: Sections,
}

#[derive(Default)]
struct SlotCopy {
    blocks: Vec<Extent>,
    buffer: Vec<u8>,
}

struct Output<W: Write> {
    file: BufWriter<W>,
    offset: u64,
}

impl<W: Write> Writer<W> {
    pub(super) fn new(file: W) -> io::Result<Self> {
        let file = BufWriter::with_capacity(BLOCK_BYTES_TARGET, file);
        let mut output = Output { file, offset: 0 };
        output.append(&[MAGIC, &FORMAT.to_le_bytes()].concat())?;
        Ok(Self {
            output,
            copies: BTreeMap::new(),
            buffered_bytes: 0,
            sections: Sections::default(),
        })
    }

    pub(super) fn add_section(&mut self, kind: SectionKind, bytes: Vec<u8>) {
        self.sections.insert(kind, bytes);
    }

    pub(super) fn add(&mut self, stream: u64, piece: &Piece<'_>) -> io::Result<()> {
        if piece.kind == PieceKind::Start {
            let earlier = self.copies.remove(&(stream, piece.slot));
            self.buffered_bytes -= earlier.map_or(0, |it| it.buffer.len());
            return Ok(());
        }
        let copy = self.copies.entry((stream, piece.slot)).or_default();
        self.buffered_bytes -= copy.buffer.len();
        copy.buffer.extend(piece.header());
        copy.buffer.extend_from_slice(piece.records);
        if piece.kind == PieceKind::Chunk || copy.buffer.len() >= BLOCK_BYTES_TARGET {
            copy.flush(&mut self.output)?;
        }
        self.buffered_bytes += copy.buffer.len();
        if self.buffered_bytes > BUFFERED_BYTES_MAX {
            self.buffered_bytes = 0;
            self.copies.values_mut().try_for_each(|copy| copy.flush(&mut self.output))?;
        }
        Ok(())
    }

    /// Adds the blocks of these streams and slots to the manifest, and ends the file with it.
    pub(super) fn finish(
        mut self,
        copies: impl Iterator<Item = (u64, Slot)>,
        manifest: &mut Manifest,
    ) -> io::Result<()> {
        for (stream, slot) in copies {
            let mut copy = self.copies.remove(&(stream, slot)).unwrap_or_default();
            copy.flush(&mut self.output)?;
            if !copy.blocks.is_empty() {
                manifest.blocks.insert(slot, copy.blocks);
            }
        }
        let bytes = [self.sections.encode(), manifest.encode()].concat();
        let trailer = self.output.append(&bytes)?.to_trailer();
        self.output.append(&trailer)?;
        self.output.file.flush()
    }
}

impl SlotCopy {
    fn flush(&mut self, output: &mut Output<impl Write>) -> io::Result<()> {
        if !self.buffer.is_empty() {
            let pieces = std::mem::take(&mut self.buffer);
            self.blocks.push(Extent::of(output.offset, &pieces));
            output.append(&compress(&pieces))?;
        }
        Ok(())
    }
}

impl<W: Write> Output<W> {
    fn append(&mut self, bytes: &[u8]) -> io::Result<Extent> {
        crate::write_guard::check(bytes.len())?;
        let extent = Extent::of(self.offset, bytes);
        self.offset += extent.bytes;
        self.file.write_all(bytes).map(|()| extent)
    }
}
