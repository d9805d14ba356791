//! Splits a file into its segments. Each ends with a trailer that gives its length.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use piccolo_wal::cluster_backup::file::{Extent, TRAILER_BYTES};

use crate::backup::BackupError;
use crate::backup::reader::Reader;
use crate::backup::store::Store;

/// Downloads a file, and opens its segments one at a time. There is at least one.
pub(super) fn open<'a>(
    store: &'a Store,
    name: &str,
) -> Result<impl DoubleEndedIterator<Item = Result<Reader, BackupError>> + use<'a>, BackupError> {
    let (file, path) = (store.open(name)?, store.path(name));
    let ranges = split(&file).map_err(|error| BackupError::Read(path.clone(), error))?;
    let is_single = ranges.len() == 1;
    Ok(ranges.into_iter().rev().map(move |range| {
        let segment = if is_single { clone(&file, &path) } else { copy(store, &file, range) };
        Reader::open(segment?, &path)
    }))
}

pub(in crate::backup) fn last_key_count(store: &Store, name: &str) -> Result<u64, BackupError> {
    Ok(open(store, name)?.next_back().transpose()?.map_or(0, |it| it.manifest.key_count))
}

/// Last segment first. All bytes up to a damaged trailer count as one segment, which will not open.
fn split(file: &File) -> io::Result<Vec<Range<u64>>> {
    let (mut ranges, mut end) = (Vec::new(), file.metadata()?.len());
    loop {
        let (mut trailer, mut start) = ([0; TRAILER_BYTES], None);
        if let Some(offset) = end.checked_sub(TRAILER_BYTES as u64) {
            file.read_exact_at(&mut trailer, offset)?;
            let manifest = Extent::from_trailer(&trailer);
            start = manifest.and_then(|it| offset.checked_sub(it.bytes)?.checked_sub(it.offset));
        }
        ranges.push(start.unwrap_or(0)..end);
        match start {
            Some(start @ 1..) => end = start,
            _ => return Ok(ranges),
        }
    }
}

fn clone(file: &File, path: &Path) -> Result<File, BackupError> {
    file.try_clone().map_err(|error| BackupError::Read(path.into(), error))
}

fn copy(store: &Store, mut file: &File, range: Range<u64>) -> Result<File, BackupError> {
    let (mut copy, path) = store.temporary_file()?;
    let copied = file
        .seek(SeekFrom::Start(range.start))
        .and_then(|_| io::copy(&mut file.take(range.end - range.start), &mut copy));
    copied.map(|_| copy).map_err(|error| BackupError::Write(path, error))
}
