//! The bounded channel through which an RDB file reaches the shard of the client that sent SYNC.

use std::sync::mpsc::{self, Receiver, SyncSender};
use std::sync::{Arc, Weak};

const QUEUED_PARTS_MAX: usize = 4;

/// What a file holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Content {
    /// The keys and the function libraries.
    All,
    /// Only the function libraries.
    Functions,
}

/// The next bytes for the client, or why there are no more.
pub type Part = Result<Vec<u8>, String>;

/// The exporting thread's end. Dropping it ends the transfer.
#[derive(Clone, Debug)]
pub struct Download {
    /// What the client has asked for.
    pub content: Content,
    /// A send waits while the client is behind.
    pub sender: SyncSender<Part>,
    client: Weak<()>,
}

/// The shard's end.
#[derive(Debug)]
pub(crate) struct Parts {
    pub(crate) receiver: Receiver<Part>,
    _client: Arc<()>,
}

impl Download {
    pub(super) fn new(content: Content) -> (Self, Parts) {
        let ((sender, receiver), client) = (mpsc::sync_channel(QUEUED_PARTS_MAX), Arc::new(()));
        let download = Self { content, sender, client: Arc::downgrade(&client) };
        (download, Parts { receiver, _client: client })
    }

    /// Whether the client still waits.
    pub fn is_wanted(&self) -> bool {
        self.client.strong_count() > 0
    }
}
