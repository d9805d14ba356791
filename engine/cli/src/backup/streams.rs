//! Reassembles the pieces in the shards' reports, and notices lost reports.

use std::collections::BTreeMap;

use piccolo_store::records::NotARecord;
use piccolo_wal::cluster_backup::message::Report;
use piccolo_wal::cluster_backup::piece::Piece;

/// The streams by their ids.
#[derive(Default)]
pub(super) struct Streams(BTreeMap<u64, Stream>);

#[derive(Default)]
struct Stream {
    received_bytes: u64,
    /// The received bytes that were not yet taken as pieces.
    buffer: Vec<u8>,
}

impl Streams {
    /// Takes the bytes out of a report. Returns false if earlier bytes of its stream are missing.
    pub(super) fn receive(&mut self, report: &mut Report) -> bool {
        let stream = self.0.entry(report.stream).or_default();
        let is_next = stream.received_bytes == report.offset;
        if is_next {
            stream.received_bytes += report.bytes.len() as u64;
            stream.buffer.extend(std::mem::take(&mut report.bytes));
        }
        is_next
    }

    /// Forgets the other streams. If one of them goes on, its earlier bytes count as missing.
    pub(super) fn retain(&mut self, keeps: impl Fn(&u64) -> bool) {
        self.0.retain(|id, _| keeps(id));
    }

    /// Passes each whole piece, with the id of its stream, to `take`.
    pub(super) fn take_pieces<E>(
        &mut self,
        mut take: impl FnMut(u64, Result<Piece<'_>, NotARecord>) -> Result<(), E>,
    ) -> Result<(), E> {
        for (id, Stream { buffer, .. }) in &mut self.0 {
            let mut rest = &buffer[..];
            while let Some(piece) = Piece::take_next(&mut rest).transpose() {
                take(*id, piece)?;
            }
            if rest.len() < buffer.len() {
                *buffer = rest.to_vec();
            }
        }
        Ok(())
    }
}
