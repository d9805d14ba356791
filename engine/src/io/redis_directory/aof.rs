//! What Redis finds in `dir` with `appendonly yes`.
//!
//! It then ignores the RDB file, and takes a missing AOF for an empty database. So `dir` always has
//! either an AOF with all data, or an invalid manifest, with which Redis refuses to start.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use piccolo_os::{sync_all, sync_directory};

use super::if_exists;
use crate::config::RedisFiles;

/// The invalid manifest. Redis prints it in its error.
const NOTICE: &[u8] = b"Piccolo has newer data. Start it, and stop it with SHUTDOWN SAVE\n";

#[derive(Debug)]
pub(super) struct Aof {
    /// The single file of Redis 6, which later releases load if there is no manifest.
    file: PathBuf,
    directory: PathBuf,
    pub(super) manifest: PathBuf,
    /// Whether this process has put `file` in place.
    is_offered: AtomicBool,
}

impl Aof {
    pub(super) fn new(files: &RedisFiles) -> Self {
        let directory = files.dir.join(&files.appenddirname);
        Self {
            file: files.dir.join(&files.appendfilename),
            manifest: directory.join(files.appendfilename.with_added_extension("manifest")),
            directory,
            is_offered: AtomicBool::new(false),
        }
    }

    /// Only warns of a failure, because a node must also start on a full disk.
    pub(super) fn block_redis(&self) {
        if let Err(error) = self.write_notice() {
            tracing::warn!(
                "cannot write {}: {error}: Redis may start empty here, unless this server stops \
                 with SHUTDOWN SAVE",
                self.manifest.display()
            );
        }
    }

    pub(super) fn unblock_redis(&self) -> io::Result<()> {
        if !is_notice(&self.manifest) {
            return Ok(());
        }
        fs::remove_file(&self.manifest)?;
        sync_directory(&self.directory)?;
        // It may have other files, or be a mount point.
        drop(fs::remove_dir(&self.directory));
        Ok(())
    }

    /// Lets Redis start from the file that `create` durably puts at the given path.
    pub(super) fn offer(&self, create: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
        create(&self.file)?;
        self.is_offered.store(true, SeqCst);
        self.unblock_redis()
    }

    /// Undoes [`Self::offer`], before the file can become stale.
    pub(super) fn withdraw(&self) -> io::Result<()> {
        if self.is_offered.swap(false, SeqCst) {
            self.block_redis();
            if_exists(fs::remove_file(&self.file))?;
        }
        Ok(())
    }

    fn write_notice(&self) -> io::Result<()> {
        if self.manifest.exists() && !is_notice(&self.manifest) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        fs::create_dir_all(&self.directory)?;
        let mut manifest = File::create(&self.manifest)?;
        // An empty manifest is invalid too.
        drop(manifest.write_all(NOTICE));
        sync_all(&manifest)?;
        sync_directory(&self.directory)?;
        self.directory.parent().map_or(Ok(()), sync_directory)
    }
}

/// Whether Piccolo has written this manifest, in whole or in part.
pub(super) fn is_notice(path: &Path) -> bool {
    let mut start = Vec::new();
    let read = |file: File| file.take(NOTICE.len() as u64 + 1).read_to_end(&mut start);
    path.is_file() && File::open(path).and_then(read).is_ok() && NOTICE.starts_with(&start)
}
