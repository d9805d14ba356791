//! Reads the source's changes on a thread, into temporary files of marks. A node drops its queue of
//! changes if nobody reads it, so the reading must never wait for the target.

use std::fs::File;
use std::io::{BufReader, BufWriter, Seek as _};
use std::path::Path;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::Duration;

use super::marks::MarkWriter;
use crate::backup::BackupError;
use crate::backup::node::Node;
use crate::backup::take::watch::{Cut, Watcher};
use crate::import::error::FollowError;
use crate::import::sides::Sides;
use crate::temporary;

const IDLE_READ_INTERVAL: Duration = Duration::from_millis(100);
/// How long the thread may take to close its streams. Otherwise they time out.
const CLOSE_TIME_MAX: Duration = Duration::from_millis(500);

/// What has changed between two cuts. The first batch names all keys.
pub(super) struct Batch {
    pub(super) marks: BufReader<File>,
    pub(super) mark_count: u64,
    /// One bit for each database in which keys may have been deleted without a mark.
    pub(super) databases_with_unmarked_deletions: u64,
    pub(super) cut: Cut,
}

pub(super) struct Changes {
    /// Each message asks for a cut. The thread ends when this is dropped.
    requests: Option<Sender<()>>,
    batches: Receiver<Result<Batch, BackupError>>,
}

impl Changes {
    pub(super) fn start(sides: &Sides, is_cache: bool) -> Self {
        let mut node = Node::known_source(sides.source.clone(), sides.timeout);
        let ((requests, requested), (finished, batches)) = (mpsc::channel(), mpsc::channel());
        thread::spawn(move || {
            let directory = std::env::temp_dir();
            if let Err(error) = watch(&mut node, is_cache, &directory, &requested, &finished) {
                drop(finished.send(Err(error)));
            }
        });
        Self { requests: Some(requests), batches }
    }

    /// The changes up to a cut that begins after this call. Calls `check` while it waits.
    pub(super) fn next_batch(
        &self,
        check: impl Fn() -> Result<(), FollowError>,
    ) -> Result<Batch, FollowError> {
        // If the thread has ended, it has left its error.
        self.requests.iter().for_each(|it| it.send(()).unwrap_or_default());
        loop {
            match self.batches.recv_timeout(IDLE_READ_INTERVAL) {
                Ok(batch) => return batch.map_err(|it| FollowError::Changes(Box::new(it))),
                Err(RecvTimeoutError::Timeout) => check()?,
                Err(RecvTimeoutError::Disconnected) => return Err(FollowError::Interrupted),
            }
        }
    }
}

impl Drop for Changes {
    fn drop(&mut self) {
        self.requests = None;
        drop(self.batches.recv_timeout(CLOSE_TIME_MAX));
    }
}

fn watch(
    node: &mut Node,
    is_cache: bool,
    directory: &Path,
    requested: &Receiver<()>,
    finished: &Sender<Result<Batch, BackupError>>,
) -> Result<(), BackupError> {
    let write_error = |error| BackupError::Write(directory.into(), error);
    let new_writer =
        || temporary::file(directory).map(BufWriter::new).map(MarkWriter::new).map_err(write_error);
    let mut watcher = Watcher::start(node, new_writer()?, directory)?;
    if is_cache {
        watcher.accept_lost_slots()?;
    }
    let mut has_more = false;
    loop {
        match requested.recv_timeout(if has_more { Duration::ZERO } else { IDLE_READ_INTERVAL }) {
            Ok(()) => {
                let (cut, writer) = watcher.cut(new_writer()?)?;
                let mut file =
                    writer.out.into_inner().map_err(|it| write_error(it.into_error()))?;
                file.rewind().map_err(write_error)?;
                let has_gap = writer.has_rescan || cut.has_moved_slots;
                let batch = Batch {
                    marks: BufReader::new(file),
                    mark_count: writer.count,
                    databases_with_unmarked_deletions: if has_gap {
                        u64::MAX
                    } else {
                        writer.flushed_databases
                    },
                    cut,
                };
                drop(finished.send(Ok(batch)));
            }
            Err(RecvTimeoutError::Timeout) => has_more = watcher.read()?,
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        }
    }
}
