//! Frees the space of deleted files in the background. The last `close` of a deleted WAL segment
//! takes about 0.1 s, and a rewrite deletes many segments while writes wait.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::mpsc::{self, Sender};
use std::thread;

/// The unit of `st_blocks` in stat(2).
const BLOCK_BYTES: u64 = 512;

/// The thread that closes deleted files.
#[derive(Debug)]
pub(super) struct FileCloser {
    /// Each file, and its bytes on the disk.
    files: Sender<(File, u64)>,
    pending_bytes: Arc<AtomicU64>,
}

impl FileCloser {
    pub(super) fn start() -> io::Result<Self> {
        let (files, queue) = mpsc::channel::<(File, u64)>();
        let pending_bytes = Arc::<AtomicU64>::default();
        let pending = Arc::clone(&pending_bytes);
        thread::Builder::new().name("file-closer".into()).spawn(move || {
            for (file, bytes) in queue {
                drop(file);
                pending.fetch_sub(bytes, SeqCst);
            }
        })?;
        Ok(Self { files, pending_bytes })
    }

    pub(super) fn close(&self, file: File) {
        let bytes = file.metadata().map_or(0, |it| it.blocks() * BLOCK_BYTES);
        self.pending_bytes.fetch_add(bytes, SeqCst);
        self.files.send((file, bytes)).expect("the thread runs until the sender is dropped");
    }

    /// The space that is about to be free.
    pub(super) fn pending_bytes(&self) -> u64 {
        self.pending_bytes.load(SeqCst)
    }
}
