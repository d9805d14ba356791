//! Stores a value: in one message if it is small, and otherwise in pages. Either way, a destination
//! that has most of the value records only the difference.

use piccolo_command::Command;
use piccolo_command::combine::gathering::{pack_result, result_event};
use piccolo_command::combine::packed::TransferSize;
use piccolo_schema::ids::Version;
use piccolo_schema::shard_message::{Selection, Transfer, ValueRead};
use piccolo_schema::time::UnixMillis;
use piccolo_store::Entry;
use piccolo_store::collection::{CollectionType, Kind, OwnedCollection};
use piccolo_store::keyspace::Difference;
use piccolo_store::records::{Patch, Record};

use super::part::{encode, encode_operations};
use super::{Lookup, MESSAGE_BYTES, PAGE_BYTES, Pages, Value, Values};
use crate::shard::features::keyspace::gather::{can_page, too_large};
use crate::shard::features::transactions::coordinator::attempt::AttemptError;
use crate::shard::protocol::internal::Internal;
use crate::shard::protocol::slot_request::is_error;
use crate::shard::protocol::step::RunMode;
use crate::simulation::{Path, Threshold};

/// A larger collection is written in pages.
const WHOLE_RESULT_SIZE_MAX: Threshold<TransferSize> = Threshold {
    normal: TransferSize { elements: 32 << 10, bytes: MESSAGE_BYTES.normal },
    low: TransferSize { elements: 6, bytes: MESSAGE_BYTES.normal },
};
/// A longer string is written in pages.
const WHOLE_STRING_BYTES_MAX: Threshold =
    Threshold { normal: TransferSize::MAX.bytes, low: MESSAGE_BYTES.low };

/// The class and the name of a keyspace event.
type Event = (u8, &'static str);

pub(crate) const NEW_KEY: Event = (b'n', "new");
pub(crate) const STRING_SET: Event = (b'$', "set");

type Written = Result<(), AttemptError>;

impl Values<'_> {
    /// Stores the result of `command` under `key`, and reports its events.
    pub(crate) async fn store_result(
        &mut self,
        command: &Command,
        key: &[u8],
        result: &OwnedCollection,
    ) -> Written {
        let size_max = if can_page() { WHOLE_RESULT_SIZE_MAX.get() } else { TransferSize::MAX };
        if let Some(parcel) = &pack_result(Some(command), result.read(), size_max) {
            return self.send(key, &Internal::PutResult { key, parcel }).await;
        }
        let old = self.open_destination(key).await?;
        self.replace_collection(&old, result, None).await?;
        self.notify_stored(&old, result_event(command)).await
    }

    /// Stores the result of BITOP under `key`, and reports its events.
    pub(crate) async fn store_string(&mut self, key: &[u8], string: &[u8]) -> Written {
        let entry = Entry::new(b"", string, Version::ZERO);
        let bytes_max =
            if can_page() { WHOLE_STRING_BYTES_MAX.get() } else { TransferSize::MAX.bytes };
        if string.len() <= bytes_max {
            let dump = &if string.is_empty() { Vec::new() } else { encode(&Record::Put(entry)) };
            return self.send(key, &Internal::PutValue { key, dump, event: b"set" }).await;
        }
        let old = self.open_destination(key).await?;
        self.make_patchable(&old, entry, string.len()).await?;
        self.patch(key, 0, string, None).await?;
        self.notify_stored(&old, STRING_SET).await
    }

    /// Copies a large value to `key` a page at a time, without events.
    pub(crate) async fn copy(&mut self, source: &Value, key: &[u8]) -> Written {
        Path::CopyInPages.count();
        Path::ModuleTypeTransfer
            .count_if(source.collection_type().is_some_and(|it| it.kind().is_none()));
        let old = self.open_destination(key).await?;
        if let Some(entry) = source.string() {
            self.make_patchable(&old, entry, source.part.len).await?;
            for offset in (0..source.part.len).step_by(MESSAGE_BYTES.get()) {
                let read = ValueRead::new(
                    &source.key,
                    Selection::Page(offset as u64),
                    MESSAGE_BYTES.get(),
                );
                let page = self.read_one(read).await?;
                self.patch(key, offset, page.bytes(), entry.expires).await?;
            }
            return Ok(());
        }
        let mut pages = Pages::of(source);
        if let Some(new) = source.collection()
            && self.is_worth_comparing(&old, new.kind, source.part.bytes)
        {
            let copy = self.load(pages).await?;
            return self.replace_collection(&old, &copy, new.expires).await;
        }
        self.write(key, encode(&Record::Delete(b""))).await?;
        while let Some(page) = self.next_page(&mut pages).await? {
            self.write(key, page.part.record).await?;
        }
        Ok(())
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
            let patch = Patch { key: b"", offset, bytes, expires, version: Version::ZERO };
            self.write(key, encode(&Record::Patch(patch))).await?;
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
        self.write(key, encode_operations(kind, operations, expires)).await
    }

    /// Reports those of the destination's events whose classes are on.
    pub(crate) async fn notify(&mut self, key: &[u8], events: &[Event]) -> Written {
        let classes = self.coordinator.event_classes;
        let wanted = events.iter().filter(|it| classes.publishes() && classes.contains(it.0));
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
        if !can_page() {
            return Err(too_large().into());
        }
        let database = std::mem::replace(&mut self.database, self.destination_database);
        let old = self.open_one(key, 0, Lookup::Uncounted).await;
        self.database = database;
        old
    }

    /// Empties the destination, unless patches can turn it into `new` with `len` bytes.
    async fn make_patchable(&mut self, old: &Value, new: Entry<'_>, len: usize) -> Written {
        if old.string().is_some_and(|it| it.meta == new.meta) && old.part.len <= len {
            return Ok(());
        }
        let records = [Record::Delete(b""), Record::Put(Entry { value: b"", ..new })];
        self.write(&old.key, records.iter().flat_map(encode).collect()).await
    }

    fn is_worth_comparing(&self, old: &Value, kind: CollectionType, bytes: usize) -> bool {
        matches!(kind.layout(), Kind::List | Kind::Set | Kind::SortedSet)
            && old.collection_type() == Some(kind)
            && Difference::is_worthwhile(old.part.bytes, bytes)
            // The copies may be packed less tightly.
            && self.can_hold(2 * (old.part.bytes + bytes))
    }

    async fn replace_collection(
        &mut self,
        old: &Value,
        new: &OwnedCollection,
        expires: Option<UnixMillis>,
    ) -> Written {
        let (key, kind) = (&old.key[..], new.read().collection_type());
        if let Some(pages) = self.find_short_difference(old, new).await? {
            Path::StoreOfDifference.count();
            for operations in pages {
                self.alter(key, kind, &operations, expires).await?;
            }
            return Ok(());
        }
        self.write(key, encode(&Record::Delete(b""))).await?;
        Path::StoreInPages.count();
        let mut next = Some(0);
        while let Some(cursor) = next {
            let operations;
            (operations, next) = new.read().dump_page(cursor, PAGE_BYTES.get());
            self.alter(key, kind, &operations, expires).await?;
        }
        Ok(())
    }

    /// At least one page of operations that turn `old` into `new`, unless they would be many.
    async fn find_short_difference(
        &mut self,
        old: &Value,
        new: &OwnedCollection,
    ) -> Result<Option<Vec<Vec<u8>>>, AttemptError> {
        if !self.is_worth_comparing(old, new.read().collection_type(), new.read().bytes()) {
            return Ok(None);
        }
        let database = std::mem::replace(&mut self.database, self.destination_database);
        let old = self.load(Pages::of(old)).await;
        self.database = database;
        let (old, mut difference, mut pages) = (old?, Difference::default(), Vec::new());
        loop {
            let mut page = Vec::new();
            let has_more =
                difference.write_page((old.read(), new.read()), PAGE_BYTES.get(), &mut page);
            if !difference.is_short(new.read()) {
                return Ok(None);
            }
            if !page.is_empty() || !has_more {
                pages.push(page);
            }
            if !has_more {
                return Ok(Some(pages));
            }
            self.spend(PAGE_BYTES.get()).await?;
        }
    }

    async fn write(&mut self, key: &[u8], records: Vec<u8>) -> Written {
        self.spend(records.len()).await?;
        let (database, needs_memory) = (self.destination_database, self.needs_memory);
        let transfer = Transfer::Write { key: key.to_vec(), records, needs_memory };
        let mut request = self.request(self.coordinator.locator.slot(database, key), transfer);
        request.database = database;
        // As in Redis, only the start of a command needs free memory.
        self.needs_memory = false;
        let replies = self.attempt.run(vec![request], RunMode::Keep, self.format).await?;
        // Only a slot that has lost the earlier pages refuses a page.
        if is_error(&replies[0]) { Err(AttemptError::Lost) } else { Ok(()) }
    }

    async fn send(&mut self, key: &[u8], request: &Internal<'_>) -> Written {
        let database = self.destination_database;
        let request = request.to(self.coordinator.locator.slot(database, key), database);
        self.attempt.write_all(vec![request], self.format).await
    }
}
