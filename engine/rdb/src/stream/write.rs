//! Encodes a stream.

use std::convert::Infallible;

use super::{
    ACTIVE_TIMES_TAG, Consumer, Group, Idempotence, Pending, Producer, SAME_FIELDS_FLAG, State,
    TYPE_WITH_ACTIVE_TIMES, TYPE_WITH_COUNTERS, TYPE_WITH_IDEMPOTENCE, TYPE_WITH_RELEASED,
    halves_of_id,
};
use crate::encode::{ValueType, string, write_length};
use crate::format::Format;
use crate::listpack::ListpackWriter;

/// The default of Redis' `stream-node-max-entries`.
pub const NODE_ENTRIES_MAX: usize = 100;

/// Appends a stream of `count` entries, each an id with field names and values. The type is that of
/// Redis 7.0, unless the stream has state that only Redis 8.8 knows.
pub fn stream<'a>(
    count: usize,
    entries: impl Iterator<Item = (u128, impl Iterator<Item = [&'a [u8]; 2]> + Clone)>,
    state: &State,
    to: &mut Vec<u8>,
) -> ValueType {
    stream_for(state.oldest_format(), count, entries, state, to)
}

/// As [`stream`], in the type of `format`. That must hold `state`, as Redis 8.8 always does.
pub fn stream_for<'a>(
    format: Format,
    count: usize,
    entries: impl Iterator<Item = (u128, impl Iterator<Item = [&'a [u8]; 2]> + Clone)>,
    state: &State,
    to: &mut Vec<u8>,
) -> ValueType {
    let mut entries = entries.peekable();
    let first_id = entries.peek().map_or(0, |(id, _)| *id);
    write_length(count.div_ceil(NODE_ENTRIES_MAX) as u64, to);
    while entries.peek().is_some() {
        stream_node(format, &entries.by_ref().take(NODE_ENTRIES_MAX).collect::<Vec<_>>(), to);
    }
    stream_end(format, count, first_id, state, to)
}

/// Appends what follows the nodes of a stream of `count` entries, as [`stream_for`] does.
pub fn stream_end(
    format: Format,
    count: usize,
    first_id: u128,
    state: &State,
    to: &mut Vec<u8>,
) -> ValueType {
    let Ok(()) = state.write(format, count, first_id, to, |group, consumer, to| {
        match consumer {
            Some(consumer) => write_ids(&consumer.pending, to),
            None => write_group_pending(group, to),
        }
        Ok::<_, Infallible>(())
    });
    ValueType { code: type_code(format), version: format.version() }
}

pub(crate) fn type_code(format: Format) -> u8 {
    match format {
        Format::Redis7 => TYPE_WITH_COUNTERS,
        Format::Redis8 => TYPE_WITH_RELEASED,
        Format::Redis86 => TYPE_WITH_IDEMPOTENCE,
        Format::Redis74 | Format::Valkey8 | Format::Valkey90 | Format::Valkey9 => {
            TYPE_WITH_ACTIVE_TIMES
        }
    }
}

impl Pending {
    /// Appends the entry as an item of its group's pending list.
    pub fn write(&self, to: &mut Vec<u8>) {
        to.extend(self.id.to_be_bytes());
        to.extend(self.delivered_at_ms.to_le_bytes());
        write_length(self.delivery_count as u64, to);
    }
}

impl State {
    /// Appends what follows a stream's nodes. `write_pending` appends the length and the items of a
    /// group's pending list, or of a consumer's, whose items are big-endian ids.
    ///
    /// # Errors
    ///
    /// Those of `write_pending`.
    pub fn write<E>(
        &self,
        format: Format,
        entry_count: usize,
        first_id: u128,
        to: &mut Vec<u8>,
        mut write_pending: impl FnMut(&Group, Option<&Consumer>, &mut Vec<u8>) -> Result<(), E>,
    ) -> Result<(), E> {
        let ids = [self.last_id, first_id, self.max_deleted_id];
        write_length(entry_count as u64, to);
        write_numbers(ids.map(halves_of_id).as_flattened(), to);
        write_numbers(&[self.entries_added as u64, self.groups.len() as u64], to);
        for group in &self.groups {
            write_group(group, format, to, &mut write_pending)?;
        }
        if format.has_idempotence() {
            write_idempotence(self.idempotence, &self.producers, to);
        }
        Ok(())
    }

    /// Appends the consumers' active times to a DUMP payload in the type of Redis 7.0.
    /// Redis and Valkey ignore the bytes between a value and the footer.
    pub fn append_active_times(&self, payload: &mut Vec<u8>) {
        let consumers = self.groups.iter().flat_map(|group| &group.consumers);
        if self.has_active_times() {
            payload.extend(ACTIVE_TIMES_TAG);
            payload.extend(consumers.flat_map(|it| it.active_at_ms.to_le_bytes()));
        }
    }

    /// Redis 8.8 if the stream has state that only that server knows, and otherwise Redis 7.0.
    pub fn oldest_format(&self) -> Format {
        let needs_redis_8 = self.has_idempotence() || self.has_released_entries();
        if needs_redis_8 { Format::Redis8 } else { Format::Redis7 }
    }

    /// Whether idempotent XADD or XCFGSET has left any state.
    pub fn has_idempotence(&self) -> bool {
        self.idempotence != Idempotence::default() || !self.producers.is_empty()
    }

    /// Whether a group has entries that XNACK has released.
    pub fn has_released_entries(&self) -> bool {
        self.groups.iter().any(|group| !group.released.is_empty())
    }

    /// Whether the two times of a consumer differ. Redis 7.0 has only one.
    pub fn has_active_times(&self) -> bool {
        self.groups.iter().flat_map(|it| &it.consumers).any(|it| it.active_at_ms != it.seen_at_ms)
    }
}

/// Appends a node of at least one entry. Ids are relative to the first entry's, and its field names
/// are written once.
pub fn stream_node<'a>(
    format: Format,
    entries: &[(u128, impl Iterator<Item = [&'a [u8]; 2]> + Clone)],
    to: &mut Vec<u8>,
) {
    let ((base_id, first_fields), mut node) = (&entries[0], ListpackWriter::new(format));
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

fn write_group_pending(group: &Group, to: &mut Vec<u8>) {
    let owned = group.consumers.iter().flat_map(|consumer| &consumer.pending);
    let mut all_pending: Vec<_> = owned.chain(&group.released).collect();
    all_pending.sort_unstable_by_key(|pending| pending.id);
    write_length(all_pending.len() as u64, to);
    for pending in all_pending {
        pending.write(to);
    }
}

fn write_group<E>(
    group: &Group,
    format: Format,
    to: &mut Vec<u8>,
    write_pending: &mut impl FnMut(&Group, Option<&Consumer>, &mut Vec<u8>) -> Result<(), E>,
) -> Result<(), E> {
    string(&group.name, to);
    write_numbers(&halves_of_id(group.last_delivered), to);
    write_length(group.entries_read as u64, to);
    write_pending(group, None, to)?;
    write_length(group.consumers.len() as u64, to);
    for consumer in &group.consumers {
        string(&consumer.name, to);
        to.extend(consumer.seen_at_ms.to_le_bytes());
        if format != Format::Redis7 {
            to.extend(consumer.active_at_ms.to_le_bytes());
        }
        write_pending(group, Some(consumer), to)?;
    }
    if format == Format::Redis8 {
        write_ids(&group.released, to);
    }
    Ok(())
}

fn write_idempotence(state: Idempotence, producers: &[Producer], to: &mut Vec<u8>) {
    write_numbers(&[state.duration_seconds as u64, state.ids_per_producer_max as u64], to);
    write_length(producers.len() as u64, to);
    for producer in producers {
        string(&producer.name, to);
        write_length(producer.messages.len() as u64, to);
        for message in &producer.messages {
            string(&message.name, to);
            write_numbers(&halves_of_id(message.id), to);
        }
    }
    write_numbers(&[state.added_count as u64, state.duplicate_count as u64], to);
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
