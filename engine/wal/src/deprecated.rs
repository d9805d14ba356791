//! Aliases for the methods of releases 0.1.0 and 0.2.0 that have been renamed.

use crate::{Block, Directory, DiskError, DiskStatus, ReplayBatch, WalLoader, Writer};

impl DiskError {
    piccolo_schema::aliases! { fn may_pass(&self) -> bool = Self::is_transient; }
}

impl DiskStatus {
    piccolo_schema::aliases! { fn has_synced(block: &Block) -> Self = Self::synced_through; }
}

impl<D: Directory> WalLoader<D> {
    piccolo_schema::aliases! {
        fn next_lot(&mut self) -> Result<Option<ReplayBatch>, DiskError> = Self::next_batch;
    }
}

impl<D: Directory> Writer<D> {
    piccolo_schema::aliases! { fn news(&self, shard: usize) -> DiskStatus = Self::status; }
}
