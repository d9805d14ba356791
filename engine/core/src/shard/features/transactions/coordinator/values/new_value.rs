//! Replaces the value of a key a page at a time.

use piccolo_schema::shard_message::ValuePage;
use piccolo_store::records::Record;

use super::Values;
use super::part::encode;
use crate::shard::features::transactions::coordinator::attempt::AttemptError;

/// A value whose pages are being written to a hidden key.
pub(super) struct NewValue<'k> {
    key: &'k [u8],
    bytes: usize,
    written_bytes: usize,
}

impl<'k> NewValue<'k> {
    /// Deletes the old value of `key`. The new one takes about `bytes` of memory.
    pub(super) async fn begin(
        values: &mut Values<'_>,
        key: &'k [u8],
        bytes: usize,
    ) -> Result<Self, AttemptError> {
        values.write(key, encode(&Record::Delete(b""))).await?;
        Ok(Self { key, bytes, written_bytes: 0 })
    }

    /// Makes the value visible to the attempt's later commands, and to its commit.
    pub(super) async fn end(mut self, values: &mut Values<'_>) -> Result<(), AttemptError> {
        self.write(values, Vec::new()).await
    }

    /// Adds a page of records without a key. An empty page ends the value.
    pub(super) async fn write(
        &mut self,
        values: &mut Values<'_>,
        records: Vec<u8>,
    ) -> Result<(), AttemptError> {
        values.spend(records.len()).await?;
        let (database, offset) = (values.destination_database, self.written_bytes);
        self.written_bytes += records.len();
        let (key, value_bytes) = (self.key.to_vec(), self.bytes);
        let page = ValuePage { step_count: 0, database, key, value_bytes, offset, records };
        values.attempt.write_page(values.coordinator.locator.slot(database, self.key), page).await
    }
}
