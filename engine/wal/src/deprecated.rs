//! Aliases for released items that have been renamed or replaced.

use crate::{Block, Directory, DiskError, DiskStatus, ReplayBatch, WalLoader, Writer};

#[expect(deprecated, reason = "these functions take the record of release 0.4.0")]
pub(crate) mod piece {
    use piccolo_schema::database::Database;
    use piccolo_schema::ids::Slot;
    use piccolo_schema::locator::Locator;
    use piccolo_store::record::Record;

    use crate::cluster_backup::piece::{is_in_slot, may_be_in_slot};

    #[deprecated = "use `is_in_slot`"]
    #[doc(hidden)]
    pub fn belongs_to(slot: Slot, database: Database, record: &Record<'_>) -> bool {
        is_located_in(Locator::plain(), slot, database, record)
    }

    #[deprecated = "use `is_in_slot`"]
    #[doc(hidden)]
    pub fn is_located_in(
        locator: &Locator,
        slot: Slot,
        database: Database,
        record: &Record<'_>,
    ) -> bool {
        is_in_slot(locator, slot, database, &(*record).into())
    }

    #[deprecated = "use `may_be_in_slot`"]
    #[doc(hidden)]
    pub fn may_belong_to(slot: Slot, database: Database, record: &Record<'_>) -> bool {
        may_be_in_slot(slot, database, &(*record).into())
    }
}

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
