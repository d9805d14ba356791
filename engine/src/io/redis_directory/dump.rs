//! Recognizes an RDB file without reading all of it.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use piccolo_command::acl::Sha256;

use super::if_exists;

/// How much of each end is hashed. The start has the time of the save, and the end the checksum.
const SAMPLE_BYTES_MAX: u64 = 64 << 10;

pub(super) struct Dump {
    pub(super) path: PathBuf,
    /// Depends only on the contents, so that a copy of the whole `dir` still starts.
    pub(super) fingerprint: Vec<u8>,
}

impl Dump {
    /// `None` if there is no such file.
    pub(super) fn find(path: &Path) -> io::Result<Option<Self>> {
        let Some(metadata) = if_exists(path.metadata())? else { return Ok(None) };
        if !metadata.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        Ok(Some(Self { path: path.to_owned(), fingerprint: fingerprint(&File::open(path)?)? }))
    }

    pub(super) fn short_hash(&self) -> String {
        Sha256::of(&self.fingerprint).to_string()[..12].to_owned()
    }
}

pub(super) fn fingerprint(file: &File) -> io::Result<Vec<u8>> {
    let bytes = file.metadata()?.len();
    let sample_bytes = bytes.min(SAMPLE_BYTES_MAX);
    let mut samples = vec![0; 2 * sample_bytes as usize];
    let (start, end) = samples.split_at_mut(sample_bytes as usize);
    file.read_exact_at(start, 0)?;
    file.read_exact_at(end, bytes - sample_bytes)?;
    Ok(format!("{bytes} {}\n", Sha256::of(&samples)).into_bytes())
}

pub(super) fn modified_unix_seconds(path: &Path) -> Option<u64> {
    path.metadata().ok().filter(Metadata::is_file).map(|it| it.mtime().max(0) as u64)
}
