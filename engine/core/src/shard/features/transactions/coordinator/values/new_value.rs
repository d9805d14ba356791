//! Replaces the value of a key a page at a time.

use piccolo_schema::shard_message::ValuePage;
use piccolo_store::records::Record;

use super::Values;
use super::part::encode;
use crate::shard::features::transactions::coordinator::attempt::AttemptError;
use crate::shard::runtime::task_runner::with_shard;

/// A value whose pages are being written.
pub(super) struct NewValue<'k> {
    key: &'k [u8],
    bytes: usize,
    written_bytes: usize,
    /// The pages go to a hidden key. Otherwise the slot buffers them, and commits them at once.
    is_hidden: bool,
}

pub(super) fn can_use_hidden_keys() -> bool {
    with_shard(|shard| shard.env.context.all_members_have_0_6())
}

impl<'k> NewValue<'k> {
    /// Deletes the old value of `key`. The new one takes about `bytes` of memory.
    pub(super) async fn begin(
        values: &mut Values<'_>,
        key: &'k [u8],
        bytes: usize,
    ) -> Result<Self, AttemptError> {
        values.write(key, encode(&Record::Delete(b""))).await?;
        Ok(Self { key, bytes, written_bytes: 0, is_hidden: can_use_hidden_keys() })
    }

    /// Adds a page: at least one record, without a key.
    pub(super) async fn write(
        &mut self,
        values: &mut Values<'_>,
        records: Vec<u8>,
    ) -> Result<(), AttemptError> {
        if self.is_hidden {
            self.send(values, records).await
        } else {
            values.write(self.key, records).await.map(drop)
        }
    }

    /// Makes the value visible to the attempt's later commands, and to its commit.
    pub(super) async fn end(mut self, values: &mut Values<'_>) -> Result<(), AttemptError> {
        if self.is_hidden { self.send(values, Vec::new()).await } else { Ok(()) }
    }

    async fn send(
        &mut self,
        values: &mut Values<'_>,
        records: Vec<u8>,
    ) -> Result<(), AttemptError> {
        values.spend(records.len()).await?;
        if !can_use_hidden_keys() {
            // An older member has joined since the first page.
            return Err(AttemptError::Lost);
        }
        let (database, offset) = (values.destination_database, self.written_bytes);
        self.written_bytes += records.len();
        let (key, value_bytes) = (self.key.to_vec(), self.bytes);
        let page = ValuePage { step_count: 0, database, key, value_bytes, offset, records };
        values.attempt.write_page(values.coordinator.locator.slot(database, self.key), page).await
    }
}
