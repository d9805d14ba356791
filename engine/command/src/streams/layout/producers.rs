//! The elements in which a stream keeps the idempotent ids of its producers. This is part of the
//! on-disk format (docs/internals/storage.md).
//!
//! ```text
//! name                        value
//! 6                           duration, ids per producer, ids added, duplicates
//! 7 producer message          id
//! 8 producer id message       the producer's name and the idempotent id, packed as an element
//! 9 id producer message
//! ```
//!
//! Tag 7 finds a duplicate, tag 8 a producer's oldest record, and tag 9 the expired records.
//! Versions without these tags never read or remove them, and no other element depends on them.

use piccolo_rdb::stream::Idempotence;
use piccolo_store::collection::{Element, PackedElements};

use super::{ElementDecoder, ElementEncoder, Stream, StreamEditor, name_prefix};
use crate::streams::id::Id;

const STATE_TAG: u8 = 6;
const BY_MESSAGE_TAG: u8 = 7;
const BY_PRODUCER_TAG: u8 = 8;
const BY_AGE_TAG: u8 = 9;

/// A hash that stands for a producer's name or an idempotent id, so names have a fixed size.
pub(in crate::streams) type Fingerprint = [u8; 16];

/// Says that a producer's message was added as the entry `id`.
#[derive(Clone, Copy, Debug)]
pub(in crate::streams) struct MessageRecord {
    pub producer: Fingerprint,
    pub message: Fingerprint,
    pub id: Id,
}

impl MessageRecord {
    /// The names of its three elements.
    fn names(self) -> [ElementEncoder; 3] {
        let (Self { producer, message, .. }, id) = (self, self.id.0.to_be_bytes());
        [
            name(BY_MESSAGE_TAG, &[producer, message]),
            name(BY_PRODUCER_TAG, &[producer, id, message]),
            name(BY_AGE_TAG, &[id, producer, message]),
        ]
    }

    /// Decodes an element with tag 8 or 9.
    fn decode(element: Element<'_>) -> Self {
        let mut name = ElementDecoder(element.name);
        match name.take() {
            [BY_AGE_TAG] => {
                Self { id: name.read_id(), producer: name.take(), message: name.take() }
            }
            _ => Self { producer: name.take(), id: name.read_id(), message: name.take() },
        }
    }
}

impl<'a> Stream<'a> {
    /// All records, by producer and then by age. Each has the producer's name and the idempotent
    /// id, unless it is from a version that kept only their fingerprints.
    pub(in crate::streams) fn message_records(
        self,
    ) -> impl Iterator<Item = (MessageRecord, Option<Element<'a>>)> {
        let all = self.elements(self.tag_range(BY_PRODUCER_TAG));
        all.map(|it| (MessageRecord::decode(it), PackedElements(it.value).next()))
    }

    /// `None` until the first idempotent XADD or XCFGSET.
    pub(in crate::streams) fn idempotence_state(self) -> Option<Idempotence> {
        let mut value = ElementDecoder(self.value(&[STATE_TAG])?);
        Some(Idempotence {
            duration_seconds: value.read_i64(),
            ids_per_producer_max: value.read_i64(),
            added_count: value.read_i64(),
            duplicate_count: value.read_i64(),
        })
    }

    pub(in crate::streams) fn message_record(
        self,
        [producer, message]: [Fingerprint; 2],
    ) -> Option<MessageRecord> {
        let value = self.value(&name(BY_MESSAGE_TAG, &[producer, message]).0)?;
        Some(MessageRecord { producer, message, id: ElementDecoder(value).read_id() })
    }

    pub(in crate::streams) fn oldest_message_record(self) -> Option<MessageRecord> {
        self.elements(self.tag_range(BY_AGE_TAG)).next().map(MessageRecord::decode)
    }

    /// The producer's oldest record, if the producer has at least `count` records.
    pub(in crate::streams) fn oldest_of_at_least(
        self,
        count: usize,
        producer: Fingerprint,
    ) -> Option<MessageRecord> {
        let own = self.prefix_range(&name(BY_PRODUCER_TAG, &[producer]).0);
        (own.len() >= count).then(|| self.elements(own).next())?.map(MessageRecord::decode)
    }

    /// For each producer, the number of its records with an id from `first` on.
    pub(in crate::streams) fn message_record_counts(
        self,
        first: Id,
    ) -> impl Iterator<Item = usize> {
        let mut rest = self.tag_range(BY_PRODUCER_TAG);
        std::iter::from_fn(move || {
            let producer = MessageRecord::decode(self.elements(rest.clone()).next()?).producer;
            let prefix = name(BY_PRODUCER_TAG, &[producer]);
            rest.start = self.prefix_end(&prefix.0).clamp(rest.start + 1, rest.end);
            let ElementEncoder(first) = prefix.append_id(first);
            Some(rest.start.saturating_sub(self.items().count_before(&first)))
        })
    }
}

impl StreamEditor<'_, '_> {
    pub(in crate::streams) fn set_idempotence_state(&mut self, state: Idempotence) {
        let numbers = [
            state.duration_seconds,
            state.ids_per_producer_max,
            state.added_count,
            state.duplicate_count,
        ];
        self.0.set(&[STATE_TAG], numbers.map(i64::to_be_bytes).as_flattened());
    }

    /// `names` has the producer's name and the idempotent id, which Redis needs in a dump.
    pub(in crate::streams) fn add_message_record(
        &mut self,
        record: MessageRecord,
        names: Element<'_>,
    ) {
        let mut packed = Vec::new();
        names.write(&mut packed);
        let [by_message, by_producer, by_age] = record.names();
        self.0.set(&by_message.0, &record.id.0.to_be_bytes());
        self.0.set(&by_producer.0, &packed);
        self.0.add(&by_age.0);
    }

    pub(in crate::streams) fn remove_message_record(&mut self, record: MessageRecord) {
        for ElementEncoder(name) in record.names() {
            self.0.remove(&name);
        }
    }

    pub(in crate::streams) fn remove_all_message_records(&mut self) {
        let stream = self.as_stream();
        self.0.cut(stream.tag_start(BY_MESSAGE_TAG)..stream.tag_start(BY_AGE_TAG + 1));
    }
}

fn name(tag: u8, parts: &[[u8; 16]]) -> ElementEncoder {
    name_prefix(tag, &[]).append_bytes(parts.as_flattened())
}
