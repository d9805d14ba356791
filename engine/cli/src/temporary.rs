//! Temporary files.

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// A file for reading and writing. It has no name, so it is gone however the process ends.
pub(crate) fn file(directory: &Path) -> io::Result<File> {
    let path = name(directory);
    let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    fs::remove_file(path).map(|()| file)
}

pub(crate) fn name(directory: &Path) -> PathBuf {
    directory.join(format!("piccolo-{:x}.tmp", RandomState::new().hash_one(())))
}
