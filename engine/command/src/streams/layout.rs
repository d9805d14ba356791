//! The storage layout of a stream: one collection whose elements are sorted by name. This is part
//! of the on-disk format (docs/storage.md).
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
//!
//! Ids take 16 bytes and numbers 8. A name in parentheses has a 2-byte length prefix. All are
//! big-endian, so related elements are adjacent, and two binary searches count them. A truncated
//! number reads as zero.

use std::ops::Range;

use piccolo_store::collection::{
    Collection, CollectionError, Editor, Element, Kind, PackedElements,
};
use piccolo_store::keyspace::{Key, Keyspace};
use smallvec::{SmallVec, smallvec};

use super::id::{Id, Ids};

/// Maximum length of a group or consumer name, in bytes: each pending entry repeats both names.
pub(super) const NAME_BYTES_MAX: usize = 1024;

/// Stands for an unknown count or time.
pub(super) const UNKNOWN: i64 = -1;

const METADATA_TAG: u8 = 0;
const ENTRY_TAG: u8 = 1;
const GROUP_TAG: u8 = 2;
const CONSUMER_TAG: u8 = 3;
const PENDING_TAG: u8 = 4;
const CONSUMER_PENDING_TAG: u8 = 5;

/// A stream's metadata, which outlives its entries. It also keeps an empty stream's key alive.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StreamMetadata {
    pub(super) last_id: Id,
    /// The greatest id deleted by XDEL; trimming does not count.
    pub(super) max_deleted_id: Id,
    pub(super) entries_added: i64,
}

#[derive(Clone, Debug)]
pub(super) struct Entry<'a> {
    pub(super) id: Id,
    pub(super) fields: PackedElements<'a>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Group<'a> {
    pub(super) name: &'a [u8],
    /// Redis' `last-delivered-id`.
    pub(super) last_delivered: Id,
    /// Redis' `entries-read`: how many entries had been added up to that id, or [`UNKNOWN`].
    pub(super) entries_read: i64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Consumer<'a> {
    pub(super) name: &'a [u8],
    /// When the consumer last tried to read or claim entries.
    pub(super) seen_at_ms: i64,
    /// When the consumer last got entries, or [`UNKNOWN`].
    pub(super) active_at_ms: i64,
}

/// An entry that was delivered and not acknowledged. It may have been deleted since.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pending<'a> {
    pub(super) id: Id,
    pub(super) delivered_at_ms: i64,
    pub(super) delivery_count: i64,
    pub(super) consumer: &'a [u8],
}

/// A read-only view of a stream. A missing key reads as an empty stream.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stream<'a>(Collection<'a>);

impl<'a> Stream<'a> {
    pub(super) fn at(
        keyspace: &'a mut Keyspace<'_>,
        key: Key<'_>,
    ) -> Result<Self, CollectionError> {
        keyspace.collection(key, Kind::Stream).map(Self)
    }

    pub(super) fn exists(self) -> bool {
        !self.0.is_empty()
    }

    pub(super) fn metadata(self) -> StreamMetadata {
        let mut value = Unpacker(self.0.get(&[METADATA_TAG]).unwrap_or_default());
        StreamMetadata {
            last_id: value.id(),
            max_deleted_id: value.id(),
            entries_added: value.number(),
        }
    }

    /// The number of entries.
    pub(super) fn len(self) -> usize {
        self.prefix_range(&[ENTRY_TAG]).len()
    }

    pub(super) fn count_before(self, id: Id) -> usize {
        self.id_range(Packer::name(ENTRY_TAG, &[]), id..=id).start
            - self.prefix_range(&[ENTRY_TAG]).start
    }

    pub(super) fn entry(self, id: Id) -> Option<Entry<'a>> {
        Some(Entry {
            id,
            fields: PackedElements(self.0.get(&Packer::name(ENTRY_TAG, &[]).id(id).0)?),
        })
    }

    pub(super) fn entries(self, ids: Ids) -> impl Iterator<Item = Entry<'a>> + Clone {
        self.0.range(self.id_range(Packer::name(ENTRY_TAG, &[]), ids)).map(entry)
    }

    pub(super) fn entries_back(self, ids: Ids) -> impl Iterator<Item = Entry<'a>> + Clone {
        self.0.range_back(self.id_range(Packer::name(ENTRY_TAG, &[]), ids)).map(entry)
    }

    pub(super) fn group(self, name: &[u8]) -> Option<Group<'_>> {
        Some(group(name, self.0.get(&Packer::name(GROUP_TAG, &[]).rest(name).0)?))
    }

    pub(super) fn groups(self) -> impl Iterator<Item = Group<'a>> + Clone {
        self.0.range(self.prefix_range(&[GROUP_TAG])).map(|it| group(&it.name[1..], it.value))
    }

    pub(super) fn consumer<'n>(self, group: &[u8], name: &'n [u8]) -> Option<Consumer<'n>> {
        Some(consumer(name, self.0.get(&Packer::name(CONSUMER_TAG, &[group]).rest(name).0)?))
    }

    pub(super) fn consumers(self, group: &[u8]) -> impl Iterator<Item = Consumer<'a>> + Clone {
        let Packer(prefix) = Packer::name(CONSUMER_TAG, &[group]);
        self.0
            .range(self.prefix_range(&prefix))
            .map(move |it| consumer(&it.name[prefix.len()..], it.value))
    }

    pub(super) fn consumer_count(self, group: &[u8]) -> usize {
        self.prefix_range(&Packer::name(CONSUMER_TAG, &[group]).0).len()
    }

    /// The number of pending entries per consumer, sorted by name. Consumers without pending
    /// entries are omitted and cost no time.
    pub(super) fn pending_counts(self, group: &[u8]) -> Vec<(&'a [u8], usize)> {
        let Packer(prefix) = Packer::name(CONSUMER_PENDING_TAG, &[group]);
        let (mut rest, mut counts) = (self.prefix_range(&prefix), Vec::new());
        while let Some(Element { name, .. }) = self.0.range(rest.clone()).next() {
            let owner = &name[..name.len().saturating_sub(size_of::<u128>())];
            let end = self.prefix_end(owner).clamp(rest.start + 1, rest.end);
            let consumer = owner.get(prefix.len() + size_of::<u16>()..).unwrap_or_default();
            counts.push((consumer, end - rest.start));
            rest.start = end;
        }
        // The length prefix makes the stored order shortest name first.
        counts.sort_unstable();
        counts
    }

    pub(super) fn pending(self, group: &[u8], id: Id) -> Option<Pending<'a>> {
        Some(pending(id, self.0.get(&Packer::pending(group, None).id(id).0)?))
    }

    /// The pending entries in `ids`, of the whole group or of one consumer.
    pub(super) fn pending_in_range(
        self,
        group: &[u8],
        consumer: Option<&[u8]>,
        ids: Ids,
    ) -> impl Iterator<Item = Pending<'a>> + Clone {
        let elements = self.0.range(self.id_range(Packer::pending(group, consumer), ids));
        elements.filter_map(move |element| match consumer {
            Some(_) => self.pending(group, id_of(element)),
            None => Some(pending(id_of(element), element.value)),
        })
    }

    pub(super) fn pending_count(self, group: &[u8], consumer: Option<&[u8]>) -> usize {
        self.prefix_range(&Packer::pending(group, consumer).0).len()
    }

    /// The smallest and the greatest pending id.
    pub(super) fn pending_bounds(self, group: &[u8]) -> Option<[Id; 2]> {
        let all = self.prefix_range(&Packer::pending(group, None).0);
        Some([self.0.range(all.clone()).next()?, self.0.at(all.end - 1)?].map(id_of))
    }

    /// The indices of the elements whose names start with `prefix`.
    fn prefix_range(self, prefix: &[u8]) -> Range<usize> {
        self.0.partition_point(|it| it.name < prefix)..self.prefix_end(prefix)
    }

    /// The index after the last element whose name starts with `prefix`.
    fn prefix_end(self, prefix: &[u8]) -> usize {
        self.0.partition_point(|it| it.name < prefix || it.name.starts_with(prefix))
    }

    /// The indices of the elements whose names are `prefix` followed by an id in `ids`.
    fn id_range(self, prefix: Packer, ids: Ids) -> Range<usize> {
        let (first, last) = ids.into_inner();
        let (Packer(first), Packer(last)) = (prefix.clone().id(first), prefix.id(last));
        let end = self.0.partition_point(|it| it.name <= &last[..]);
        self.0.partition_point(|it| it.name < &first[..])..end
    }
}

/// Changes a stream, and keeps the group's and the consumers' pending entries lists consistent.
pub(super) struct Writer<'a, 'e>(&'a mut Editor<'e>);

/// Runs `edit` on the stream at `key`. For a new stream, `edit` must set the metadata.
pub(super) fn edit_stream<R>(
    keyspace: &mut Keyspace<'_>,
    key: Key<'_>,
    edit: impl FnOnce(&mut Writer<'_, '_>) -> R,
) -> Result<R, CollectionError> {
    keyspace.alter(key, Kind::Stream, |editor| edit(&mut Writer(editor)))
}

/// Like [`edit_stream`], for changes to consumer groups: as in Redis, WATCH ignores them.
pub(super) fn edit_groups<R>(
    keyspace: &mut Keyspace<'_>,
    key: Key<'_>,
    edit: impl FnOnce(&mut Writer<'_, '_>) -> R,
) -> Result<R, CollectionError> {
    keyspace.edit_unwatched(key, Kind::Stream, |editor| edit(&mut Writer(editor)))
}

impl Writer<'_, '_> {
    pub(super) fn read(&self) -> Stream<'_> {
        Stream(self.0.read())
    }

    pub(super) fn set_metadata(&mut self, metadata: StreamMetadata) {
        let value = Packer::default()
            .id(metadata.last_id)
            .id(metadata.max_deleted_id)
            .number(metadata.entries_added);
        self.0.set(&[METADATA_TAG], &value.0);
    }

    pub(super) fn add_entry<'f>(&mut self, id: Id, fields: impl Iterator<Item = Element<'f>>) {
        let mut packed = Vec::new();
        fields.for_each(|field| field.write(&mut packed));
        self.0.set(&Packer::name(ENTRY_TAG, &[]).id(id).0, &packed);
    }

    /// Returns whether the entry existed.
    pub(super) fn remove_entry(&mut self, id: Id) -> bool {
        self.0.remove(&Packer::name(ENTRY_TAG, &[]).id(id).0)
    }

    pub(super) fn remove_oldest(&mut self, count: usize) {
        let all = self.read().prefix_range(&[ENTRY_TAG]);
        self.0.cut(all.start..all.start + count.min(all.len()));
    }

    pub(super) fn set_group(&mut self, group: Group<'_>) {
        let value = Packer::default().id(group.last_delivered).number(group.entries_read);
        self.0.set(&Packer::name(GROUP_TAG, &[]).rest(group.name).0, &value.0);
    }

    /// Returns whether the group existed.
    pub(super) fn remove_group(&mut self, group: &[u8]) -> bool {
        for tag in [CONSUMER_TAG, PENDING_TAG, CONSUMER_PENDING_TAG] {
            self.0.cut(self.read().prefix_range(&Packer::name(tag, &[group]).0));
        }
        self.0.remove(&Packer::name(GROUP_TAG, &[]).rest(group).0)
    }

    pub(super) fn set_consumer(&mut self, group: &[u8], consumer: Consumer<'_>) {
        let value = Packer::default().number(consumer.seen_at_ms).number(consumer.active_at_ms);
        self.0.set(&Packer::name(CONSUMER_TAG, &[group]).rest(consumer.name).0, &value.0);
    }

    /// Returns how many pending entries the consumer had.
    pub(super) fn remove_consumer(&mut self, group: &[u8], name: &[u8]) -> usize {
        self.0.remove(&Packer::name(CONSUMER_TAG, &[group]).rest(name).0);
        let own = self.read().prefix_range(&Packer::pending(group, Some(name)).0);
        let ids: Vec<_> = self.0.read().range(own.clone()).map(id_of).collect();
        self.0.cut(own);
        self.0.remove_all(ids.iter().map(|id| Packer::pending(group, None).id(*id).0));
        ids.len()
    }

    pub(super) fn set_pending(&mut self, group: &[u8], pending: Pending<'_>) {
        let Pending { id, delivered_at_ms, delivery_count, consumer } = pending;
        self.remove_consumer_pending(group, id);
        let value = Packer::default().number(delivered_at_ms).number(delivery_count).rest(consumer);
        self.0.set(&Packer::pending(group, None).id(id).0, &value.0);
        self.0.add(&Packer::pending(group, Some(consumer)).id(id).0);
    }

    /// Returns whether the entry was pending.
    pub(super) fn remove_pending(&mut self, group: &[u8], id: Id) -> bool {
        self.remove_consumer_pending(group, id);
        self.0.remove(&Packer::pending(group, None).id(id).0)
    }

    fn remove_consumer_pending(&mut self, group: &[u8], id: Id) {
        if let Some(pending) = self.read().pending(group, id) {
            self.0.remove(&Packer::pending(group, Some(pending.consumer)).id(id).0);
        }
    }
}

fn id_of(element: Element<'_>) -> Id {
    element.name.last_chunk().map_or(Id::ZERO, |bytes| Id(u128::from_be_bytes(*bytes)))
}

fn entry(element: Element<'_>) -> Entry<'_> {
    Entry { id: id_of(element), fields: PackedElements(element.value) }
}

fn group<'n>(name: &'n [u8], value: &[u8]) -> Group<'n> {
    let mut value = Unpacker(value);
    Group { name, last_delivered: value.id(), entries_read: value.number() }
}

fn consumer<'n>(name: &'n [u8], value: &[u8]) -> Consumer<'n> {
    let mut value = Unpacker(value);
    Consumer { name, seen_at_ms: value.number(), active_at_ms: value.number() }
}

fn pending(id: Id, value: &[u8]) -> Pending<'_> {
    let mut value = Unpacker(value);
    Pending {
        id,
        delivered_at_ms: value.number(),
        delivery_count: value.number(),
        consumer: value.0,
    }
}

/// Builds the name or the value of an element.
#[derive(Clone, Default)]
struct Packer(SmallVec<[u8; 64]>);

impl Packer {
    fn name(tag: u8, owners: &[&[u8]]) -> Self {
        let add = |name: Self, it: &&[u8]| name.rest(&(it.len() as u16).to_be_bytes()).rest(it);
        owners.iter().fold(Self(smallvec![tag]), add)
    }

    fn pending(group: &[u8], consumer: Option<&[u8]>) -> Self {
        match consumer {
            Some(consumer) => Self::name(CONSUMER_PENDING_TAG, &[group, consumer]),
            None => Self::name(PENDING_TAG, &[group]),
        }
    }

    fn id(self, id: Id) -> Self {
        self.rest(&id.0.to_be_bytes())
    }

    fn number(self, number: i64) -> Self {
        self.rest(&number.to_be_bytes())
    }

    fn rest(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }
}

/// The unread remainder of an element's value.
struct Unpacker<'a>(&'a [u8]);

impl Unpacker<'_> {
    fn id(&mut self) -> Id {
        Id(u128::from_be_bytes(self.take()))
    }

    fn number(&mut self) -> i64 {
        i64::from_be_bytes(self.take())
    }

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
        let mut writer = Writer(&mut editor);
        writer.set_pending(
            b"g",
            Pending { id: Id(1), delivered_at_ms: 7, delivery_count: 8, consumer: b"c" },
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
