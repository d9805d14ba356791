//! Aliases for the methods of releases 0.1.0 and 0.2.0 that have been renamed.

use crate::{Block, Directory, DiskError, DiskStatus, ReplayBatch, WalLoader, Writer};

impl DiskError {
    #[deprecated = "renamed to `is_transient`"]
    #[doc(hidden)]
    pub fn may_pass(&self) -> bool {
        self.is_transient()
    }
}

impl DiskStatus {
    #[deprecated = "renamed to `synced_through`"]
    #[doc(hidden)]
    pub fn has_synced(block: &Block) -> Self {
        Self::synced_through(block)
    }
}

impl<D: Directory> WalLoader<D> {
    #[deprecated = "renamed to `next_batch`"]
    #[doc(hidden)]
    pub fn next_lot(&mut self) -> Result<Option<ReplayBatch>, DiskError> {
        self.next_batch()
    }
}

impl<D: Directory> Writer<D> {
    #[deprecated = "renamed to `status`"]
    #[doc(hidden)]
    pub fn news(&self, shard: usize) -> DiskStatus {
        self.status(shard)
    }
}
