//! The thread that imports the RDB file. It reaches the shards over socket pairs, so it needs no
//! listener, password or certificate, and no other process can use its connections.

use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::{fs, io, thread};

use mio::net::TcpStream;

use super::error::{RedisDirectoryError, at};
use super::{LOADED_FILE_NAME, LOADING_FILE_NAME, if_exists};
use crate::config::DumpLoader;
use crate::io::fs_directory::is_segment;
use crate::io::handoff::{ReactorQueues, ReactorToShardMessage};
use crate::io::thread_waker::ThreadWaker;
use crate::io::wal_fsync::{sync, sync_directory};

/// A load that starts once the shards run.
#[derive(Debug)]
pub(in crate::io) struct PendingLoad {
    pub(super) dump: PathBuf,
    /// The data directory, and whether it skips WAL fsyncs. `None` without persistence.
    pub(super) directory: Option<(PathBuf, Arc<AtomicBool>)>,
    pub(super) loader: DumpLoader,
}

/// The reactor's end of a running load. A node that stops does not wait for the thread.
#[derive(Debug)]
pub(in crate::io) struct DumpLoad(Receiver<Event>);

enum Event {
    Connected(UnixStream),
    Finished(Result<(), RedisDirectoryError>),
}

#[derive(Clone)]
struct ToReactor(SyncSender<Event>, Arc<ThreadWaker>);

impl PendingLoad {
    pub(in crate::io) fn start(self, reactor: Arc<ThreadWaker>) -> io::Result<DumpLoad> {
        let (sender, receiver) = mpsc::sync_channel(1);
        let reactor = ToReactor(sender, reactor);
        let run = move || reactor.send(Event::Finished(self.run(reactor.clone())));
        thread::Builder::new().name("rdb-load".into()).spawn(run).map(|_| DumpLoad(receiver))
    }

    fn run(self, reactor: ToReactor) -> Result<(), RedisDirectoryError> {
        let Self { dump, directory, loader } = self;
        tracing::info!("loading {}: clients wait until that is done", dump.display());
        let connect = move || {
            let (ours, theirs) = UnixStream::pair()?;
            theirs.set_nonblocking(true)?;
            reactor.send(Event::Connected(theirs));
            Ok(ours)
        };
        // With `--sync always`, each collection would wait for an fsync. None is needed, since a
        // crash erases the directory.
        if let Some((_, skips_fsyncs)) = &directory {
            skips_fsyncs.store(true, SeqCst);
        }
        let summary = loader(&dump, directory.is_some(), Box::new(connect))
            .map_err(RedisDirectoryError::Load)?;
        if let Some((path, skips_fsyncs)) = directory {
            // The first pass does the long work, which would look like a stall to the WAL thread.
            sync_segments(&path).map_err(at(&path))?;
            skips_fsyncs.store(false, SeqCst);
            sync_segments(&path).map_err(at(&path))?;
            fs::rename(path.join(LOADING_FILE_NAME), path.join(LOADED_FILE_NAME))
                .and_then(|()| sync_directory(&path))
                .map_err(at(&path))?;
        }
        tracing::info!("loaded {}, which Piccolo never updates: {summary}", dump.display());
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

impl DumpLoad {
    /// Passes the thread's new connections to shards. Returns the outcome once there is one.
    pub(in crate::io) fn poll(
        &self,
        shards: &mut ReactorQueues,
    ) -> Option<Result<(), RedisDirectoryError>> {
        loop {
            match self.0.try_recv().ok()? {
                Event::Connected(stream) => {
                    let stream = TcpStream::from_std(OwnedFd::from(stream).into());
                    shards.assign_to_next_shard(ReactorToShardMessage::Loader(stream));
                }
                Event::Finished(outcome) => return Some(outcome),
            }
        }
    }
}

impl ToReactor {
    fn send(&self, event: Event) {
        // It fails only while the process exits.
        drop(self.0.send(event));
        self.1.wake_unconditionally();
    }
}
