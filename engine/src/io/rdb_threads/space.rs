//! Keeps exports from taking the disk space that the WAL needs.

use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use piccolo_core::shard::SharedCounters;
use piccolo_wal::{Directory, reserved_bytes};

use crate::io::FsDirectory;
use crate::io::data_directory::DataDirectory;

#[derive(Debug)]
pub(super) struct WalSpace {
    pub(super) path: PathBuf,
    segment_bytes: u64,
}

impl WalSpace {
    pub(super) fn of(directory: &DataDirectory) -> Self {
        let path = directory.settings.path.clone();
        Self { path, segment_bytes: directory.wal_loader.segment_bytes }
    }

    /// Fails unless `bytes` may be written to a file in `directory`.
    pub(super) fn check(
        &self,
        shards: &[SharedCounters],
        directory: &Path,
        bytes: usize,
    ) -> io::Result<()> {
        let data_bytes = SharedCounters::checkpoint_bytes(shards).unwrap_or(0);
        let reserved = reserved_bytes(self.segment_bytes, data_bytes);
        if FsDirectory::open_read_only(&self.path).free_bytes()? >= reserved + bytes as u64
            || directory.metadata()?.dev() != self.path.metadata()?.dev()
        {
            return Ok(());
        }
        let mib = reserved >> 20;
        let why = format!("the write-ahead log needs the disk's last {mib} MiB: free some space");
        Err(io::Error::new(ErrorKind::StorageFull, why))
    }
}
