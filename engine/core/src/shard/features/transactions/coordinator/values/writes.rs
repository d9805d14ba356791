//! Stores a value: in one message if it is small, and otherwise in pages. Either way, a destination
//! that differs little from the value records only the difference.

use piccolo_command::Command;
use piccolo_command::combine::gathering::{pack_result, result_event};
use piccolo_command::combine::packed::TransferSize;
use piccolo_resp::value;
use piccolo_schema::ids::Version;
use piccolo_schema::shard_message::{Selection, Transfer, ValueRead};
use piccolo_schema::time::UnixMillis;
use piccolo_store::Entry;
use piccolo_store::collection::{CollectionType, OwnedCollection};
use piccolo_store::records::{Patch, Record};

use super::new_value::NewValue;
use super::part::{encode, encode_operations};
use super::{Lookup, MESSAGE_BYTES, PAGE_BYTES, Pages, Value, Values};
use crate::shard::features::transactions::coordinator::attempt::AttemptError;
use crate::shard::protocol::internal::Internal;
use crate::shard::protocol::slot_request::is_error;
use crate::simulation::{Path, Threshold};

/// A larger collection is written in pages.
const WHOLE_RESULT_SIZE_MAX: Threshold<TransferSize> = Threshold {
    normal: TransferSize { elements: 32 << 10, bytes: MESSAGE_BYTES.normal },
    low: TransferSize { elements: 6, bytes: MESSAGE_BYTES.normal },
};
/// The commit applies a string's patches in one turn, so a hidden key is preferred to more.
const PATCHES_BYTES_MAX: Threshold = Threshold { normal: MESSAGE_BYTES.normal, low: 128 };

/// The class and the name of a keyspace event.
type Event = (u8, &'static str);

pub(crate) const NEW_KEY: Event = (b'n', "new");
pub(crate) const STRING_SET: Event = (b'$', "set");

type Written = Result<(), AttemptError>;

/// The length of the pages in which a collection is written. Each replica inserts a page in one
/// turn, whose duration depends on the number of elements, so short elements get short pages.
fn written_page_bytes(len: usize, bytes: usize) -> usize {
    const ELEMENTS: usize = 1024;
    const BYTES_MIN: usize = 24 << 10;
    (bytes / len.max(1) * ELEMENTS).max(BYTES_MIN).min(PAGE_BYTES.get())
}

/// Where the bytes of a string are.
#[derive(Clone, Copy)]
enum StringSource<'a> {
    Result(&'a [u8]),
    Key(&'a [u8]),
}

impl Values<'_> {
    /// Stores the result of `command` under `key`, and reports its events.
    pub(crate) async fn store_result(
        &mut self,
        command: &Command,
        key: &[u8],
        result: &OwnedCollection,
    ) -> Written {
        if let Some(parcel) =
            &pack_result(Some(command), result.read(), WHOLE_RESULT_SIZE_MAX.get())
        {
            return self.send(key, &Internal::PutResult { key, parcel }).await;
        }
        let old = self.open_destination(key).await?;
        let kind = result.read().collection_type();
        if let Some(pages) = self.compare_with_result(&old, result).await? {
            self.apply_difference(key, kind, pages, None).await?;
        } else {
            Path::StoreInPages.count();
            let mut value = NewValue::begin(self, key, result.read().bytes()).await?;
            let page_bytes = written_page_bytes(result.read().len(), result.read().bytes());
            let mut next = Some(0);
            while let Some(cursor) = next {
                let operations;
                (operations, next) = result.read().dump_page(cursor, page_bytes);
                value.write(self, encode_operations(kind, &operations, None)).await?;
            }
            value.end(self).await?;
        }
        self.notify_stored(&old, result_event(command)).await
    }

    /// Stores the result of BITOP under `key`, and reports its events.
    pub(crate) async fn store_string(&mut self, key: &[u8], string: &[u8]) -> Written {
        let entry = Entry::new(b"", string, Version::ZERO);
        if string.len() <= MESSAGE_BYTES.get() {
            let dump = &if string.is_empty() { Vec::new() } else { encode(&Record::Put(entry)) };
            return self.send(key, &Internal::PutValue { key, dump, event: b"set" }).await;
        }
        let old = self.open_destination(key).await?;
        self.replace_string(&old, entry, string.len(), StringSource::Result(string)).await?;
        self.notify_stored(&old, STRING_SET).await
    }

    /// Copies a large value to `key` a page at a time, without events.
    pub(crate) async fn copy(&mut self, source: &Value, key: &[u8]) -> Written {
        Path::CopyInPages.count();
        Path::ModuleTypeTransfer
            .count_if(source.collection_type().is_some_and(|kind| kind.kind().is_none()));
        let old = self.open_destination(key).await?;
        if let Some(entry) = source.string() {
            let bytes = StringSource::Key(&source.key);
            return self.replace_string(&old, entry, source.part.len, bytes).await;
        }
        if let Some(new) = source.collection()
            && let Some(pages) = self.compare_with_source(&old, source).await?
        {
            return self.apply_difference(key, new.kind, pages, new.expires).await;
        }
        let mut value = NewValue::begin(self, key, source.part.bytes).await?;
        let page_bytes = written_page_bytes(source.part.len, source.part.bytes);
        let mut pages = Pages::with_bytes(source, page_bytes);
        while let Some(page) = self.next_page(&mut pages).await? {
            value.write(self, page.part.record).await?;
        }
        value.end(self).await
    }

    /// Overwrites a part of an existing string, and sets its expiry.
    pub(crate) async fn patch(
        &mut self,
        key: &[u8],
        mut offset: usize,
        mut rest: &[u8],
        expires: Option<UnixMillis>,
    ) -> Written {
        loop {
            let bytes;
            (bytes, rest) = rest.split_at(rest.len().min(MESSAGE_BYTES.get()));
            self.write(key, encode_patch(offset, bytes, expires)).await?;
            if rest.is_empty() {
                return Ok(());
            }
            offset += bytes.len();
        }
    }

    /// Applies a page of operations to a collection, and sets its expiry.
    pub(crate) async fn alter(
        &mut self,
        key: &[u8],
        kind: CollectionType,
        operations: &[u8],
        expires: Option<UnixMillis>,
    ) -> Written {
        self.write(key, encode_operations(kind, operations, expires)).await.map(drop)
    }

    /// Reports those of the destination's events whose classes are on.
    pub(crate) async fn notify(&mut self, key: &[u8], events: &[Event]) -> Written {
        let classes = self.coordinator.event_classes;
        let wanted =
            events.iter().filter(|(class, _)| classes.publishes() && classes.contains(*class));
        let events: Vec<_> = wanted.map(|(_, name)| (key, name.as_bytes())).collect();
        if events.is_empty() {
            return Ok(());
        }
        self.send(key, &Internal::Notify { events: events.into() }).await
    }

    async fn notify_stored(&mut self, old: &Value, event: Event) -> Written {
        self.notify(&old.key, &[NEW_KEY, event][usize::from(old.exists())..]).await
    }

    async fn open_destination(&mut self, key: &[u8]) -> Result<Value, AttemptError> {
        self.at_destination().open_one(key, 0, Lookup::Uncounted).await
    }

    /// Gives the destination a string of `len` bytes, with the metadata and the expiry of `new`.
    async fn replace_string(
        &mut self,
        old: &Value,
        new: Entry<'_>,
        len: usize,
        source: StringSource<'_>,
    ) -> Written {
        let all_offsets = (0..len).step_by(MESSAGE_BYTES.get());
        let bytes_max = PATCHES_BYTES_MAX.get();
        let growth = len.checked_sub(old.part.len).filter(|bytes| *bytes <= bytes_max);
        if old.string().is_some_and(|string| string.meta == new.meta) && growth.is_some() {
            let (mut offsets, mut buffered_bytes) = (all_offsets.clone(), 0);
            while buffered_bytes <= bytes_max
                && let Some(offset) = offsets.next()
            {
                let patch = self.patch_from(source, offset, new.expires).await?;
                buffered_bytes += self.write(&old.key, patch).await?;
            }
            if offsets.next().is_none() {
                return Ok(());
            }
        }
        let mut value = NewValue::begin(self, &old.key, len).await?;
        // With its last byte first, the string is allocated only once.
        let empty = encode(&Record::Put(Entry { value: b"", ..new }));
        value.write(self, [empty, encode_patch(len - 1, &[0], new.expires)].concat()).await?;
        for offset in all_offsets {
            let patch = self.patch_from(source, offset, new.expires).await?;
            value.write(self, patch).await?;
        }
        value.end(self).await
    }

    /// The record with the page of a string at `offset`.
    async fn patch_from(
        &mut self,
        source: StringSource<'_>,
        offset: usize,
        expires: Option<UnixMillis>,
    ) -> Result<Vec<u8>, AttemptError> {
        let page_bytes = MESSAGE_BYTES.get();
        Ok(match source {
            StringSource::Result(all) => {
                encode_patch(offset, &all[offset..all.len().min(offset + page_bytes)], expires)
            }
            StringSource::Key(key) => {
                let read = ValueRead::new(key, Selection::Page(offset as u64), page_bytes);
                encode_patch(offset, self.read_one(read).await?.bytes(), expires)
            }
        })
    }

    async fn apply_difference(
        &mut self,
        key: &[u8],
        kind: CollectionType,
        pages: Vec<Vec<u8>>,
        expires: Option<UnixMillis>,
    ) -> Written {
        Path::StoreOfDifference.count();
        for operations in pages {
            self.alter(key, kind, &operations, expires).await?;
        }
        Ok(())
    }

    /// Returns how many bytes the slot has buffered for the records.
    pub(super) async fn write(
        &mut self,
        key: &[u8],
        records: Vec<u8>,
    ) -> Result<usize, AttemptError> {
        self.spend(records.len()).await?;
        let (database, needs_memory) = (self.destination_database, self.needs_memory);
        let transfer = Transfer::Write { key: key.to_vec(), records, needs_memory };
        let mut request = self.request(self.coordinator.locator.slot(database, key), transfer);
        request.database = database;
        // As in Redis, only the start of a command needs free memory.
        self.needs_memory = false;
        let replies = self.attempt.run(vec![request], self.options).await?;
        // Only a slot that has lost the earlier pages refuses a page.
        if is_error(&replies[0]) {
            return Err(AttemptError::Lost);
        }
        Ok(value::integer(&replies[0]).map_or(0, |bytes| bytes as usize))
    }

    async fn send(&mut self, key: &[u8], request: &Internal<'_>) -> Written {
        let database = self.destination_database;
        let request = request.to(self.coordinator.locator.slot(database, key), database);
        self.attempt.write_all(vec![request], self.options).await
    }
}

fn encode_patch(offset: usize, bytes: &[u8], expires: Option<UnixMillis>) -> Vec<u8> {
    encode(&Record::Patch(Patch { key: b"", offset, bytes, expires, version: Version::ZERO }))
}
