//! Converts a stream to and from the payload of DUMP.

use piccolo_rdb::payload::{self, PayloadError, StreamReader, ensure};
use piccolo_rdb::{Format, encode, stream as rdb};
use piccolo_schema::limits::VALUE_BYTES_MAX;
use piccolo_schema::time::UnixMillis;
use piccolo_store::collection::{Collection, Editor, Element, FieldValue};
use piccolo_store::keyspace::{Key, Keyspace};

use super::id::Id;
use super::idempotence::{Message, SETTINGS, first_live_id};
pub use super::layout::StreamElement;
use super::layout::{
    Consumer, Group, NAME_BYTES_MAX, PendingEntry, Stream, StreamEditor, StreamMetadata,
    edit_stream,
};
use super::reply_budget::fields_bytes;
use super::seen::SkippedReads;
use crate::bad_argument::BadArgument;
use crate::call::HandlerResult;

/// All of a stored stream but its entries, without the idempotent ids that have expired by `now`.
///
/// # Errors
///
/// [`PayloadError::IdempotentIds`].
pub fn stream_state(stream: Collection<'_>, now: UnixMillis) -> Result<rdb::State, PayloadError> {
    let stream = Stream(stream);
    let StreamMetadata { last_id, max_deleted_id, entries_added } = stream.metadata();
    Ok(rdb::State {
        last_id: last_id.0,
        max_deleted_id: max_deleted_id.0,
        entries_added,
        groups: stream.groups().map(|group| dump_group(stream, group)).collect(),
        idempotence: stream.idempotence_state().unwrap_or_default(),
        producers: dump_producers(stream, now)?,
    })
}

/// The text of a value. That of an integer is taken from the start of `digits`.
fn take_text<'a>(value: FieldValue<'a>, digits: &mut &'a [u8]) -> &'a [u8] {
    match value {
        FieldValue::String(text) => text,
        FieldValue::Integer(_) => digits.split_off(..value.text_bytes()).unwrap_or_default(),
    }
}

/// Without a `format`, the payload has one that every server either reads correctly or refuses.
pub(crate) fn to_payload(
    stream: Collection<'_>,
    skipped: SkippedReads<'_>,
    now: UnixMillis,
    format: Option<Format>,
) -> Result<Vec<u8>, PayloadError> {
    let (mut state, stream) = (stream_state(stream, now)?, Stream(stream));
    for group in &mut state.groups {
        for it in &mut group.consumers {
            it.seen_at_ms = skipped.seen_at_ms(&group.name, &it.name, it.seen_at_ms);
        }
    }
    // Only integers need a copy. That of all fields could take many times the stream's memory.
    let mut digits = Vec::new();
    for (_, value) in stream.entries(Id::ALL).flat_map(|entry| entry.fields) {
        if !matches!(value, FieldValue::String(_)) {
            value.with_text(|text| digits.extend_from_slice(text));
        }
    }
    let mut rest = &digits[..];
    let entries = stream.entries(Id::ALL).map(move |entry| {
        let mut own = rest;
        entry.fields.clone().for_each(|(_, value)| _ = take_text(value, &mut rest));
        (entry.id.0, entry.fields.map(move |(name, value)| [name, take_text(value, &mut own)]))
    });
    let mut strings = entries.clone().flat_map(|(_, fields)| fields.flatten());
    let format = format.unwrap_or_else(|| match state.oldest_format() {
        Format::Redis7 if !strings.all(encode::is_portable_in_stream) => Format::Valkey9,
        oldest => oldest,
    });
    if state.has_idempotence() && !format.has_idempotence()
        || state.has_released_entries() && format != Format::Redis8
    {
        return Err(PayloadError::NotInFormat(format, "the state of XNACK or idempotent XADD"));
    }
    Ok(payload::build(|to| {
        let value_type = encode::stream_for(format, stream.len(), entries, &state, to);
        if format == Format::Redis7 {
            state.append_active_times(to);
        }
        value_type
    }))
}

/// Fills an empty stream.
pub(crate) fn restore(reader: StreamReader<'_>, to: &mut Editor<'_>) -> Result<(), PayloadError> {
    let to = &mut StreamEditor(to);
    let state = reader.read(|id, fields| {
        let fields = fields.iter().map(|[name, value]| Element { name, value });
        if fields_bytes(fields.clone()) > VALUE_BYTES_MAX {
            return Err(PayloadError::TooLarge);
        }
        to.add_entry(Id(id), fields);
        Ok(())
    })?;
    to.set_metadata(StreamMetadata {
        last_id: Id(state.last_id),
        max_deleted_id: Id(state.max_deleted_id),
        entries_added: state.entries_added,
    });
    if state.has_idempotence() {
        let settings = [state.idempotence.duration_seconds, state.idempotence.ids_per_producer_max];
        ensure(settings.iter().zip(SETTINGS).all(|(it, (_, max, _))| (1..=max).contains(it)))?;
        to.set_idempotence_state(state.idempotence);
    }
    for rdb::Producer { name, messages } in &state.producers {
        for it in messages {
            Message::named(name, &it.name).store(to, Id(it.id), state.idempotence);
        }
    }
    state.groups.iter().try_for_each(|group| restore_group(group, to))
}

/// Adds all of `part` to the stream at `key`, and overwrites what both have. Repeating that changes
/// nothing.
pub(crate) fn merge(
    part: Collection<'_>,
    keyspace: &mut Keyspace<'_>,
    key: Key<'_>,
) -> HandlerResult {
    let part = Stream(part);
    edit_stream(keyspace, key, |to| {
        if !to.as_stream().exists() {
            return Err(BadArgument::NoSuchKey);
        } else if part.metadata().last_id < to.as_stream().metadata().last_id {
            return Err(BadArgument::InvalidRestoreValue(
                "payload, MERGE cannot lower the last id",
            ));
        }
        part.entries(Id::ALL).for_each(|entry| to.copy_entry(entry));
        let entries_added = part.metadata().entries_added.max(to.as_stream().len() as i64);
        to.set_metadata(StreamMetadata { entries_added, ..part.metadata() });
        for group @ Group { name, .. } in part.groups() {
            to.set_group(group);
            part.consumers(name).for_each(|it| to.set_consumer(name, it));
            part.pending_in_range(name, None, Id::ALL).for_each(|it| to.set_pending(name, it));
        }
        if let Some(state) = part.idempotence_state() {
            to.set_idempotence_state(state);
            for (record, names) in part.message_records().filter_map(|it| Some((it.0, it.1?))) {
                Message::named(names.name, names.value).store(to, record.id, state);
            }
        }
        Ok(())
    })?
}

fn dump_producers(stream: Stream<'_>, now: UnixMillis) -> Result<Vec<rdb::Producer>, PayloadError> {
    let first_live = first_live_id(stream.idempotence_state().unwrap_or_default(), now);
    let mut producers = Vec::<rdb::Producer>::new();
    for (record, names) in stream.message_records().filter(|(it, _)| it.id >= first_live) {
        let Element { name, value } = names.ok_or(PayloadError::IdempotentIds)?;
        let message = rdb::Message { name: value.to_vec(), id: record.id.0 };
        match producers.last_mut() {
            Some(last) if last.name == name => last.messages.push(message),
            _ => producers.push(rdb::Producer { name: name.to_vec(), messages: vec![message] }),
        }
    }
    Ok(producers)
}

fn dump_group(stream: Stream<'_>, group: Group<'_>) -> rdb::Group {
    let pending_of = |consumer| stream.pending_in_range(group.name, consumer, Id::ALL);
    let consumers = stream.consumers(group.name).map(|it| rdb::Consumer {
        name: it.name.to_vec(),
        seen_at_ms: it.seen_at_ms,
        active_at_ms: it.active_at_ms,
        pending: pending_of(Some(it.name)).map(PendingEntry::to_rdb).collect(),
    });
    let mut released: Vec<_> = pending_of(None).filter(|it| it.is_released()).collect();
    released.sort_by_key(|it| it.delivered_at_ms);
    rdb::Group {
        name: group.name.to_vec(),
        last_delivered: group.last_delivered.0,
        entries_read: group.entries_read,
        consumers: consumers.collect(),
        released: released.into_iter().map(PendingEntry::to_rdb).collect(),
    }
}

fn restore_group(dumped: &rdb::Group, to: &mut StreamEditor<'_, '_>) -> Result<(), PayloadError> {
    let rdb::Group { name: ref group, last_delivered, entries_read, .. } = *dumped;
    check_name(group)?;
    ensure(to.as_stream().group(group).is_none())?;
    to.set_group(Group { name: group, last_delivered: Id(last_delivered), entries_read });
    for &rdb::Consumer { ref name, seen_at_ms, active_at_ms, ref pending } in &dumped.consumers {
        check_name(name)?;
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

fn check_name(name: &[u8]) -> Result<(), PayloadError> {
    (name.len() <= NAME_BYTES_MAX).then_some(()).ok_or(PayloadError::NameTooLong(NAME_BYTES_MAX))
}
