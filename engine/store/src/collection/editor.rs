//! The editor, through which all changes to collections go, on leaders and followers alike.

use std::ops::Range;

use piccolo_schema::limits::CHANGE_BYTES_MAX;
use piccolo_schema::time::UnixMillis;

use super::element::{Element, PackedElements, PackedScore};
use super::inverse::InverseOperations;
use super::kind::{CollectionType, Kind};
use super::operation::{FIELD_EXPIRY_MAX, Operation, RangeRemoval};
use super::owned::{OwnedCollection, SmallOrLarge};
use super::page::Order;
use super::patch::{ElementPatch, PatchTarget};
use super::stream::StreamItem;
use super::view::Collection;
use crate::hash::KeyHasher;

/// Fewer members of a sorted set are no longer than the two ends of their range.
const RANGE_MEMBERS_MIN: usize = 3;

/// Edits a collection, and records the operations for replication.
#[derive(Debug)]
pub struct Editor<'a> {
    collection: &'a mut OwnedCollection,
    hasher: &'a KeyHasher,
    /// Receives the operations, if they are needed. Recording stops once they exceed
    /// `recorded_bytes_max`.
    recorded_operations: Option<&'a mut Vec<u8>>,
    recorded_bytes_max: usize,
    /// Receives the inverse operations, if the edits may have to be undone.
    undo_log: Option<&'a mut InverseOperations>,
    has_changed: bool,
    /// Hash fields that have expired by this time count as absent.
    now: UnixMillis,
}

impl<'a> Editor<'a> {
    /// An editor that appends its operations to `recorded_operations`, if given, for replication.
    pub fn new(
        collection: &'a mut OwnedCollection,
        hasher: &'a KeyHasher,
        recorded_operations: Option<&'a mut Vec<u8>>,
    ) -> Self {
        Self {
            collection,
            hasher,
            recorded_operations,
            recorded_bytes_max: CHANGE_BYTES_MAX,
            undo_log: None,
            has_changed: false,
            now: UnixMillis(0),
        }
    }

    /// Records up to another limit than that of a replicated change.
    pub(crate) fn with_recorded_bytes_max(self, recorded_bytes_max: usize) -> Self {
        Self { recorded_bytes_max, ..self }
    }

    /// Also records the inverse of each operation.
    pub(crate) fn with_undo_log(self, undo_log: Option<&'a mut InverseOperations>) -> Self {
        Self { undo_log, ..self }
    }

    /// Treats the hash fields that have expired by `now` as absent.
    pub(crate) fn with_time(self, now: UnixMillis) -> Self {
        Self { now, ..self }
    }

    /// A view of the current elements.
    #[inline]
    pub fn read(&self) -> Collection<'_> {
        self.collection.read().live_at(self.now)
    }

    /// Whether the collection was edited or touched through this editor.
    pub(crate) fn has_changed(&self) -> bool {
        self.has_changed
    }

    /// Marks the collection as changed, so that its key gets a new version even without edits.
    pub fn touch(&mut self) {
        self.has_changed = true;
    }

    /// Sets a hash field without an expiry time, which is a change even if the value is the same.
    /// Returns whether the field is new.
    pub fn set(&mut self, field: &[u8], value: &[u8]) -> bool {
        let operation = Operation::Set(Element { name: field, value });
        if !(self.collection.read().collection_type() == CollectionType::Bloom
            && self.record_patch(PatchTarget::Field(field), value))
        {
            self.record(operation);
        }
        self.apply(operation)
    }

    /// As [`Self::set`], with the time at which the field expires, if any. Only for hashes.
    pub fn set_with_expiry(&mut self, field: &[u8], value: &[u8], at: Option<UnixMillis>) -> bool {
        self.clear_watermark_if_it_covers(at);
        let operation = Operation::to_set(Element { name: field, value }, at.map(storable));
        self.record(operation);
        self.apply(operation)
    }

    /// Sets or removes the expiry time of a hash field, which [`Self::read`] must show.
    pub fn set_expiry(&mut self, field: &[u8], at: Option<UnixMillis>) {
        self.clear_watermark_if_it_covers(at);
        let operation = Operation::SetExpiry(field, at.map(storable));
        self.record(operation);
        self.apply_within_bounds(operation);
    }

    /// Sets the expiry time of a hash field, if it exists. Returns whether it does.
    pub fn set_expiry_if_exists(&mut self, field: &[u8], at: UnixMillis) -> bool {
        // The edit's own search suffices, unless the field may be hidden or its old time is needed.
        if let (SmallOrLarge::Large(large), None) = (&mut self.collection.0, &self.undo_log)
            && large
                .expiring
                .as_ref()
                .is_none_or(|it| it.watermark.is_none() && it.first_expiry() > Some(self.now))
        {
            let exists = large.make_expiring(field, None, storable(at));
            if exists {
                self.record(Operation::SetExpiry(field, Some(storable(at))));
            }
            return exists;
        }
        let exists = self.read().get_with_expiry(field).is_some();
        if exists {
            self.set_expiry(field, Some(at));
        }
        exists
    }

    /// Deletes up to `count_max` expired fields of a hash, and moves its watermark past the rest.
    pub(crate) fn remove_expired(&mut self, count_max: usize) {
        let mut names = Vec::new();
        for name in self.collection.read().expired_names(self.now).take(count_max) {
            Element::without_value(name).write(&mut names);
        }
        for operation in PackedElements(&names).map(|it| Operation::Remove(it.name)) {
            self.record(operation);
            self.apply_within_bounds(operation);
        }
        let hash = self.collection.read();
        let has_more = hash.is_large() && hash.overdue_field_count(self.now) > 0;
        let watermark = has_more.then(|| hash.expired_through(self.now));
        if watermark != hash.watermark() {
            self.record(Operation::SetWatermark(watermark));
            self.apply_within_bounds(Operation::SetWatermark(watermark));
        }
    }

    /// Keeps the watermark of a faster clock from hiding a field that is about to get the time
    /// `at`. That takes the deletion of all hidden fields.
    #[inline]
    fn clear_watermark_if_it_covers(&mut self, at: Option<UnixMillis>) {
        if at > Some(self.now) && at <= self.collection.read().watermark() {
            self.remove_expired(usize::MAX);
        }
    }

    /// Adds a member to a set. Returns whether it is new.
    pub fn add(&mut self, member: &[u8]) -> bool {
        self.apply_and_record_if_resized(Operation::Set(Element::without_value(member)))
    }

    /// Sets the score of a sorted set member, which must not be NaN. Returns the old score. An
    /// equal score is no change.
    pub fn set_score(&mut self, member: &[u8], score: f64) -> Option<f64> {
        debug_assert!(!score.is_nan());
        // The edit's own search suffices, unless the old score must be logged before it.
        if let (SmallOrLarge::Large(large), None) = (&mut self.collection.0, &self.undo_log) {
            let element = Element { name: member, value: &PackedScore::from(score) };
            let old = large.set_score(element);
            if old != Some(score) {
                self.record(Operation::Set(element));
            }
            return old;
        }
        let old = self.read().score(member);
        // As in Redis, a small sorted set turns -0 into 0.
        let score = if self.read().is_large() { score } else { score + 0.0 };
        if old != Some(score) {
            self.set(member, &PackedScore::from(score));
        }
        old
    }

    /// Removes a field or a member. Returns whether it existed.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        // Removing a hidden field would not change the length, and so would not be recorded.
        if self.collection.read().expiring().is_some() && self.read().get(name).is_none() {
            return false;
        }
        self.apply_and_record_if_resized(Operation::Remove(name))
    }

    /// Inserts a string into a list at `index`, which is at most the list's length.
    pub fn insert(&mut self, index: usize, string: &[u8]) {
        self.apply_and_record_if_resized(Operation::Insert(index, string));
    }

    /// Replaces the string at `index` of a list, or appends it if `index` is the length.
    pub fn replace(&mut self, index: usize, string: &[u8]) {
        let operation = Operation::Replace(index, string);
        if !(self.collection.read().collection_type() == CollectionType::Json
            && self.record_patch(PatchTarget::Index(index), string))
        {
            self.record(operation);
        }
        self.apply(operation);
    }

    /// Removes the elements in this index range, clamped to the collection.
    pub fn cut(&mut self, indices: Range<usize>) {
        let kind = self.read().collection_type();
        if kind.layout() == Kind::List {
            let count = indices.end.min(self.read().len()).saturating_sub(indices.start);
            self.apply_and_record_if_resized(Operation::Cut { index: indices.start, count });
            return;
        }
        if kind == Kind::Stream {
            return self.remove_stream_range(indices);
        }
        let (len, start) = (self.read().len(), indices.start);
        let count = indices.end.min(len).saturating_sub(start);
        if count == 0 {
            return;
        }
        if count == len {
            self.record_removals(0..self.collection.read().len());
            let all = std::mem::replace(self.collection, OwnedCollection::of_type(kind));
            if let Some(inverse) = self.undo_log.take() {
                inverse.collection_before_clear = Some(all);
            }
            return;
        }
        if kind == Kind::SortedSet {
            self.record_removals(start..start + count);
            return self.apply_within_bounds(Operation::Cut { index: start, count });
        }
        // Removed by name, because a replica may keep the elements in another order.
        let mut names = Vec::new();
        self.read()
            .range(indices)
            .for_each(|removed| Element::without_value(removed.name).write(&mut names));
        PackedElements(&names).for_each(|removed| _ = self.remove(removed.name));
    }

    /// Removes the named elements from a stream. Consecutive names of adjacent elements are removed
    /// a page at a time.
    pub fn remove_all(&mut self, names: impl Iterator<Item = impl AsRef<[u8]>>) {
        debug_assert_eq!(self.read().layout(), Kind::Stream);
        let mut names = names.peekable();
        while let Some(name) = names.peek() {
            let stream = self.read().as_stream();
            let start = stream.count_before(name.as_ref());
            let is_next =
                |it: &StreamItem<'_>| names.next_if(|name| it.has_name(name.as_ref())).is_some();
            match stream.range(start..usize::MAX).take_while(is_next).count() {
                0 => _ = names.next(),
                count => self.cut(start..start + count),
            }
        }
    }

    /// Records the removal of an index range of a hash, set or sorted set, which must not be empty.
    fn record_removals(&mut self, indices: Range<usize>) {
        self.has_changed = true;
        let (stored, bytes_max) = (self.collection.read(), self.recorded_bytes_max);
        let Some(to) = self.recorded_operations.as_mut().filter(|to| to.len() <= bytes_max) else {
            return;
        };
        if stored.collection_type() == Kind::SortedSet
            && indices.len() >= RANGE_MEMBERS_MIN
            && let [Some(first), Some(last)] = [indices.start, indices.end - 1]
                .map(|index| stored.at(index).map(RangeRemoval::position_of))
        {
            return RangeRemoval::new(&first, &last).write(to);
        }
        for removed in stored.range(indices) {
            if to.len() > bytes_max {
                break;
            }
            Operation::Remove(removed.name).write(to);
        }
    }

    /// Removes a clamped index range from a stream. The removals are replicated by name, because a
    /// replica that is receiving a snapshot has only part of the stream.
    fn remove_stream_range(&mut self, indices: Range<usize>) {
        let stream = self.collection.read();
        let count = indices.end.min(stream.len()).saturating_sub(indices.start);
        if count == 0 {
            return;
        }
        let bytes_max = self.recorded_bytes_max;
        if let Some(to) = self.recorded_operations.as_mut().filter(|to| to.len() <= bytes_max) {
            let (stream, [first, last]) = (stream.as_stream(), &mut [Vec::new(), Vec::new()]);
            let name_at = |index: usize, name: &mut Vec<u8>| {
                stream.range(index..index + 1).for_each(|it| _ = it.to_name(name));
            };
            name_at(indices.start, first);
            if count == 1 {
                Operation::Remove(first).write(to);
            } else {
                name_at(indices.start + count - 1, last);
                RangeRemoval { first, last }.write(to);
            }
        }
        self.has_changed = true;
        self.apply(Operation::Cut { index: indices.start, count });
    }

    /// Replays the operations that another editor has recorded; `None` if they are malformed. The
    /// operations before a malformed one remain applied.
    pub(crate) fn replay(&mut self, operations: &[u8]) -> Option<()> {
        let (collection_type, mut rest) =
            (self.read().collection_type(), PackedElements(operations));
        let (kind, mut patched) = (collection_type.layout(), Vec::new());
        while !rest.0.is_empty() {
            if let Some(range) = RangeRemoval::read(kind, &mut rest) {
                self.replay_range_removal(range)?;
                continue;
            }
            if let Some(patch) = ElementPatch::read(collection_type, &mut rest) {
                self.replay_patch(patch, &mut patched)?;
                continue;
            }
            let operation = Operation::read(kind, &mut rest)?;
            self.apply(operation);
            if let (Kind::Stream, Operation::Remove(name)) = (kind, operation) {
                self.replay_adjacent_removals(name, &mut rest);
            }
        }
        Some(())
    }

    /// As [`Self::replay`], and records the operations again.
    pub(crate) fn replay_and_record(&mut self, operations: &[u8]) -> Option<()> {
        self.has_changed = true;
        self.recorded_operations.iter_mut().for_each(|to| to.extend_from_slice(operations));
        self.replay(operations)
    }

    fn replay_range_removal(&mut self, range: RangeRemoval<'_>) -> Option<()> {
        let stored = self.collection.read();
        let (index, end) = if stored.collection_type() == Kind::Stream {
            let stream = stored.as_stream();
            (stream.count_before(range.first), stream.count_through(range.last))
        } else {
            let [first, last] = [range.first, range.last].map(|position| {
                position.split_first_chunk().map(|(score, name)| (u64::from_be_bytes(*score), name))
            });
            let (first, last) = (first?, last?);
            (
                stored.partition_point(|it| (Order::Score.sort_key(it), it.name) < first),
                stored.partition_point(|it| (Order::Score.sort_key(it), it.name) <= last),
            )
        };
        self.apply(Operation::Cut { index, count: end - index });
        Some(())
    }

    /// `new` is a buffer for the patched bytes.
    fn replay_patch(&mut self, patch: ElementPatch<'_>, new: &mut Vec<u8>) -> Option<()> {
        if patch.apply(base_of(self.read(), patch.target), new).ok()? {
            self.apply_within_bounds(match patch.target {
                PatchTarget::Index(index) => Operation::Replace(index, new),
                PatchTarget::Field(name) => Operation::Set(Element { name, value: new }),
            });
        }
        Some(())
    }

    /// Consumes the next operations while they remove the stream elements that followed `name`, and
    /// applies them a page at a time.
    fn replay_adjacent_removals(&mut self, name: &[u8], rest: &mut PackedElements<'_>) {
        let next = Operation::read(Kind::Stream, &mut rest.clone());
        if !matches!(next, Some(Operation::Remove(next)) if next.first() == name.first()) {
            return;
        }
        let is_removed_next = |item: &StreamItem<'_>| {
            let mut after = rest.clone();
            let operation = Operation::read(Kind::Stream, &mut after);
            let is_match =
                matches!(operation, Some(Operation::Remove(name)) if item.has_name(name));
            if is_match {
                *rest = after;
            }
            is_match
        };
        let stream = self.read().as_stream();
        let index = stream.count_before(name);
        let count = stream.range(index..usize::MAX).take_while(is_removed_next).count();
        self.apply(Operation::Cut { index, count });
    }

    /// Applies an operation that counts as a change only if the length changes. Returns whether it
    /// did.
    fn apply_and_record_if_resized(&mut self, operation: Operation<'_>) -> bool {
        let is_change = self.apply(operation);
        if is_change {
            self.record(operation);
        }
        is_change
    }

    /// Applies an operation and logs its inverse, but does not record it for replication. An index
    /// past the end does nothing, and a cut is clamped. Returns whether the length has changed.
    fn apply(&mut self, mut operation: Operation<'_>) -> bool {
        let len = self.read().len();
        match &mut operation {
            Operation::Insert(index, _)
            | Operation::Replace(index, _)
            | Operation::Cut { index, .. }
                if *index > len =>
            {
                return false;
            }
            Operation::Cut { index, count } => *count = (len - *index).min(*count),
            _ => {}
        }
        self.apply_within_bounds(operation);
        self.read().len() != len
    }

    /// Applies an operation that needs no clamping, and logs its inverse.
    #[inline]
    fn apply_within_bounds(&mut self, operation: Operation<'_>) {
        if let Some(inverse) = &mut self.undo_log {
            inverse.record(self.collection.read(), operation);
        }
        self.collection.apply(self.hasher, operation);
    }

    /// As [`Self::record`], for only the bytes in which `new` differs from the stored element.
    /// Returns false if the whole element must be recorded instead.
    #[inline(never)]
    fn record_patch(&mut self, target: PatchTarget<'_>, new: &[u8]) -> bool {
        self.has_changed = true;
        let bytes_max = self.recorded_bytes_max;
        let Some(to) = self.recorded_operations.as_mut().filter(|to| to.len() <= bytes_max) else {
            return true;
        };
        let old = base_of(self.collection.read(), target);
        let may_patch = old.is_some() || matches!(target, PatchTarget::Field(_));
        if may_patch && ElementPatch::write(target, old.unwrap_or_default(), new, to) {
            return true;
        }
        old == Some(new)
    }

    /// Marks the collection as changed, and appends the operation for replication, unless the
    /// buffer already exceeds its limit. Does not apply it.
    fn record(&mut self, operation: Operation<'_>) {
        self.has_changed = true;
        if let Some(to) =
            self.recorded_operations.as_mut().filter(|to| to.len() <= self.recorded_bytes_max)
        {
            operation.write(to);
        }
    }
}

fn base_of<'a>(collection: Collection<'a>, target: PatchTarget<'_>) -> Option<&'a [u8]> {
    match target {
        PatchTarget::Index(index) => collection.at(index).map(|it| it.name),
        PatchTarget::Field(name) => collection.get(name),
    }
}

/// The nearest expiry time that can be encoded: zero stands for none.
fn storable(at: UnixMillis) -> UnixMillis {
    at.clamp(UnixMillis(1), FIELD_EXPIRY_MAX)
}
