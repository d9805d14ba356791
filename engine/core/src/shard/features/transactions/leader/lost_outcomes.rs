//! In a cache: ends an intent whose outcome was lost with its decision slot. The transaction may
//! have committed, so neither the old nor the new values of its keys may be served.

use piccolo_schema::database::Database;
use piccolo_schema::ids::Era;
use piccolo_store::records::{self, Record};

use super::{Participant, stored};
use crate::shard::protocol::step::{AttemptId, StepAnswer};

impl Participant<'_> {
    pub(super) fn check_era(&self, era: Era) -> StepAnswer {
        let is_same = self.replicas.group(self.slot).is_some_and(|group| group.era() == era);
        if is_same { StepAnswer::Done } else { StepAnswer::Lost }
    }

    pub(super) fn delete_keys_of_intent(&mut self, id: AttemptId) -> StepAnswer {
        self.remove_empty_intent(id);
        if self.locks().holder(id).is_some_and(|holder| holder.decision_slot.is_some())
            && let Some(mut holder) = self.end_attempt(id)
        {
            (holder.writes.records, holder.events) = (deletions_for(&holder.writes.records), None);
            self.apply_writes(holder, |keyspace| stored::remove_intent(keyspace, id));
        }
        StepAnswer::Done
    }
}

/// The records that delete every key of a client that `records` would change.
fn deletions_for(mut records: &[u8]) -> Vec<u8> {
    let mut deletions = Vec::new();
    while let Ok(Some((database, record))) = records::take_next(&mut records) {
        if database != Database::SYSTEM {
            record.key().map_or(Record::Clear, Record::Delete).write_in(database, &mut deletions);
        }
        if let Record::Rename(rename) = record {
            Record::Delete(rename.target).write_in(rename.database, &mut deletions);
        }
    }
    deletions
}
