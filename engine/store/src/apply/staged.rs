//! Computes the collections that result from a large change in steps, outside of the slot's tables.
//! Applying the change then only moves them in.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use piccolo_schema::database::Database;
use piccolo_schema::limits::DIFF_PART_BYTES_TARGET;

use super::apply;
use crate::collection::{
    CollectionType, Editor, ElementPatch, Operation, OwnedCollection, PackedElements, RangeRemoval,
    SmallBuffer, SmallOrLarge,
};
use crate::records::{self, Alter, NotARecord, Record};
use crate::{KeyHasher, Tables};

/// The operations of one step: about 2 ms in a large sorted set. Like the parts of a diff, steps
/// are tiny in the simulator.
const STEP_OPERATIONS: usize = DIFF_PART_BYTES_TARGET.div_ceil(512);
/// An edit with fewer operations is not staged.
const EDIT_OPERATIONS_MIN: usize = 4 * STEP_OPERATIONS;
/// A collection is copied only if that is several times faster than its edit.
const COPIED_BYTES_PER_EDIT_BYTE_MAX: usize = 32;
/// A copy takes a single step, and memory that the memory limit does not count.
const COPIED_BYTES_MAX: usize = 256 << 20;

/// A change whose large edits of collections are computed before it is applied.
#[derive(Debug)]
pub struct StagedChange {
    records: Bytes,
    /// The ranges of the edits that are not begun. An edit is consecutive records for one
    /// collection.
    waiting: VecDeque<Range<usize>>,
    current: Option<StagedEdit>,
    finished: Vec<StagedEdit>,
    copied_bytes: usize,
}

#[derive(Debug)]
struct StagedEdit {
    range: Range<usize>,
    collection: OwnedCollection,
    /// The offset of the record that is being replayed; in the end, of the last record.
    record_offset: usize,
    /// The replayed bytes of that record's operations.
    replayed_bytes: usize,
}

impl StagedChange {
    /// A shorter change is never staged.
    pub const BYTES_MIN: usize = DIFF_PART_BYTES_TARGET / 4;

    /// `None` if the records have no large edit of a collection.
    pub fn new(records: &Bytes) -> Option<Self> {
        let waiting = (records.len() >= Self::BYTES_MIN).then(|| large_edits(records))?;
        (!waiting.is_empty()).then(|| Self {
            records: records.clone(),
            waiting,
            current: None,
            finished: Vec::new(),
            copied_bytes: 0,
        })
    }

    /// Does a bounded amount of work, and returns whether more remains. The entries of `tables`
    /// must stay the same from the first step until [`Self::apply`].
    pub fn step(&mut self, tables: &Tables, hasher: KeyHasher) -> bool {
        if let Some(mut edit) = self.current.take() {
            match edit.replay_some(&self.records, hasher) {
                Some(true) => self.current = Some(edit),
                Some(false) => self.finished.push(edit),
                // Applying the malformed record reports the error.
                None => {}
            }
        } else if let Some(range) = self.waiting.pop_front() {
            self.current = self.base_of(&range, tables, hasher).map(|collection| StagedEdit {
                record_offset: range.start,
                range,
                collection,
                replayed_bytes: 0,
            });
        }
        self.current.is_some() || !self.waiting.is_empty()
    }

    /// Has the result of [`apply`] for the records, after any number of steps.
    ///
    /// # Errors
    ///
    /// As for [`apply`].
    pub fn apply(
        self,
        tables: &mut Tables,
        hasher: KeyHasher,
        cleared: &mut Vec<Tables>,
    ) -> Result<bool, NotARecord> {
        // A stored value that shared the buffer would keep all of the records allocated.
        let mut apply_copy = |tables: &mut Tables, records: &[u8]| {
            apply(tables, hasher, &Bytes::copy_from_slice(records), cleared)
        };
        let (mut offset, mut has_rename) = (0, false);
        for edit in self.finished {
            has_rename |= apply_copy(tables, &self.records[offset..edit.range.start])?;
            let (database, Alter { key, expires, version, .. }) =
                take_alter(&mut &self.records[edit.record_offset..]).ok_or(NotARecord)?;
            let hash = hasher.hash(key);
            tables.select(database).take_collection(hash, key);
            tables.put_collection(hash, key, edit.collection, expires, version);
            offset = edit.range.end;
        }
        Ok(apply_copy(tables, &self.records[offset..])? || has_rename)
    }

    /// The collection as the edit finds it; `None` if it is unknown or too large to copy.
    fn base_of(
        &mut self,
        edit: &Range<usize>,
        tables: &Tables,
        hasher: KeyHasher,
    ) -> Option<OwnedCollection> {
        let (database, Alter { key, kind, .. }) = take_alter(&mut &self.records[edit.start..])?;
        let table = match last_write_to(database, key, &self.records[..edit.start]) {
            None => tables.iter().find(|(of, _)| *of == database),
            Some(Record::Delete(_) | Record::Clear) => None,
            Some(_) => return None,
        };
        let hash = hasher.hash(key);
        let Some((table, entry)) = table.and_then(|(_, it)| Some((it, it.get(hash, key)?))) else {
            return Some(OwnedCollection::of_type(kind));
        };
        let stored = table.collection(hash, key).ok()?.filter(|it| it.collection_type() == kind)?;
        let bytes_max = edit.len() * COPIED_BYTES_PER_EDIT_BYTE_MAX;
        if stored.bytes() > bytes_max.min(COPIED_BYTES_MAX - self.copied_bytes) {
            return None;
        }
        self.copied_bytes += stored.bytes();
        Some(OwnedCollection(match stored.large {
            Some(large) => SmallOrLarge::Large(Box::new(large.clone())),
            None => SmallOrLarge::Small(SmallBuffer::copy_of(entry.value)),
        }))
    }
}

impl StagedEdit {
    /// Replays the operations of one step. Returns whether more remain; `None` if one is malformed.
    fn replay_some(&mut self, records: &[u8], hasher: KeyHasher) -> Option<bool> {
        let mut budget = STEP_OPERATIONS;
        while budget > 0 {
            let mut later = &records[self.record_offset..self.range.end];
            let (_, Alter { kind, operations, .. }) = take_alter(&mut later)?;
            let rest = &operations[self.replayed_bytes..];
            let (count, bytes) = measure_operations(kind, rest, budget)?;
            Editor::new(&mut self.collection, &hasher, None).replay(&rest[..bytes])?;
            budget -= count.max(1);
            self.replayed_bytes += bytes;
            if bytes == rest.len() {
                if later.is_empty() {
                    return Some(false);
                }
                (self.record_offset, self.replayed_bytes) = (self.range.end - later.len(), 0);
            }
        }
        Some(true)
    }
}

/// The ranges of the edits that are worth staging, up to the first malformed record.
fn large_edits(records: &[u8]) -> VecDeque<Range<usize>> {
    let (mut edits, mut rest) = (VecDeque::new(), records);
    loop {
        let start = records.len() - rest.len();
        let Ok(Some((database, record))) = records::take_next(&mut rest) else { return edits };
        let Record::Alter(first) = record else { continue };
        let mut lacking = EDIT_OPERATIONS_MIN;
        let mut count = |operations| {
            lacking -= measure_operations(first.kind, operations, lacking).unwrap_or_default().0;
        };
        count(first.operations);
        let mut later = rest;
        while let Some((of, next)) = take_alter(&mut later)
            && (of, next.key, next.kind) == (database, first.key, first.kind)
        {
            count(next.operations);
            rest = later;
        }
        if lacking == 0 {
            edits.push_back(start..records.len() - rest.len());
        }
    }
}

/// The number and the bytes of the first operations, up to `count_max`; `None` if one is malformed.
fn measure_operations(
    kind: CollectionType,
    operations: &[u8],
    count_max: usize,
) -> Option<(usize, usize)> {
    let (mut rest, mut count) = (PackedElements(operations), 0);
    while count < count_max && !rest.0.is_empty() {
        if RangeRemoval::read(kind.layout(), &mut rest).is_none()
            && ElementPatch::read(kind, &mut rest).is_none()
        {
            Operation::read(kind.layout(), &mut rest)?;
        }
        count += 1;
    }
    Some((count, operations.len() - rest.0.len()))
}

fn take_alter<'a>(records: &mut &'a [u8]) -> Option<(Database, Alter<'a>)> {
    match records::take_next(records) {
        Ok(Some((database, Record::Alter(alter)))) => Some((database, alter)),
        _ => None,
    }
}

fn last_write_to<'a>(database: Database, key: &[u8], mut records: &'a [u8]) -> Option<Record<'a>> {
    let writes_key = |(of, record): &(Database, Record<'_>)| {
        *of == database && record.key().is_none_or(|written| written == key)
            || matches!(record, Record::Rename(it) if (it.database, it.target) == (database, key))
    };
    let all = std::iter::from_fn(|| records::take_next(&mut records).ok()?);
    all.filter(writes_key).last().map(|(_, record)| record)
}

#[cfg(test)]
mod tests;
