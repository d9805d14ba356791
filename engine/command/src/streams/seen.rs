//! Adds the [times that only the leader has](piccolo_store::seen_times) to a stream's consumers,
//! when the stream is shown, dumped, or gets another key.

use piccolo_store::collection::{CollectionType, Kind, Operation, PackedElements};
use piccolo_store::keyspace::{Key, Keyspace};
use piccolo_store::records::{self, Alter, Record};
use piccolo_store::seen_times::SeenTimesReader;

use super::layout::{Consumer, Stream, edit_groups};
use super::waiting::SKIPPED_SEEN_TIME_AGE_MS_MAX;

/// The reads that have skipped one stream.
#[derive(Clone, Copy)]
pub(crate) struct SkippedReads<'a> {
    key: &'a [u8],
    times: SeenTimesReader<'a>,
}

impl<'a> SkippedReads<'a> {
    /// For `key` in the selected database.
    pub(crate) fn of<'k: 'a>(keyspace: &Keyspace<'k>, key: Key<'a>) -> Self {
        Self { key: key.bytes, times: keyspace.seen_times() }
    }

    /// When a consumer was last seen. A time that is not shortly after the stored one is outdated,
    /// or belongs to a stream that was replaced.
    pub(super) fn seen_at_ms(self, group: &[u8], consumer: &[u8], stored_ms: i64) -> i64 {
        let skipped = self.times.get([self.key, group, consumer]).map(|at| at.0 as i64);
        let is_current =
            |at: &i64| *at > stored_ms && at.abs_diff(stored_ms) < SKIPPED_SEEN_TIME_AGE_MS_MAX;
        skipped.filter(is_current).unwrap_or(stored_ms)
    }

    /// Stores the times in the value that has been moved or copied to `key`, if it is a stream.
    pub(crate) fn store_at(self, keyspace: &mut Keyspace<'_>, key: Key<'_>) {
        if !self.times.has_stream(self.key) {
            return;
        }
        let value = keyspace.peek(key).ok().flatten();
        let Some(stream) = value.filter(|it| it.collection_type() == Kind::Stream).map(Stream)
        else {
            return;
        };
        let mut changed = Vec::new();
        for group in stream.groups() {
            for it in stream.consumers(group.name) {
                let seen_at_ms = self.seen_at_ms(group.name, it.name, it.seen_at_ms);
                if seen_at_ms != it.seen_at_ms {
                    changed.push((
                        group.name.to_vec(),
                        it.name.to_vec(),
                        seen_at_ms,
                        it.active_at_ms,
                    ));
                }
            }
        }
        // If the edit is refused, the stored times remain.
        _ = edit_groups(keyspace, key, |stream| {
            for &(ref group, ref name, seen_at_ms, active_at_ms) in &changed {
                stream.set_consumer(group, Consumer { name, seen_at_ms, active_at_ms });
            }
        });
    }

    /// Writes the times into a record with all or a part of the value, if that is a stream.
    pub(crate) fn update_record(self, encoded: &mut Vec<u8>) {
        if self.times.has_stream(self.key)
            && let Some(updated) = self.updated_record(encoded)
        {
            *encoded = updated;
        }
    }

    fn updated_record(self, encoded: &[u8]) -> Option<Vec<u8>> {
        let (Record::Alter(alter @ Alter { kind: CollectionType::Stream, .. }), _) =
            records::read(encoded).ok()??
        else {
            return None;
        };
        let (mut rest, mut operations) = (PackedElements(alter.operations), Vec::new());
        while !rest.0.is_empty() {
            let operation = Operation::read(Kind::Stream, &mut rest)?;
            if let Operation::Set(element) = operation
                && let Some((group, it)) = Consumer::of_element(element)
            {
                let seen_at_ms = self.seen_at_ms(group, it.name, it.seen_at_ms);
                Consumer { seen_at_ms, ..it }
                    .with_element(group, |it| Operation::Set(it).write(&mut operations));
            } else {
                operation.write(&mut operations);
            }
        }
        let mut updated = Vec::with_capacity(encoded.len());
        Record::Alter(Alter { operations: &operations, ..alter }).write(&mut updated);
        Some(updated)
    }
}
