//! The fsync calls that make the WAL durable, and the thread that makes them in the background.
//! [`piccolo_wal::Writer`] decides when.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::{self, Thread};

use super::clock::Clock;

/// The last one or two chunks of this size stay in the page cache. More is written there, and a
/// write to a part of an uncached page has to read it first.
pub(super) const CACHED_CHUNK_BYTES: u64 = 1 << 20;

/// The background thread that calls fsync while the WAL thread keeps writing.
#[derive(Debug)]
pub(super) struct FsyncThread {
    pub(super) files_to_fsync: Sender<Arc<File>>,
    /// The outcome of each fsync, in order: the microseconds that it took, or its error.
    pub(super) fsync_micros_results: Receiver<io::Result<u64>>,
}

impl FsyncThread {
    /// Starts the thread, which unparks `writer` after each fsync.
    pub(super) fn start(writer: Thread) -> io::Result<Self> {
        let ((files_to_fsync, requests), (result_sender, fsync_micros_results)) =
            (mpsc::channel::<Arc<File>>(), mpsc::channel());
        thread::Builder::new().name("log-sync".into()).spawn(move || {
            while requests.recv().is_ok_and(|file| result_sender.send(sync(&file)).is_ok()) {
                writer.unpark();
            }
        })?;
        Ok(Self { files_to_fsync, fsync_micros_results })
    }
}

/// Fsyncs a file and drops its pages from the page cache: they are not read again, and count
/// against a container's memory. Returns the microseconds that the fsync took.
pub(super) fn sync(file: &File) -> io::Result<u64> {
    let (bytes, clock) = (file.metadata()?.len(), Clock::start());
    let began = clock.now().moment;
    piccolo_os::sync_data(file)?;
    let took = clock.now().moment.0 - began.0;
    drop_cached_chunks(file, bytes);
    Ok(took)
}

/// Drops a file's first `bytes` from the page cache, except for their last chunks.
pub(super) fn drop_cached_chunks(file: &File, bytes: u64) {
    let chunks = (bytes / CACHED_CHUNK_BYTES).saturating_sub(1);
    if let Some(done) = NonZeroU64::new(chunks * CACHED_CHUNK_BYTES) {
        piccolo_os::drop_cached_pages(file, done);
    }
}
