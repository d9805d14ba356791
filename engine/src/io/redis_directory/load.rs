//! The thread that imports the RDB file.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::{fs, io};

use piccolo_os::sync_directory;

use super::aof::Aof;
use super::error::{RedisDirectoryError, at};
use super::if_exists;
use super::markers::{LOADED, LOADING};
use crate::config::{DumpLoader, ShardConnector};
use crate::io::client_thread::ClientThread;
use crate::io::fs_directory::is_segment;
use crate::io::thread_waker::ThreadWaker;
use crate::io::wal_fsync::sync;

/// A load that starts once the shards run.
#[derive(Debug)]
pub(in crate::io) struct PendingLoad {
    pub(super) dump: PathBuf,
    /// The data directory, and whether it skips WAL fsyncs. `None` without persistence.
    pub(super) directory: Option<(PathBuf, Arc<AtomicBool>)>,
    pub(super) loader: DumpLoader,
    /// Blocks Redis only after the load, so that it can start again if the load fails.
    pub(super) aof: Option<Aof>,
}

pub(in crate::io) type DumpLoad = ClientThread<Result<(), RedisDirectoryError>>;

impl PendingLoad {
    pub(in crate::io) fn start(self, reactor: Arc<ThreadWaker>) -> io::Result<DumpLoad> {
        ClientThread::start("rdb-load", reactor, |connect| self.run(connect))
    }

    fn run(self, connect: ShardConnector) -> Result<(), RedisDirectoryError> {
        let Self { dump, directory, loader, aof } = self;
        tracing::info!("loading {}: clients wait until that is done", dump.display());
        // With `--sync always`, each collection would wait for an fsync. None is needed, since a
        // crash erases the directory.
        if let Some((_, skips_fsyncs)) = &directory {
            skips_fsyncs.store(true, SeqCst);
        }
        let summary =
            loader(&dump, directory.is_some(), connect).map_err(RedisDirectoryError::Load)?;
        if let Some((path, skips_fsyncs)) = directory {
            // The first pass does the long work, which would look like a stall to the WAL thread.
            sync_segments(&path).map_err(at(&path))?;
            skips_fsyncs.store(false, SeqCst);
            sync_segments(&path).map_err(at(&path))?;
            aof.inspect(Aof::block_redis);
            fs::rename(path.join(LOADING), path.join(LOADED))
                .and_then(|()| sync_directory(&path))
                .map_err(at(&path))?;
        }
        tracing::info!("loaded {}: {summary}", dump.display());
        Ok(())
    }
}

fn sync_segments(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        // A rewrite may delete a segment meanwhile.
        if entry.file_name().to_str().is_some_and(is_segment)
            && let Some(file) = if_exists(fs::File::open(entry.path()))?
        {
            sync(&file)?;
        }
    }
    Ok(())
}
