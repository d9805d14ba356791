//! The storage layout of a stream: one collection whose elements are sorted by name. This is part
//! of the on-disk format (docs/internals/storage.md).
//!
//! ```text
//! name                        value
//! 0                           last id, greatest deleted id, entries added
//! 1 id                        fields, packed as elements
//! 2 group                     last delivered id, entries read
//! 3 (group) consumer          when it was seen, when it was active
//! 4 (group) id                when it was delivered, how often, consumer
//! 5 (group) (consumer) id
//! ```
//!
//! Tags 4 and 5 are Redis' pending entries lists (PEL), of the group and of the consumer.
//! Tags 6 to 9 are those of [`producers`].
//!
//! Ids take 16 bytes and numbers 8. A name in parentheses has a 2-byte length prefix. All are
//! big-endian, so related elements are adjacent, and two binary searches count them. A truncated
//! number reads as zero. The store compresses the elements with tags 1, 4 and 5 in memory, and so
//! decodes those.

pub(super) mod producers;

use std::collections::BTreeMap;
use std::ops::Range;

use piccolo_rdb::stream::Pending;
use piccolo_store::collection::{
    Collection, CollectionError, Editor, Element, Kind, STREAM_CONSUMER_PENDING_TAG,
    STREAM_ENTRY_TAG, STREAM_PENDING_TAG, StreamFields, StreamItem, StreamView,
};
use piccolo_store::keyspace::{Key, Keyspace};
use smallvec::{SmallVec, smallvec};

use super::id::{Id, IdRange};

/// Maximum length of a group or consumer name, in bytes: a pending entry's record has both.
pub(super) const NAME_BYTES_MAX: usize = 1024;

/// Stands for an unknown count or time.
pub(super) const UNKNOWN_COUNT_OR_TIME: i64 = -1;

/// The fields of most entries fit in a buffer of this size.
const ENTRY_BYTES_TYPICAL: usize = 512;

/// Added to the time of an XNACK to give the entry's delivery time. So released entries are the
/// oldest, in the order of their release, and a version without XNACK lets any consumer claim them.
const RELEASE_TIME_OFFSET_MS: i64 = -(1 << 52);

const METADATA_TAG: u8 = 0;
const ENTRY_TAG: u8 = STREAM_ENTRY_TAG;
const GROUP_TAG: u8 = 2;
const CONSUMER_TAG: u8 = 3;
/// Starts the name of an element of a group's pending entries list.
const PENDING_TAG: u8 = STREAM_PENDING_TAG;
/// Starts the name of an element of one consumer's pending entries list.
const CONSUMER_PENDING_TAG: u8 = STREAM_CONSUMER_PENDING_TAG;

/// A stream's metadata, which outlives its entries. It also keeps an empty stream's key alive.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StreamMetadata {
    /// The last id that XADD generated or XSETID set; its entry may have been deleted.
    pub(super) last_id: Id,
    /// The greatest id deleted by XDEL; trimming does not count.
    pub(super) max_deleted_id: Id,
    /// The number of entries ever added, including those deleted or trimmed since.
    pub(super) entries_added: i64,
}

/// One entry of a stream, as `XADD` added it.
#[derive(Clone, Debug)]
pub(super) struct Entry<'a> {
    pub(super) id: Id,
    pub(super) fields: StreamFields<'a>,
}

/// A consumer group of a stream, and how far it has read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Group<'a> {
    pub(super) name: &'a [u8],
    /// Redis' `last-delivered-id`.
    pub(super) last_delivered: Id,
    /// Redis' `entries-read`: how many entries had been added up to that id, or
    /// [`UNKNOWN_COUNT_OR_TIME`].
    pub(super) entries_read: i64,
}

/// A member of a consumer group, and when it was last active.
#[derive(Clone, Copy, Debug)]
pub(super) struct Consumer<'a> {
    pub(super) name: &'a [u8],
    /// When the consumer last tried to read or claim entries.
    pub(super) seen_at_ms: i64,
    /// When the consumer last got entries, or [`UNKNOWN_COUNT_OR_TIME`].
    pub(super) active_at_ms: i64,
}

impl<'a> Consumer<'a> {
    /// The group's name and the consumer, if the element stores one.
    pub(super) fn of_element(element: Element<'a>) -> Option<(&'a [u8], Self)> {
        let mut name = ElementDecoder(element.name.strip_prefix(&[CONSUMER_TAG])?);
        Some((name.read_owner(), decode_consumer(name.0, element.value)))
    }

    /// Lends the element that stores it.
    pub(super) fn with_element(self, group: &[u8], use_element: impl FnOnce(Element<'_>)) {
        let value =
            ElementEncoder::default().append_i64(self.seen_at_ms).append_i64(self.active_at_ms);
        use_element(Element { name: &consumer_name(group, self.name).0, value: &value.0 });
    }
}

/// An entry that was delivered and not acknowledged. It may have been deleted since.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingEntry<'a> {
    pub(super) id: Id,
    pub(super) delivered_at_ms: i64,
    pub(super) delivery_count: i64,
    pub(super) consumer: &'a [u8],
}

impl PendingEntry<'_> {
    /// An entry that XNACK releases at `now_ms`.
    pub(super) fn released(id: Id, delivery_count: i64, now_ms: i64) -> Self {
        Self { id, delivered_at_ms: now_ms + RELEASE_TIME_OFFSET_MS, delivery_count, consumer: b"" }
    }

    /// Whether XNACK has released the entry, so that it has no consumer.
    pub(super) fn is_released(self) -> bool {
        self.delivered_at_ms < 0
    }

    pub(super) fn to_rdb(self) -> Pending {
        let Self { id: Id(id), delivered_at_ms, delivery_count, .. } = self;
        Pending { id, delivered_at_ms: delivered_at_ms.max(0), delivery_count }
    }
}

/// The meaning of one stored element, for a reader that cannot hold the whole stream.
#[derive(Clone, Copy, Debug)]
pub enum StreamElement<'a> {
    /// The entry with this id. The element's value has its packed fields.
    Entry(u128),
    /// An item of a group's pending list.
    Pending {
        /// The group's name.
        group: &'a [u8],
        /// The pending entry.
        entry: Pending,
        /// Whether XNACK has released it.
        is_released: bool,
    },
    /// An item of a consumer's pending list.
    Owned {
        /// The group's name.
        group: &'a [u8],
        /// The consumer's name.
        consumer: &'a [u8],
        /// The entry's id.
        id: u128,
    },
    /// Metadata, a group, a consumer, or state of idempotent XADD.
    Other,
}

impl<'a> StreamElement<'a> {
    /// Decodes an element of a stream.
    pub fn of(element: Element<'a>) -> Self {
        let (mut name, id) = (ElementDecoder(element.name), id_of(element.into()));
        match name.take() {
            [ENTRY_TAG] => Self::Entry(id.0),
            [PENDING_TAG] => {
                let (group, it) = (name.read_owner(), decode_pending_entry(element.into()));
                Self::Pending { group, entry: it.to_rdb(), is_released: it.is_released() }
            }
            [CONSUMER_PENDING_TAG] => {
                Self::Owned { group: name.read_owner(), consumer: name.read_owner(), id: id.0 }
            }
            _ => Self::Other,
        }
    }
}

/// A read-only view of a stream. A missing key reads as an empty stream.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stream<'a>(pub(super) Collection<'a>);

impl<'a> Stream<'a> {
    pub(super) fn look_up(
        keyspace: &'a mut Keyspace<'_>,
        key: Key<'_>,
    ) -> Result<Self, CollectionError> {
        keyspace.collection(key, Kind::Stream).map(Self)
    }

    pub(super) fn exists(self) -> bool {
        !self.0.is_empty()
    }

    pub(super) fn metadata(self) -> StreamMetadata {
        let mut value = ElementDecoder(self.value(&[METADATA_TAG]).unwrap_or_default());
        StreamMetadata {
            last_id: value.read_id(),
            max_deleted_id: value.read_id(),
            entries_added: value.read_i64(),
        }
    }

    /// The number of entries.
    pub(super) fn len(self) -> usize {
        self.tag_range(ENTRY_TAG).len()
    }

    pub(super) fn count_entries_before(self, id: Id) -> usize {
        self.items().count_before(&entry_name(id)) - self.tag_start(ENTRY_TAG)
    }

    pub(super) fn entry(self, id: Id) -> Option<Entry<'a>> {
        self.items().get(&entry_name(id)).map(decode_entry)
    }

    pub(super) fn entries(self, ids: IdRange) -> impl Iterator<Item = Entry<'a>> + Clone {
        let (first, last) = ids.into_inner();
        let is_in_range =
            move |it: &StreamItem<'_>| it.prefix() == [ENTRY_TAG] && id_of(*it) <= last;
        self.items().items_from(&entry_name(first)).take_while(is_in_range).map(decode_entry)
    }

    /// The entries in `ids`, newest first.
    pub(super) fn entries_back(self, ids: IdRange) -> impl Iterator<Item = Entry<'a>> + Clone {
        self.items().range_back(self.id_range(name_prefix(ENTRY_TAG, &[]), ids)).map(decode_entry)
    }

    pub(super) fn group(self, name: &[u8]) -> Option<Group<'_>> {
        Some(decode_group(name, self.value(&group_name(name).0)?))
    }

    pub(super) fn groups(self) -> impl Iterator<Item = Group<'a>> + Clone {
        self.elements(self.tag_range(GROUP_TAG)).map(|it| decode_group(&it.name[1..], it.value))
    }

    pub(super) fn consumer<'n>(self, group: &[u8], name: &'n [u8]) -> Option<Consumer<'n>> {
        Some(decode_consumer(name, self.value(&consumer_name(group, name).0)?))
    }

    pub(super) fn consumers(self, group: &[u8]) -> impl Iterator<Item = Consumer<'a>> + Clone {
        let ElementEncoder(prefix) = name_prefix(CONSUMER_TAG, &[group]);
        self.elements(self.prefix_range(&prefix))
            .map(move |it| decode_consumer(&it.name[prefix.len()..], it.value))
    }

    pub(super) fn consumer_count(self, group: &[u8]) -> usize {
        self.prefix_range(&name_prefix(CONSUMER_TAG, &[group]).0).len()
    }

    /// The number of pending entries per consumer, sorted by name. Consumers without pending
    /// entries are omitted and cost no time.
    pub(super) fn pending_counts(self, group: &[u8]) -> Vec<(&'a [u8], usize)> {
        let ElementEncoder(prefix) = name_prefix(CONSUMER_PENDING_TAG, &[group]);
        let (mut rest, mut counts) = (self.prefix_range(&prefix), Vec::new());
        while let Some(owner) = self.items().range(rest.clone()).next().map(|it| it.prefix()) {
            let end = self.prefix_end(owner).clamp(rest.start + 1, rest.end);
            let consumer = owner.get(prefix.len() + size_of::<u16>()..).unwrap_or_default();
            counts.push((consumer, end - rest.start));
            rest.start = end;
        }
        // The length prefix makes the stored order shortest name first.
        counts.sort_unstable();
        counts
    }

    /// The group's pending entry with this id, whichever consumer owns it.
    pub(super) fn pending(self, group: &[u8], id: Id) -> Option<PendingEntry<'a>> {
        self.items().get(&pending_name(group, None, id).0).map(decode_pending_entry)
    }

    /// The pending entries in `ids`, of the whole group or of one consumer.
    pub(super) fn pending_in_range(
        self,
        group: &[u8],
        consumer: Option<&[u8]>,
        ids: IdRange,
    ) -> impl Iterator<Item = PendingEntry<'a>> + Clone {
        let elements = self.items().range(self.id_range(pending_list_prefix(group, consumer), ids));
        elements.filter_map(move |element| match consumer {
            Some(_) => self.pending(group, id_of(element)),
            None => Some(decode_pending_entry(element)),
        })
    }

    /// Those of the ascending `ids` that are pending in the group. Iterates over the shorter of the
    /// two lists, and searches the other.
    pub(super) fn pending_among(self, group: &[u8], ids: &[Id]) -> Vec<Id> {
        if let [first, .., last] = *ids
            && let range = self.id_range(pending_list_prefix(group, None), first..=last)
            && range.len() <= ids.len()
        {
            return self
                .items()
                .range(range)
                .map(id_of)
                .filter(|id| ids.binary_search(id).is_ok())
                .collect();
        }
        ids.iter().copied().filter(|id| self.pending(group, *id).is_some()).collect()
    }

    pub(super) fn pending_count(self, group: &[u8], consumer: Option<&[u8]>) -> usize {
        self.prefix_range(&pending_list_prefix(group, consumer).0).len()
    }

    /// The number of the group's pending entries that have no consumer.
    pub(super) fn released_count(self, group: &[u8]) -> usize {
        let ElementEncoder(owned) = name_prefix(CONSUMER_PENDING_TAG, &[group]);
        self.pending_count(group, None).saturating_sub(self.prefix_range(&owned).len())
    }

    /// The smallest and the greatest pending id.
    pub(super) fn pending_bounds(self, group: &[u8]) -> Option<[Id; 2]> {
        let all = self.prefix_range(&pending_list_prefix(group, None).0);
        let first_of = |indices| self.items().range(indices).next().map(id_of);
        Some([first_of(all.clone())?, first_of(all.end - 1..all.end)?])
    }

    fn items(self) -> StreamView<'a> {
        self.0.as_stream()
    }

    /// The value of an element that is neither an entry nor a pending entry.
    fn value(self, name: &[u8]) -> Option<&'a [u8]> {
        Some(self.items().get(name)?.as_element()?.value)
    }

    /// Such elements at these indices.
    fn elements(self, indices: Range<usize>) -> impl Iterator<Item = Element<'a>> + Clone {
        self.items().range(indices).filter_map(|it| it.as_element())
    }

    /// The indices of the elements with this tag.
    fn tag_range(self, tag: u8) -> Range<usize> {
        self.tag_start(tag)..self.tag_start(tag + 1)
    }

    /// The number of elements with a smaller tag.
    fn tag_start(self, tag: u8) -> usize {
        self.items().count_before(&[tag])
    }

    /// The indices of the elements whose names start with `prefix`.
    fn prefix_range(self, prefix: &[u8]) -> Range<usize> {
        self.items().count_before(prefix)..self.prefix_end(prefix)
    }

    /// The index after the last element whose name starts with `prefix`.
    fn prefix_end(self, prefix: &[u8]) -> usize {
        let Some(last) = prefix.iter().rposition(|byte| *byte < u8::MAX) else {
            return self.0.len();
        };
        let ElementEncoder(mut next) = ElementEncoder::default().append_bytes(&prefix[..=last]);
        next[last] += 1;
        self.items().count_before(&next)
    }

    /// The indices of the elements whose names are `prefix` followed by an id in `ids`.
    fn id_range(self, prefix: ElementEncoder, ids: IdRange) -> Range<usize> {
        let (first, last) = ids.into_inner();
        let (ElementEncoder(first), ElementEncoder(last)) =
            (prefix.clone().append_id(first), prefix.append_id(last));
        self.items().count_before(&first)..self.items().count_through(&last)
    }
}

/// Changes a stream, and keeps the group's and the consumers' pending entries lists consistent.
pub(super) struct StreamEditor<'a, 'e>(pub(super) &'a mut Editor<'e>);

/// Runs `edit` on the stream at `key`. For a new stream, `edit` must set the metadata.
pub(super) fn edit_stream<R>(
    keyspace: &mut Keyspace<'_>,
    key: Key<'_>,
    edit: impl FnOnce(&mut StreamEditor<'_, '_>) -> R,
) -> Result<R, CollectionError> {
    keyspace.alter(key, Kind::Stream, |editor| edit(&mut StreamEditor(editor)))
}

/// Like [`edit_stream`], for changes to anything but entries: as in Redis, WATCH ignores them.
pub(super) fn edit_groups<R>(
    keyspace: &mut Keyspace<'_>,
    key: Key<'_>,
    edit: impl FnOnce(&mut StreamEditor<'_, '_>) -> R,
) -> Result<R, CollectionError> {
    keyspace.edit_unwatched(key, Kind::Stream, |editor| edit(&mut StreamEditor(editor)))
}

impl StreamEditor<'_, '_> {
    pub(super) fn as_stream(&self) -> Stream<'_> {
        Stream(self.0.read())
    }

    pub(super) fn set_metadata(&mut self, metadata: StreamMetadata) {
        let mut value = [0; 40];
        value[..16].copy_from_slice(&metadata.last_id.0.to_be_bytes());
        value[16..32].copy_from_slice(&metadata.max_deleted_id.0.to_be_bytes());
        value[32..].copy_from_slice(&metadata.entries_added.to_be_bytes());
        self.0.set(&[METADATA_TAG], &value);
    }

    pub(super) fn add_entry<'f>(&mut self, id: Id, fields: impl Iterator<Item = Element<'f>>) {
        let mut packed = Vec::with_capacity(ENTRY_BYTES_TYPICAL);
        fields.for_each(|field| field.write(&mut packed));
        self.0.set(&entry_name(id), &packed);
    }

    /// Adds an entry of another stream.
    pub(super) fn copy_entry(&mut self, entry: Entry<'_>) {
        let mut packed = Vec::with_capacity(ENTRY_BYTES_TYPICAL);
        entry.fields.write_packed(&mut packed);
        self.0.set(&entry_name(entry.id), &packed);
    }

    /// Removes the entries with these ids, which must be ascending. The metadata stays.
    pub(super) fn remove_entries(&mut self, ids: impl Iterator<Item = Id>) {
        self.0.remove_all(ids.map(entry_name));
    }

    /// Raises the greatest deleted id to `id`.
    pub(super) fn record_deletion(&mut self, id: Id) {
        let metadata = self.as_stream().metadata();
        if id > metadata.max_deleted_id {
            self.set_metadata(StreamMetadata { max_deleted_id: id, ..metadata });
        }
    }

    /// Returns whether the entry existed.
    pub(super) fn remove_entry(&mut self, id: Id) -> bool {
        self.0.remove(&entry_name(id))
    }

    /// Removes the `count` oldest entries, which must exist. Pending entries lists and metadata
    /// stay.
    pub(super) fn remove_oldest(&mut self, count: usize) {
        let start = self.as_stream().tag_start(ENTRY_TAG);
        self.0.cut(start..start + count);
    }

    /// Creates the group, or overwrites its read position. Its consumers are untouched.
    pub(super) fn set_group(&mut self, group: Group<'_>) {
        let value = ElementEncoder::default()
            .append_id(group.last_delivered)
            .append_i64(group.entries_read);
        self.0.set(&group_name(group.name).0, &value.0);
    }

    /// Removes the group with its consumers and pending entries. Returns whether the group existed.
    pub(super) fn remove_group(&mut self, group: &[u8]) -> bool {
        for tag in [CONSUMER_TAG, PENDING_TAG, CONSUMER_PENDING_TAG] {
            self.0.cut(self.as_stream().prefix_range(&name_prefix(tag, &[group]).0));
        }
        self.0.remove(&group_name(group).0)
    }

    pub(super) fn set_consumer(&mut self, group: &[u8], consumer: Consumer<'_>) {
        consumer.with_element(group, |it| _ = self.0.set(it.name, it.value));
    }

    /// Removes the consumer and its pending entries, also from the group's list. Returns how many
    /// it had.
    pub(super) fn remove_consumer(&mut self, group: &[u8], name: &[u8]) -> usize {
        self.0.remove(&consumer_name(group, name).0);
        let own = self.as_stream().prefix_range(&pending_list_prefix(group, Some(name)).0);
        let ids: Vec<_> = self.as_stream().items().range(own.clone()).map(id_of).collect();
        self.0.cut(own);
        self.0.remove_all(ids.iter().map(|id| pending_name(group, None, *id).0));
        ids.len()
    }

    /// Records the pending entry in the lists of the group and of its consumer, and removes it from
    /// the list of its previous consumer.
    pub(super) fn set_pending(&mut self, group: &[u8], pending: PendingEntry<'_>) {
        let PendingEntry { id, delivered_at_ms, delivery_count, consumer } = pending;
        self.remove_consumer_pending(group, id);
        let value = ElementEncoder::default()
            .append_i64(delivered_at_ms)
            .append_i64(delivery_count)
            .append_bytes(consumer);
        self.0.set(&pending_name(group, None, id).0, &value.0);
        if !pending.is_released() {
            self.0.add(&pending_name(group, Some(consumer), id).0);
        }
    }

    /// Removes the entry from the pending lists of the group and of its consumer. Returns whether
    /// it was pending.
    pub(super) fn remove_pending(&mut self, group: &[u8], id: Id) -> bool {
        self.remove_consumer_pending(group, id);
        self.0.remove(&pending_name(group, None, id).0)
    }

    /// As [`Self::remove_pending`] for each of the ascending `ids`, with one operation for those
    /// that are adjacent in a list.
    pub(super) fn remove_all_pending(&mut self, group: &[u8], ids: &[Id]) {
        let (stream, mut by_consumer) = (self.as_stream(), BTreeMap::<_, Vec<_>>::new());
        for pending in ids.iter().filter_map(|id| stream.pending(group, *id)) {
            by_consumer.entry(pending.consumer).or_default().push(pending.id);
        }
        let lists: Vec<_> = by_consumer.into_iter().map(|(it, ids)| (it.to_vec(), ids)).collect();
        for (consumer, ids) in lists {
            self.0.remove_all(ids.iter().map(|id| pending_name(group, Some(&consumer), *id).0));
        }
        self.0.remove_all(ids.iter().map(|id| pending_name(group, None, *id).0));
    }

    /// Removes `id` from the pending list of the consumer that owns it, if any, but not from the
    /// group's.
    fn remove_consumer_pending(&mut self, group: &[u8], id: Id) {
        if let Some(pending) = self.as_stream().pending(group, id) {
            self.0.remove(&pending_name(group, Some(pending.consumer), id).0);
        }
    }
}

fn entry_name(id: Id) -> [u8; 17] {
    let mut name = [ENTRY_TAG; 17];
    name[1..].copy_from_slice(&id.0.to_be_bytes());
    name
}

fn group_name(group: &[u8]) -> ElementEncoder {
    name_prefix(GROUP_TAG, &[]).append_bytes(group)
}

fn consumer_name(group: &[u8], consumer: &[u8]) -> ElementEncoder {
    name_prefix(CONSUMER_TAG, &[group]).append_bytes(consumer)
}

fn pending_name(group: &[u8], consumer: Option<&[u8]>, id: Id) -> ElementEncoder {
    pending_list_prefix(group, consumer).append_id(id)
}

/// Starts a name with `tag`, then each of `owners` (group, consumer) with a 2-byte length.
fn name_prefix(tag: u8, owners: &[&[u8]]) -> ElementEncoder {
    let add = |name: ElementEncoder, it: &&[u8]| {
        name.append_bytes(&(it.len() as u16).to_be_bytes()).append_bytes(it)
    };
    owners.iter().fold(ElementEncoder(smallvec![tag]), add)
}

/// The name prefix of one consumer's pending entries, or with `None` of the whole group's.
fn pending_list_prefix(group: &[u8], consumer: Option<&[u8]>) -> ElementEncoder {
    match consumer {
        Some(consumer) => name_prefix(CONSUMER_PENDING_TAG, &[group, consumer]),
        None => name_prefix(PENDING_TAG, &[group]),
    }
}

/// The id in the last 16 bytes of the element's name; `0-0` if the name is shorter.
fn id_of(item: StreamItem<'_>) -> Id {
    item.id().map_or(Id::ZERO, Id)
}

fn decode_entry(item: StreamItem<'_>) -> Entry<'_> {
    Entry { id: id_of(item), fields: item.fields() }
}

fn decode_group<'n>(name: &'n [u8], value: &[u8]) -> Group<'n> {
    let mut value = ElementDecoder(value);
    Group { name, last_delivered: value.read_id(), entries_read: value.read_i64() }
}

fn decode_consumer<'n>(name: &'n [u8], value: &[u8]) -> Consumer<'n> {
    let mut value = ElementDecoder(value);
    Consumer { name, seen_at_ms: value.read_i64(), active_at_ms: value.read_i64() }
}

fn decode_pending_entry(item: StreamItem<'_>) -> PendingEntry<'_> {
    let (delivered_at_ms, delivery_count, consumer) = item.delivery();
    PendingEntry { id: id_of(item), delivered_at_ms, delivery_count, consumer }
}

/// Builds the name or the value of an element.
#[derive(Clone, Default)]
struct ElementEncoder(SmallVec<[u8; 64]>);

impl ElementEncoder {
    fn append_id(self, id: Id) -> Self {
        self.append_bytes(&id.0.to_be_bytes())
    }

    fn append_i64(self, number: i64) -> Self {
        self.append_bytes(&number.to_be_bytes())
    }

    fn append_bytes(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }
}

/// The unread remainder of an element's value.
struct ElementDecoder<'a>(&'a [u8]);

impl<'a> ElementDecoder<'a> {
    /// Reads the name of a group or consumer, with its length prefix.
    fn read_owner(&mut self) -> &'a [u8] {
        let length = u16::from_be_bytes(self.take());
        self.0.split_off(..usize::from(length)).unwrap_or_default()
    }

    fn read_id(&mut self) -> Id {
        Id(u128::from_be_bytes(self.take()))
    }

    fn read_i64(&mut self) -> i64 {
        i64::from_be_bytes(self.take())
    }

    /// Consumes the next `N` bytes. If fewer remain, returns zeros and consumes nothing.
    fn take<const N: usize>(&mut self) -> [u8; N] {
        self.0.split_off(..N).and_then(|bytes| bytes.try_into().ok()).unwrap_or([0; N])
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::ClusterId;
    use piccolo_store::KeyHasher;
    use piccolo_store::collection::OwnedCollection;

    use super::*;

    #[test]
    fn the_encoding_matches_the_format_and_truncated_values_are_readable() {
        let (mut owned, hasher) =
            (OwnedCollection::new(Kind::Stream), KeyHasher::new(ClusterId(7)));
        let mut editor = Editor::new(&mut owned, &hasher, None);
        let mut writer = StreamEditor(&mut editor);
        writer.set_pending(
            b"g",
            PendingEntry { id: Id(1), delivered_at_ms: 7, delivery_count: 8, consumer: b"c" },
        );
        writer.set_consumer(b"g", Consumer { name: b"c", seen_at_ms: 6, active_at_ms: 9 });
        writer.set_group(Group { name: b"g", last_delivered: Id(1), entries_read: 5 });
        writer.add_entry(Id(1), [Element { name: b"f", value: b"v" }].into_iter());
        writer.set_metadata(StreamMetadata {
            last_id: Id(3),
            max_deleted_id: Id(2),
            entries_added: 4,
        });
        // An underscore stands for seven zeros.
        let wanted = [
            ["\0", "_\0_\x03_\0_\x02_\x04"],
            ["\x01_\0_\x01", "\x03\x01fv"],
            ["\x02g", "_\0_\x01_\x05"],
            ["\x03\0\x01gc", "_\x06_\x09"],
            ["\x04\0\x01g_\0_\x01", "_\x07_\x08c"],
            ["\x05\0\x01g\0\x01c_\0_\x01", ""],
        ]
        .map(|pair| pair.map(|text| text.replace('_', &"\0".repeat(7)).into_bytes()));
        let found: Vec<_> =
            editor.read().iter().map(|it| [it.name, it.value].map(Vec::from)).collect();
        assert_eq!(found, wanted);

        for [name, _] in &wanted {
            editor.set(name, b"\x09");
        }
        let stream = Stream(editor.read());
        assert_eq!(
            (stream.metadata().entries_added, stream.group(b"g").unwrap().entries_read),
            (0, 0)
        );
        assert_eq!(stream.entry(Id(1)).unwrap().fields.count(), 0);
        assert_eq!(stream.pending(b"g", Id(1)).unwrap().delivery_count, 0);
    }
}
