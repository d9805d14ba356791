//! Converts a stream to and from the payload of DUMP.

use piccolo_rdb::payload::{self, PayloadError, StreamReader, ensure};
use piccolo_rdb::{encode, stream as rdb};
use piccolo_schema::limits::VALUE_BYTES_MAX;
use piccolo_schema::time::UnixMillis;
use piccolo_store::collection::{Collection, Editor, Element};

use super::id::Id;
use super::idempotence::{SETTINGS, first_live_id};
use super::layout::{
    Consumer, Group, NAME_BYTES_MAX, PendingEntry, Stream, StreamEditor, StreamMetadata,
};
use super::reply_budget::fields_bytes;

pub(crate) fn to_payload(stream: Collection<'_>, now: UnixMillis) -> Result<Vec<u8>, PayloadError> {
    let stream = Stream(stream);
    let StreamMetadata { last_id, max_deleted_id, entries_added } = stream.metadata();
    let state = rdb::State {
        last_id: last_id.0,
        max_deleted_id: max_deleted_id.0,
        entries_added,
        groups: stream.groups().map(|group| dump_group(stream, group)).collect(),
        idempotence: dump_idempotence(stream, now)?,
    };
    let entries = stream.entries(Id::ALL);
    let entries = entries.map(|entry| (entry.id.0, entry.fields.map(|it| [it.name, it.value])));
    Ok(payload::build(|to| {
        let value_type = encode::stream(stream.len(), entries, &state, to);
        state.append_active_times(to);
        value_type
    }))
}

/// Fills an empty stream.
pub(crate) fn restore(reader: StreamReader<'_>, to: &mut Editor<'_>) -> Result<(), PayloadError> {
    let to = &mut StreamEditor(to);
    let state = reader.read(|id, fields| {
        let fields = fields.iter().map(|[name, value]| Element { name, value });
        check_size(fields_bytes(fields.clone()), VALUE_BYTES_MAX)?;
        to.add_entry(Id(id), fields);
        Ok(())
    })?;
    to.set_metadata(StreamMetadata {
        last_id: Id(state.last_id),
        max_deleted_id: Id(state.max_deleted_id),
        entries_added: state.entries_added,
    });
    if state.idempotence != rdb::Idempotence::default() {
        let settings = [state.idempotence.duration_seconds, state.idempotence.ids_per_producer_max];
        ensure(settings.iter().zip(SETTINGS).all(|(it, (_, max, _))| (1..=max).contains(it)))?;
        to.set_idempotence_state(state.idempotence);
    }
    state.groups.iter().try_for_each(|group| restore_group(group, to))
}

fn dump_idempotence(stream: Stream<'_>, now: UnixMillis) -> Result<rdb::Idempotence, PayloadError> {
    let Some(state) = stream.idempotence_state() else { return Ok(rdb::Idempotence::default()) };
    if stream.message_record_counts(first_live_id(state, now)).any(|count| count > 0) {
        return Err(PayloadError::IdempotentIds);
    }
    Ok(state)
}

fn dump_group(stream: Stream<'_>, group: Group<'_>) -> rdb::Group {
    let pending_of = |consumer| stream.pending_in_range(group.name, consumer, Id::ALL);
    let dump_pending = |it: PendingEntry<'_>| rdb::Pending {
        id: it.id.0,
        delivered_at_ms: if it.is_released() { 0 } else { it.delivered_at_ms },
        delivery_count: it.delivery_count,
    };
    let consumers = stream.consumers(group.name).map(|it| rdb::Consumer {
        name: it.name.to_vec(),
        seen_at_ms: it.seen_at_ms,
        active_at_ms: it.active_at_ms,
        pending: pending_of(Some(it.name)).map(dump_pending).collect(),
    });
    let mut released: Vec<_> = pending_of(None).filter(|it| it.is_released()).collect();
    released.sort_by_key(|it| it.delivered_at_ms);
    rdb::Group {
        name: group.name.to_vec(),
        last_delivered: group.last_delivered.0,
        entries_read: group.entries_read,
        consumers: consumers.collect(),
        released: released.into_iter().map(dump_pending).collect(),
    }
}

fn restore_group(dumped: &rdb::Group, to: &mut StreamEditor<'_, '_>) -> Result<(), PayloadError> {
    let rdb::Group { name: ref group, last_delivered, entries_read, .. } = *dumped;
    check_size(group.len(), NAME_BYTES_MAX)?;
    ensure(to.as_stream().group(group).is_none())?;
    to.set_group(Group { name: group, last_delivered: Id(last_delivered), entries_read });
    for &rdb::Consumer { ref name, seen_at_ms, active_at_ms, ref pending } in &dumped.consumers {
        check_size(name.len(), NAME_BYTES_MAX)?;
        ensure(to.as_stream().consumer(group, name).is_none())?;
        to.set_consumer(group, Consumer { name, seen_at_ms, active_at_ms });
        for &rdb::Pending { id, delivered_at_ms, delivery_count } in pending {
            let entry =
                PendingEntry { id: Id(id), delivered_at_ms, delivery_count, consumer: name };
            to.set_pending(group, entry);
        }
    }
    // The time of a release only orders the released entries.
    for (position, it) in (0..).zip(&dumped.released) {
        to.set_pending(group, PendingEntry::released(Id(it.id), it.delivery_count, position));
    }
    Ok(())
}

fn check_size(bytes: usize, bytes_max: usize) -> Result<(), PayloadError> {
    if bytes <= bytes_max { Ok(()) } else { Err(PayloadError::TooLarge) }
}
