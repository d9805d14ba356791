//! Buffers what a master sends in temporary files. A master disconnects a replica that reads too
//! slowly, so receiving must never wait for the target.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// Disk space is freed in units of this size.
const SEGMENT_BYTES_TARGET: u64 = 256 << 20;
const READ_BYTES_MAX: u64 = 256 << 10;

/// A queue of bytes, bounded by the free disk space.
#[derive(Default)]
pub(super) struct Spool(VecDeque<Segment>);

struct Segment {
    file: File,
    written_bytes: u64,
    read_bytes: u64,
}

impl Spool {
    pub(super) fn push(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.0.back().is_none_or(|last| last.written_bytes >= SEGMENT_BYTES_TARGET) {
            self.0.push_back(Segment { file: temporary_file()?, written_bytes: 0, read_bytes: 0 });
        }
        let last = self.0.back_mut().expect("there is a segment");
        last.file.write_all_at(bytes, last.written_bytes)?;
        last.written_bytes += bytes.len() as u64;
        Ok(())
    }

    /// Removes the oldest bytes; none only if the queue is empty.
    pub(super) fn pop(&mut self) -> io::Result<Vec<u8>> {
        let Some(first) = self.0.front_mut() else { return Ok(Vec::new()) };
        let count = READ_BYTES_MAX.min(first.written_bytes - first.read_bytes);
        let mut bytes = vec![0; count as usize];
        first.file.read_exact_at(&mut bytes, first.read_bytes)?;
        first.read_bytes += count;
        if first.read_bytes == first.written_bytes {
            // The last segment is reused, so a target that keeps up needs only a few cached pages.
            (first.read_bytes, first.written_bytes) = (0, 0);
            if self.0.len() > 1 {
                self.0.pop_front();
            }
        }
        Ok(bytes)
    }
}

/// An unlinked file in `TMPDIR`, which disappears however the process ends.
pub(super) fn temporary_file() -> io::Result<File> {
    crate::temporary::file(&std::env::temp_dir())
}
