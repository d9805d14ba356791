//! The size budget of stream replies, which are measured before they are written.

use piccolo_resp::reply::{REPLY_BYTES_MAX, Reply, bulk_bytes};
use piccolo_schema::limits::COMMAND_BYTES_MAX;
use piccolo_store::collection::Element;

use super::groups::CallingConsumer;
use super::id::Id;
use super::layout::{Entry, Stream};
use crate::bad_argument::streams::BadStreamArgument;
use crate::call::HandlerResult;

/// An upper bound on the reply bytes of one list item apart from its names or fields: an id and
/// some numbers.
pub(super) const ITEM_OVERHEAD_BYTES: usize = 112;

/// A field with an empty name and value is stored in one byte, and expands the most.
const REPLY_BYTES_PER_ENCODED_BYTE_MAX: usize = 2 * bulk_bytes(0);

/// The number of bytes that a reply may take.
pub(super) struct ReplyBudget {
    total_bytes: usize,
    bytes_left: usize,
    /// The bytes charged for each delivered entry in addition to its fields.
    overhead_bytes_per_delivery: usize,
}

impl ReplyBudget {
    /// The budget of a read-only command, which has no extra charge per delivered entry.
    pub(super) fn for_read(reply: &Reply<'_>) -> Self {
        let total_bytes = reply.budget(REPLY_BYTES_MAX);
        Self { total_bytes, bytes_left: total_bytes, overhead_bytes_per_delivery: 0 }
    }

    /// The budget of a command that delivers entries. The reply to a write must fit in one frame
    /// between nodes, or it would be lost. So must the change, in which each pending entry repeats
    /// the group and consumer names; and the command must not take seconds.
    pub(super) fn for_delivery(reply: &Reply<'_>, caller: CallingConsumer<'_>) -> Self {
        let total_bytes = reply.budget(COMMAND_BYTES_MAX);
        Self {
            total_bytes,
            bytes_left: total_bytes,
            overhead_bytes_per_delivery: 8
                * (ITEM_OVERHEAD_BYTES + caller.group.len() + caller.consumer.len()),
        }
    }

    /// Subtracts `bytes` from the budget. If they do not fit, fails and subtracts nothing.
    pub(super) fn charge(&mut self, bytes: usize) -> HandlerResult {
        self.bytes_left = self
            .bytes_left
            .checked_sub(bytes)
            .ok_or(BadStreamArgument::ReplyTooLong(self.total_bytes))?;
        Ok(())
    }

    /// Charges for `count` entries that are delivered without their fields (JUSTID).
    pub(super) fn charge_ids(&mut self, count: usize) -> HandlerResult {
        self.charge(self.overhead_bytes_per_delivery * count)
    }

    /// Charges for one entry that [`write_delivered`] will write.
    pub(super) fn charge_entry(&mut self, stream: Stream<'_>, id: Id) -> HandlerResult {
        self.charge(
            self.overhead_bytes_per_delivery + stream.entry(id).map_or(0, entry_fields_bytes),
        )
    }

    /// Charges for items whose names or fields have these lengths, and writes their array header.
    pub(super) fn charge_and_begin_array(
        &mut self,
        lengths: impl Iterator<Item = usize>,
        reply: &mut Reply<'_>,
    ) -> HandlerResult {
        let mut count = 0;
        for bytes in lengths {
            self.charge(ITEM_OVERHEAD_BYTES + bytes)?;
            count += 1;
        }
        reply.array(count);
        Ok(())
    }

    /// Charges for all entries, and writes them as an array. Writes nothing if they do not fit.
    pub(super) fn write_entries<'e>(
        &mut self,
        entries: impl Iterator<Item = Entry<'e>> + Clone,
        reply: &mut Reply<'_>,
    ) -> HandlerResult {
        // Measuring decodes every field, so it is done only near the limit.
        let (mut count, mut bound) = (0, 0);
        let surely_fits = entries.clone().all(|entry| {
            count += 1;
            bound += ITEM_OVERHEAD_BYTES
                + REPLY_BYTES_PER_ENCODED_BYTE_MAX * entry.fields.encoded_bytes();
            bound <= self.bytes_left
        });
        if surely_fits {
            reply.array(count);
            return self
                .charge(entries.map(|it| ITEM_OVERHEAD_BYTES + write_entry(it, reply)).sum());
        }
        self.charge_and_begin_array(entries.clone().map(entry_fields_bytes), reply)?;
        entries.for_each(|entry| _ = write_entry(entry, reply));
        Ok(())
    }
}

/// The reply bytes of an entry's fields.
pub(super) fn fields_bytes<'f>(fields: impl Iterator<Item = Element<'f>>) -> usize {
    fields.map(|field| bulk_bytes(field.name.len()) + bulk_bytes(field.value.len())).sum()
}

/// As [`fields_bytes`], for a stored entry.
fn entry_fields_bytes(entry: Entry<'_>) -> usize {
    entry.fields.map(|(name, value)| bulk_bytes(name.len()) + bulk_bytes(value.text_bytes())).sum()
}

/// Returns the [reply bytes of the fields](fields_bytes).
pub(super) fn write_entry(entry: Entry<'_>, reply: &mut Reply<'_>) -> usize {
    reply.array(2);
    write_id_and_fields(entry, reply)
}

/// Returns the same.
pub(super) fn write_id_and_fields(entry: Entry<'_>, reply: &mut Reply<'_>) -> usize {
    entry.id.write(reply);
    reply.array(2 * entry.fields.clone().count());
    let before = reply.written();
    for (name, value) in entry.fields {
        reply.bulk(name);
        value.with_text(|text| reply.bulk(text));
    }
    reply.written() - before
}

/// Writes the entries with these ids. A deleted entry has null instead of its fields.
pub(super) fn write_delivered(stream: Stream<'_>, ids: &[Id], reply: &mut Reply<'_>) {
    reply.array(ids.len());
    for id in ids {
        if let Some(entry) = stream.entry(*id) {
            write_entry(entry, reply);
        } else {
            reply.array(2);
            id.write(reply);
            reply.null_array();
        }
    }
}
