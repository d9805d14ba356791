//! The body of a request. A file is streamed, so that parts in flight take no memory.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

const CHUNK_BYTES: usize = 128 << 10;

/// Clones share the bytes, and are read independently.
#[derive(Clone)]
pub(super) struct Body {
    source: Source,
    unread: Range<u64>,
}

#[derive(Clone)]
enum Source {
    Memory(Arc<[u8]>),
    File(Arc<File>),
}

impl Body {
    pub(super) fn of_bytes(bytes: &[u8]) -> Self {
        Self { source: Source::Memory(bytes.into()), unread: 0..bytes.len() as u64 }
    }

    pub(super) fn of_file(file: &File) -> io::Result<Self> {
        let unread = 0..file.metadata()?.len();
        Ok(Self { source: Source::File(file.try_clone()?.into()), unread })
    }

    pub(super) fn size(&self) -> u64 {
        self.unread.end - self.unread.start
    }

    /// `range` counts from the start of the file or the bytes.
    pub(super) fn part(&self, range: Range<u64>) -> Self {
        Self { source: self.source.clone(), unread: range }
    }

    pub(super) fn md5(&self) -> io::Result<md5::Digest> {
        let mut reader = BufReader::with_capacity(CHUNK_BYTES, self.clone());
        let mut context = md5::Context::new();
        while !reader.fill_buf()?.is_empty() {
            context.consume(reader.buffer());
            reader.consume(reader.buffer().len());
        }
        Ok(context.finalize())
    }
}

impl Read for Body {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let (start, count) = (self.unread.start, self.size().min(buffer.len() as u64) as usize);
        let buffer = &mut buffer[..count];
        match &self.source {
            Source::Memory(bytes) => buffer.copy_from_slice(&bytes[start as usize..][..count]),
            Source::File(file) => file.read_exact_at(buffer, start)?,
        }
        self.unread.start += count as u64;
        Ok(count)
    }
}
