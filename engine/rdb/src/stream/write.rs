//! Encodes a stream.

use super::{
    ACTIVE_TIMES_TAG, Group, Idempotence, Pending, SAME_FIELDS_FLAG, State, TYPE_WITH_COUNTERS,
    TYPE_WITH_RELEASED, halves_of_id,
};
use crate::encode::{ValueType, string, write_length};
use crate::listpack::ListpackWriter;

/// The default of Redis' `stream-node-max-entries`.
const NODE_ENTRIES_MAX: usize = 100;
const REDIS_8_8_TYPE: ValueType = ValueType { code: TYPE_WITH_RELEASED, version: 14 };

/// Appends a stream of `count` entries, each an id with field names and values. The type is that of
/// Redis 7.0, unless the stream has state that only Redis 8.8 knows.
pub fn stream<'a>(
    count: usize,
    entries: impl Iterator<Item = (u128, impl Iterator<Item = [&'a [u8]; 2]> + Clone)>,
    state: &State,
    to: &mut Vec<u8>,
) -> ValueType {
    let (mut entries, is_portable) = (entries.peekable(), state.is_portable());
    let first_id = entries.peek().map_or(0, |(id, _)| *id);
    write_length(count.div_ceil(NODE_ENTRIES_MAX) as u64, to);
    while entries.peek().is_some() {
        write_node(&entries.by_ref().take(NODE_ENTRIES_MAX).collect::<Vec<_>>(), to);
    }
    write_length(count as u64, to);
    write_numbers(
        [state.last_id, first_id, state.max_deleted_id].map(halves_of_id).as_flattened(),
        to,
    );
    write_numbers(&[state.entries_added as u64, state.groups.len() as u64], to);
    for group in &state.groups {
        write_group(group, is_portable, to);
    }
    if is_portable {
        return ValueType::portable(TYPE_WITH_COUNTERS);
    }
    let Idempotence { duration_seconds, ids_per_producer_max, added_count, duplicate_count } =
        state.idempotence;
    let producer_count = 0;
    write_numbers(&[duration_seconds, ids_per_producer_max].map(i64::cast_unsigned), to);
    write_length(producer_count, to);
    write_numbers(&[added_count, duplicate_count].map(i64::cast_unsigned), to);
    REDIS_8_8_TYPE
}

impl State {
    /// Appends the consumers' active times to a DUMP payload, if the stream's type would lose them.
    /// Redis and Valkey ignore the bytes between a value and the footer.
    pub fn append_active_times(&self, payload: &mut Vec<u8>) {
        let consumers = || self.groups.iter().flat_map(|group| &group.consumers);
        if self.is_portable() && consumers().any(|it| it.active_at_ms != it.seen_at_ms) {
            payload.extend(ACTIVE_TIMES_TAG);
            payload.extend(consumers().flat_map(|it| it.active_at_ms.to_le_bytes()));
        }
    }

    fn is_portable(&self) -> bool {
        self.idempotence == Idempotence::default()
            && self.groups.iter().all(|group| group.released.is_empty())
    }
}

/// Ids are relative to the first entry's, and its field names are written once.
fn write_node<'a>(
    entries: &[(u128, impl Iterator<Item = [&'a [u8]; 2]> + Clone)],
    to: &mut Vec<u8>,
) {
    let ((base_id, first_fields), mut node) = (&entries[0], ListpackWriter::new());
    let shared_names = first_fields.clone().map(|[name, _]| name);
    let deleted_count = 0;
    for count in [entries.len(), deleted_count, shared_names.clone().count()] {
        node.integer(count as i64);
    }
    shared_names.clone().for_each(|name| node.string(name));
    node.integer(0);
    for (id, fields) in entries {
        let has_same_fields = fields.clone().map(|[name, _]| name).eq(shared_names.clone());
        node.integer(if has_same_fields { SAME_FIELDS_FLAG } else { 0 });
        for (half, base) in halves_of_id(*id).into_iter().zip(halves_of_id(*base_id)) {
            node.integer(half.wrapping_sub(base) as i64);
        }
        // An entry ends with the number of its items, so that it can be read backward.
        let count = fields.clone().count() as i64;
        if has_same_fields {
            fields.clone().for_each(|[_, value]| node.string(value));
            node.integer(3 + count);
        } else {
            node.integer(count);
            fields.clone().flatten().for_each(|item| node.string(item));
            node.integer(4 + 2 * count);
        }
    }
    string(&base_id.to_be_bytes(), to);
    string(&node.finish(), to);
}

fn write_group(group: &Group, is_portable: bool, to: &mut Vec<u8>) {
    let owned = group.consumers.iter().flat_map(|consumer| &consumer.pending);
    let mut all_pending: Vec<_> = owned.chain(&group.released).collect();
    all_pending.sort_unstable_by_key(|pending| pending.id);
    string(&group.name, to);
    write_numbers(&halves_of_id(group.last_delivered), to);
    write_numbers(&[group.entries_read as u64, all_pending.len() as u64], to);
    for pending in all_pending {
        to.extend(pending.id.to_be_bytes());
        to.extend(pending.delivered_at_ms.to_le_bytes());
        write_length(pending.delivery_count as u64, to);
    }
    write_length(group.consumers.len() as u64, to);
    for consumer in &group.consumers {
        string(&consumer.name, to);
        to.extend(consumer.seen_at_ms.to_le_bytes());
        if !is_portable {
            to.extend(consumer.active_at_ms.to_le_bytes());
        }
        write_ids(&consumer.pending, to);
    }
    if !is_portable {
        write_ids(&group.released, to);
    }
}

fn write_ids(pending: &[Pending], to: &mut Vec<u8>) {
    write_length(pending.len() as u64, to);
    to.extend(pending.iter().flat_map(|it| it.id.to_be_bytes()));
}

fn write_numbers(numbers: &[u64], to: &mut Vec<u8>) {
    for number in numbers {
        write_length(*number, to);
    }
}
