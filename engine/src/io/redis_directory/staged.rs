//! A file in `dir` that gets its name only when it is whole and durable.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use crate::io::clock::random_u128;
use crate::io::wal_fsync::sync_directory;

/// Where possible it has no name while it is written, so that a killed process leaves nothing.
pub(in crate::io) struct StagedFile<'a> {
    pub(in crate::io) file: File,
    directory: &'a Path,
    temporary: PathBuf,
    is_named: bool,
}

impl<'a> StagedFile<'a> {
    /// As with Redis, only the umask limits who can read the file.
    pub(in crate::io) fn create(directory: &'a Path) -> io::Result<Self> {
        let temporary = directory.join(format!("temp-{:x}.rdb", random_u128() as u64));
        let mut options = File::options();
        options.read(true).write(true);
        let unnamed = piccolo_os::create_unnamed_file(directory, options.clone());
        let is_named = unnamed.is_none();
        let file = unnamed.map_or_else(|| options.create_new(true).open(&temporary), Ok)?;
        Ok(Self { file, directory, temporary, is_named })
    }

    /// Atomically and durably takes the place of any file at `path`.
    pub(super) fn persist(mut self, path: &Path) -> io::Result<()> {
        piccolo_os::sync_all(&self.file)?;
        if !self.is_named {
            piccolo_os::link_unnamed_file(&self.file, &self.temporary)?;
            self.is_named = true;
        }
        fs::rename(&self.temporary, path)?;
        self.is_named = false;
        sync_directory(self.directory)
    }
}

impl Drop for StagedFile<'_> {
    fn drop(&mut self) {
        if self.is_named {
            drop(fs::remove_file(&self.temporary));
        }
    }
}
