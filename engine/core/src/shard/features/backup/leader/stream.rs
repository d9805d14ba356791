//! The bounded queue of the pieces that a backup has yet to read from a shard.

use std::collections::VecDeque;

use piccolo_wal::cluster_backup::piece::Piece;

/// The limit on unread bytes, not counting the longest piece.
const UNREAD_BYTES_MAX: usize = 64 << 20;
/// The queue grows by buffers of this size, so that it never moves its contents.
const BUFFER_BYTES: usize = 64 << 10;

#[derive(Debug, Default)]
pub(super) struct Stream {
    pub(super) id: u64,
    buffers: VecDeque<Vec<u8>>,
    offset: u64,
    unread_bytes: usize,
    longest_piece_bytes: usize,
    has_overflowed: bool,
}

impl Stream {
    pub(super) fn new(id: u64) -> Self {
        Self { id, ..Self::default() }
    }

    /// The number of bytes that were read.
    pub(super) fn offset(&self) -> u64 {
        self.offset
    }

    pub(super) fn unread_bytes(&self) -> usize {
        self.unread_bytes
    }

    /// Whether the limit was exceeded, so that the unread pieces are gone.
    pub(super) fn has_overflowed(&self) -> bool {
        self.has_overflowed
    }

    pub(super) fn push(&mut self, piece: &Piece<'_>) {
        let header = piece.header();
        self.unread_bytes += header.len() + piece.records.len();
        self.longest_piece_bytes = self.longest_piece_bytes.max(piece.records.len());
        self.has_overflowed |= self.unread_bytes > UNREAD_BYTES_MAX + self.longest_piece_bytes;
        if self.has_overflowed {
            return self.buffers.clear();
        }
        self.append(&header);
        self.append(piece.records);
    }

    fn append(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let Some(last) = self.buffers.back_mut().filter(|it| it.len() < BUFFER_BYTES) else {
                self.buffers.push_back(Vec::with_capacity(BUFFER_BYTES));
                continue;
            };
            let (fitting, rest) = bytes.split_at(bytes.len().min(BUFFER_BYTES - last.len()));
            last.extend_from_slice(fitting);
            bytes = rest;
        }
    }

    /// Takes up to `bytes_max` bytes.
    pub(super) fn read(&mut self, bytes_max: usize) -> Vec<u8> {
        let count = self.buffers.len().min(bytes_max / BUFFER_BYTES);
        let bytes = self.buffers.drain(..count).collect::<Vec<_>>().concat();
        self.offset += bytes.len() as u64;
        self.unread_bytes -= bytes.len();
        bytes
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::Slot;
    use piccolo_wal::cluster_backup::piece::PieceKind;

    use super::*;

    #[test]
    fn the_longest_value_fits_but_an_unread_stream_overflows_and_frees_its_memory() {
        let (mut stream, long) = (Stream::new(1), vec![0; UNREAD_BYTES_MAX]);
        let piece = |records| Piece { kind: PieceKind::Change, slot: Slot::default(), records };
        stream.push(&piece(&long));
        stream.push(&piece(b"short"));
        assert!(!stream.has_overflowed());
        stream.push(&piece(&long));
        assert!(stream.has_overflowed() && stream.buffers.is_empty());
    }
}
