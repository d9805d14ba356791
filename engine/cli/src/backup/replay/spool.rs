//! An append-only buffer that continues in a temporary file when it outgrows its memory.

use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

const MEMORY_BYTES_MAX: usize = if cfg!(test) { 256 } else { 1 << 20 };
const READ_BUFFER_BYTES: u64 = 16 << 10;

pub(crate) struct Spool<'a> {
    directory: &'a Path,
    file: Option<File>,
    file_bytes: u64,
    /// The bytes that follow those of the file.
    tail: Vec<u8>,
}

impl<'a> Spool<'a> {
    pub(crate) fn new(directory: &'a Path) -> Self {
        Self { directory, file: None, file_bytes: 0, tail: Vec::new() }
    }

    pub(crate) fn len(&self) -> u64 {
        self.file_bytes + self.tail.len() as u64
    }

    pub(crate) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.tail.len() + bytes.len() <= MEMORY_BYTES_MAX {
            self.tail.extend_from_slice(bytes);
            return Ok(());
        }
        crate::write_guard::check(self.tail.len() + bytes.len())?;
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(crate::temporary::file(self.directory)?),
        };
        file.write_all(&self.tail)?;
        file.write_all(bytes)?;
        self.file_bytes = self.len() + bytes.len() as u64;
        self.tail.clear();
        Ok(())
    }

    /// Appends bytes with their length, for [`read_item`].
    pub(crate) fn append_item(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.append(&(bytes.len() as u32).to_le_bytes())?;
        self.append(bytes)
    }

    pub(crate) fn reader(&self, range: Range<u64>) -> BufReader<impl Read> {
        let capacity = READ_BUFFER_BYTES.min(range.end - range.start);
        BufReader::with_capacity(capacity as usize, RangeReader { spool: self, range })
    }

    pub(crate) fn copy_to(&self, range: Range<u64>, out: &mut impl Write) -> io::Result<()> {
        io::copy(&mut self.reader(range), out).map(drop)
    }
}

/// Replaces `item` with the next bytes that [`Spool::append_item`] has written.
pub(crate) fn read_item(from: &mut impl Read, item: &mut Vec<u8>) -> io::Result<()> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    item.resize(u32::from_le_bytes(length) as usize, 0);
    from.read_exact(item)
}

struct RangeReader<'a> {
    spool: &'a Spool<'a>,
    range: Range<u64>,
}

impl Read for RangeReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let (Spool { file, file_bytes, tail, .. }, at) = (self.spool, self.range.start);
        let wanted = buffer.len().min((self.range.end - at) as usize);
        let count = match file {
            Some(file) if at < *file_bytes => file.read_at(&mut buffer[..wanted], at)?,
            _ => (&tail[(at - file_bytes) as usize..]).read(&mut buffer[..wanted])?,
        };
        self.range.start += count as u64;
        Ok(count)
    }
}
