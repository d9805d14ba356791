//! Reads values in parts.

use std::collections::BTreeMap;

use piccolo_resp::value;
use piccolo_schema::shard_message::{Selection, ShardMessage, Transfer, ValuePart, ValueRead};
use piccolo_store::collection::{CollectionType, Element, Kind, OwnedCollection};

use super::{MESSAGE_BYTES, PAGE_BYTES, RunOptions, Value, Values};
use crate::shard::features::transactions::coordinator::attempt::AttemptError;
use crate::simulation::{Path, Threshold};

/// Pages double from this size, so that a command that stops early has read little.
const FIRST_PAGE_BYTES: Threshold = Threshold { normal: 8 << 10, low: 16 };
/// The most that the reads of one round may return, unless it has only one.
const ROUND_BYTES_MAX: usize = 2 * MESSAGE_BYTES.normal;
/// What a read costs besides its key and its result.
const READ_OVERHEAD_BYTES: usize = 256;

/// Whether opening a key counts as a hit or miss.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lookup {
    Counted,
    /// The command writes the key, or has looked it up before.
    Uncounted,
}

impl Lookup {
    fn read(self, key: &[u8], bytes_max: usize) -> ValueRead {
        ValueRead::new(key, Selection::Whole, bytes_max).with_lookup(self == Self::Counted)
    }
}

/// The position in a collection that is read a page at a time.
pub(crate) struct Pages<'v> {
    of: &'v Value,
    /// The ZRANGESTORE that selects the elements, if not all are wanted.
    range: Option<Vec<u8>>,
    cursor: Option<u64>,
    bytes: usize,
    bytes_max: usize,
}

impl<'v> Pages<'v> {
    pub(crate) fn of(value: &'v Value) -> Self {
        Self::with_bytes(value, PAGE_BYTES.get())
    }

    pub(crate) fn with_bytes(of: &'v Value, bytes: usize) -> Self {
        Self { of, range: None, cursor: Some(0), bytes, bytes_max: bytes }
    }

    pub(crate) fn growing(of: &'v Value) -> Self {
        Self { bytes: FIRST_PAGE_BYTES.get(), ..Self::of(of) }
    }

    pub(crate) fn of_range(value: &'v Value, command: Vec<u8>) -> Self {
        Self { range: Some(command), ..Self::of(value) }
    }
}

impl Values<'_> {
    /// Locks the keys, and reads the type and size of their values. A value of at most `bytes_max`
    /// is read whole.
    pub(crate) async fn open(
        &mut self,
        keys: &[&[u8]],
        bytes_max: usize,
        lookup: Lookup,
    ) -> Result<Vec<Value>, AttemptError> {
        self.read_and_hold(keys.iter().map(|key| lookup.read(key, bytes_max)).collect()).await
    }

    pub(crate) async fn open_one(
        &mut self,
        key: &[u8],
        bytes_max: usize,
        lookup: Lookup,
    ) -> Result<Value, AttemptError> {
        self.read_one(lookup.read(key, bytes_max)).await
    }

    /// Reads strings, and named fields of hashes, even those above their `bytes_max`. Of a large
    /// value of another type it reads only the type. Each read counts as one lookup.
    pub(crate) async fn read_strings(
        &mut self,
        reads: Vec<ValueRead>,
    ) -> Result<Vec<Value>, AttemptError> {
        let lookups = reads.iter().map(|read| read.clone().with_lookup(true)).collect();
        let mut values = self.read_and_hold(lookups).await?;
        let (mut indices, mut repeated) = (Vec::new(), Vec::new());
        for (index, (mut read, value)) in reads.into_iter().zip(&values).enumerate() {
            let wanted_kind = (read.selection != Selection::Whole).then_some(CollectionType::Hash);
            if !value.is_complete() && value.collection_type() == wanted_kind {
                read.bytes_max = value.part.bytes;
                indices.push(index);
                repeated.push(read);
            }
        }
        for (index, value) in indices.into_iter().zip(self.read_and_hold(repeated).await?) {
            values[index] = value;
        }
        Ok(values)
    }

    pub(crate) async fn next_page(
        &mut self,
        pages: &mut Pages<'_>,
    ) -> Result<Option<Value>, AttemptError> {
        let Some(cursor) = pages.cursor.take() else { return Ok(None) };
        Path::ReadInPages.count_if(cursor != 0);
        let selection = match &pages.range {
            Some(command) => Selection::PageOfRange(cursor, command.clone()),
            None if pages.of.is_complete() => return self.reread(pages.of).await.map(Some),
            None => Selection::Page(cursor),
        };
        let page = self.read_one(ValueRead::new(&pages.of.key, selection, pages.bytes)).await?;
        (pages.cursor, pages.bytes) = (page.part.next, pages.bytes_max.min(2 * pages.bytes));
        // Only a slot that has lost the lock shows another type.
        if page.collection_type() == pages.of.collection_type() {
            Ok(Some(page))
        } else {
            Err(AttemptError::Lost)
        }
    }

    /// The members of a set or sorted set that have these packed `names`, and possibly others.
    pub(crate) async fn probe(
        &mut self,
        set: &Value,
        names: Vec<u8>,
    ) -> Result<Value, AttemptError> {
        if set.is_complete() {
            return self.reread(set).await;
        }
        self.spend(names.len()).await?;
        self.read_one(ValueRead::new(&set.key, Selection::Named(names), usize::MAX)).await
    }

    /// Copies a value with the layout of a list, set or sorted set to the coordinator.
    pub(crate) async fn load(
        &mut self,
        mut pages: Pages<'_>,
    ) -> Result<OwnedCollection, AttemptError> {
        let mut copy =
            OwnedCollection::of_type(pages.of.collection_type().unwrap_or(CollectionType::Set));
        while let Some(page) = self.next_page(&mut pages).await? {
            self.edit(&mut copy, |editor| {
                for Element { name, value } in page.elements() {
                    match editor.read().layout() {
                        Kind::List => editor.insert(editor.read().len(), name),
                        _ => _ = editor.set(name, value),
                    }
                }
            })?;
        }
        Ok(copy)
    }

    pub(super) async fn read_one(&mut self, read: ValueRead) -> Result<Value, AttemptError> {
        Ok(self.read(vec![read]).await?.swap_remove(0))
    }

    /// Returns a value for each read, which the caller soon drops.
    pub(crate) async fn read(&mut self, reads: Vec<ValueRead>) -> Result<Vec<Value>, AttemptError> {
        let held_bytes = self.held_bytes;
        let values = self.read_and_hold(reads).await;
        self.held_bytes = held_bytes;
        values
    }

    async fn reread(&mut self, value: &Value) -> Result<Value, AttemptError> {
        self.spend(value.part.record.len()).await?;
        Ok(value.clone())
    }

    async fn read_and_hold(&mut self, reads: Vec<ValueRead>) -> Result<Vec<Value>, AttemptError> {
        let unread = |read: &ValueRead| Value { key: read.key.clone(), part: ValuePart::default() };
        let mut values: Vec<_> = reads.iter().map(unread).collect();
        let mut waiting: Vec<_> = reads.into_iter().enumerate().collect();
        waiting.sort_by_cached_key(|(_, read)| self.slot_of(&read.key));
        while !waiting.is_empty() {
            let (mut by_slot, mut bytes) = (BTreeMap::<_, (Vec<_>, Vec<_>)>::new(), 0);
            while let Some((index, read)) = waiting.pop_if(|(_, read)| {
                bytes += read.bytes_max.min(ROUND_BYTES_MAX) + read.key.len() + READ_OVERHEAD_BYTES;
                by_slot.is_empty() || bytes <= ROUND_BYTES_MAX
            }) {
                by_slot.entry(self.slot_of(&read.key)).or_default().extend([(index, read)]);
            }
            let request =
                |(slot, (indices, reads))| (indices, self.request(slot, Transfer::Read(reads)));
            let (indices, requests): (Vec<Vec<usize>>, _) =
                by_slot.into_iter().map(request).unzip();
            let answers = self.attempt.run(requests, RunOptions::INTERNAL).await?;
            for (indices, answer) in indices.into_iter().zip(&answers) {
                let parts = decode_parts(answer).filter(|parts| parts.len() == indices.len());
                for (index, part) in indices.into_iter().zip(parts.ok_or(AttemptError::Lost)?) {
                    values[index].part = part;
                }
            }
            let bytes = answers.iter().map(Vec::len).sum();
            self.hold(bytes)?;
            self.spend(bytes).await?;
        }
        Ok(values)
    }
}

/// The names for [`Selection::Named`].
pub(crate) fn pack_names<'n>(names: impl IntoIterator<Item = &'n [u8]>) -> Vec<u8> {
    let mut packed = Vec::new();
    for name in names {
        Element { name, value: b"" }.write(&mut packed);
    }
    packed
}

fn decode_parts(answer: &[u8]) -> Option<Vec<ValuePart>> {
    match ShardMessage::decode(value::bulk(answer)?)? {
        ShardMessage::Transfer(Transfer::Parts(parts)) => Some(parts),
        _ => None,
    }
}
