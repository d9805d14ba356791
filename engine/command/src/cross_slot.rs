//! Commands whose keys are in several slots, inside a transaction: which plan each follows, and the
//! parts of those plans that need the store.

pub(crate) mod transfer;

use std::collections::BTreeSet;

use piccolo_resp::{Args, Reply};
use piccolo_schema::database::Database;
use piccolo_schema::ids::Version;
use piccolo_schema::locator::Locator;
use piccolo_schema::time::UnixMillis;
use piccolo_store::collection::OwnedCollection;
use piccolo_store::keyspace::settings::CommandSettings;
use piccolo_store::keyspace::{Changes, EventClasses, KeyEvent, Keyspace, Lookups, SizeLimits};
use piccolo_store::{KeyHasher, Tables};

use crate::bad_argument::BadArgument;
use crate::combine::packed::TransferSize;
use crate::combine::sort;
use crate::spec::Flags;
use crate::streams::SkippedReads;
use crate::{Command, events, in_slot, key_at, rename};

pub use crate::bits::BitOperation;
pub use crate::combine::algebra::Operator;
pub use crate::combine::set_command::SetCommand;
pub use crate::combine::sort::keys_read_by_sort;
pub use crate::combine::sort::phases::{SortLookup, Sorting};
pub use crate::strings::msetex::MultiSet;

/// How a command is split into commands on single slots.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CrossSlotPlan {
    /// RENAME and RENAMENX: the value is transferred.
    Rename {
        /// Whether an existing destination is overwritten.
        replaces: bool,
    },
    /// COPY: the value is transferred.
    Copy,
    /// LMOVE and its variants: a pop and a push.
    MoveElement,
    /// SMOVE: a removal and an addition.
    MoveMember,
    /// MSETNX: a check that no key exists, then MSET.
    SetIfNoneExist,
    /// MSETEX: a check of its condition, then an MSETEX without it in each slot.
    SetMany,
    /// JSON.MSET: a dry run in each slot precedes the writes.
    AllOrNothing,
    /// LCS and PFCOUNT: run on [`Copies`] of their keys.
    ReadCopies,
    /// LMPOP and ZMPOP: a pop of one key after another.
    FirstNonEmpty,
    /// XREAD and XREADGROUP: a read of each stream.
    ReadStreams,
    /// BITOP: a [`BitOperation`] on one range of its sources after another.
    Bitop,
    /// PFMERGE: runs on [`Copies`] of its sources and its destination.
    MergeHyperLogLogs,
    /// SORT: a [`Sorting`], which reads the keys that its patterns name.
    Sort,
}

/// [`sorts_across_slots`] with the plain locator.
pub fn has_pattern_in_other_slot(command: &Command, args: &Args<'_>, database: Database) -> bool {
    sorts_across_slots(Locator::plain(), command, args, database)
}

/// Whether the command is a SORT that may read keys outside the slot of the sorted key.
#[inline]
pub fn sorts_across_slots(
    locator: &Locator,
    command: &Command,
    args: &Args<'_>,
    database: Database,
) -> bool {
    command.flags.contains(Flags::MOVABLEKEYS)
        && command.cross_slot() == Some(CrossSlotPlan::Sort)
        && sort::has_pattern_in_other_slot(locator, args, database)
}

/// The destination database of a COPY, and whether it overwrites.
///
/// # Errors
///
/// The error reply for the client.
pub fn parse_copy_options(
    locator: &Locator,
    args: &Args<'_>,
    database: Database,
) -> Result<(Database, bool), &'static str> {
    rename::parse_copy_options(locator, args, database)
}

/// [`parse_copy_options`] with the plain locator.
///
/// # Errors
///
/// The error reply for the client.
pub fn copy_options(args: &Args<'_>, database: Database) -> Result<(Database, bool), &'static str> {
    parse_copy_options(Locator::plain(), args, database)
}

/// Copies of keys from any slots, on which a command runs as if they shared one.
#[derive(Debug)]
pub struct Copies {
    /// A private scratch store that holds the copied keys.
    tables: Tables,
    hasher: KeyHasher,
    /// Zero, at which no key expires, unless a transaction has begun.
    now: UnixMillis,
    /// The version of the next write. Inserted keys have [`Version::ZERO`].
    version: Version,
    settings: CommandSettings,
    /// What the commands' keyspace events need, if they are collected.
    event_state: Option<Box<(Changes, Lookups)>>,
}

impl Copies {
    /// No keys.
    pub fn new(hasher: KeyHasher) -> Self {
        Self::with_settings(hasher, &CommandSettings::default())
    }

    /// No keys, and the settings of a shard.
    pub fn with_settings(hasher: KeyHasher, settings: &CommandSettings) -> Self {
        let settings = settings.clone();
        let mut tables = Tables::new();
        tables.select(Database::whole().next().unwrap_or_default());
        let (now, version) = (UnixMillis(0), Version::ZERO);
        Self { tables, hasher, now, version, settings, event_state: None }
    }

    /// Prepares for any commands on the inserted keys, which run at the time `now`.
    pub fn begin_transaction(&mut self, now: UnixMillis, value_bytes_max: usize) {
        self.settings.size_limits.set(SizeLimits::new(value_bytes_max, 0));
        self.begin_transaction_at(now);
    }

    /// As [`Self::begin_transaction`], with the size limits of its settings.
    pub fn begin_transaction_at(&mut self, now: UnixMillis) {
        (self.now, self.version) = (now, Version::unpacked(1));
    }

    /// Collects the keyspace events of these classes from now on.
    pub fn collect_events(&mut self, classes: EventClasses) {
        let (changes, _) = &mut **self.event_state.get_or_insert_default();
        // A change that is too long keeps no records, and none are needed.
        (changes.too_long, changes.events.classes) = (true, Some(classes));
    }

    /// Removes the collected events; `None` if they were too many to keep.
    pub fn take_events(&mut self) -> Option<Vec<KeyEvent>> {
        let taken = self.event_state.as_mut().map(|state| state.0.events.take());
        let (events, has_dropped) = taken.unwrap_or_default();
        (!has_dropped).then_some(events)
    }

    /// Whether the transaction has written a key, or has deleted one that `existed` before.
    pub fn has_changed(&mut self, key: &[u8], existed: bool) -> bool {
        let mut keyspace = self.keyspace();
        keyspace.get(keyspace.key(key)).map_or(existed, |entry| entry.version != Version::ZERO)
    }

    /// The memory that a key takes; 0 if it is absent.
    pub fn entry_bytes(&mut self, key: &[u8]) -> usize {
        let mut keyspace = self.keyspace();
        keyspace.entry_bytes(keyspace.key(key)).unwrap_or(0)
    }

    fn keyspace(&mut self) -> Keyspace<'_> {
        let (changes, lookups) = self.event_state.as_mut().map(|it| (&mut it.0, &mut it.1)).unzip();
        self.settings
            .open(&mut self.tables, self.hasher, self.now, self.version, changes)
            .with_lookups(lookups)
    }

    /// Adds a key with a value from `VALUE.GET`. A malformed value counts as absent.
    pub fn insert(&mut self, key: &[u8], dump: &[u8]) {
        let mut keyspace = self.keyspace();
        _ = keyspace.restore(keyspace.key(key), dump);
    }

    /// Adds a key with a collection.
    pub fn insert_collection(&mut self, key: &[u8], collection: OwnedCollection) {
        let mut keyspace = self.keyspace();
        keyspace.store(keyspace.key(key), collection);
    }

    /// Removes a key's collection; `None` if it has none.
    pub fn take_collection(&mut self, key: &[u8]) -> Option<OwnedCollection> {
        let mut keyspace = self.keyspace();
        keyspace.take_collection(keyspace.key(key), false)
    }

    /// A key's value for `VALUE.PUT`; `None` if it is too large to transfer.
    pub fn dump(&mut self, key: &[u8]) -> Option<Vec<u8>> {
        let mut keyspace = self.keyspace();
        let (dump, elements) = keyspace.dump(keyspace.key(key), TransferSize::MAX.bytes)?;
        (elements <= TransferSize::MAX.elements).then_some(dump)
    }

    /// The keys that the patterns of a SORT may read for the elements of its collection.
    pub fn sort_pattern_keys(&mut self, args: &Args<'_>) -> BTreeSet<Vec<u8>> {
        let keyspace = self.keyspace();
        let collection = keyspace.peek(keyspace.key(args.get(1))).ok().flatten();
        collection.map(|source| keys_read_by_sort(args, source)).unwrap_or_default()
    }

    /// Runs a command on the copies.
    pub fn run(&mut self, command: &Command, args: &Args<'_>, reply: &mut Reply<'_>) {
        in_slot::run(command, args, &mut 0, &mut self.keyspace(), reply);
    }
}

/// `VALUE.GET key [key ...]`: replies with the dump of each key, or with null if they are too large
/// to transfer. It never sends a module type: coordinators read those with a [`transfer`].
pub(crate) fn get_values(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let module_type = (1..args.len()).find_map(|index| {
        let entry = keyspace.inspect(key_at(args, keyspace, index))?;
        entry.collection_type().filter(|it| it.is_module_type())
    });
    if module_type.is_some() {
        return reply.null();
    }
    let mut budget = TransferSize::MAX;
    let dump = |index| {
        let key = key_at(args, keyspace, index);
        let (mut dump, elements) = keyspace.dump(key, budget.bytes)?;
        SkippedReads::of(keyspace, key).update_record(&mut dump);
        budget = budget.checked_sub(TransferSize { elements, bytes: dump.len() })?;
        Some(dump)
    };
    let Some(dumps) = (1..args.len()).map(dump).collect::<Option<Vec<_>>>() else {
        return reply.null();
    };
    reply.bulk_array(&dumps);
}

/// `VALUE.PUT key dump event`: replaces the key's value, and reports the event of that name.
/// Without a name it reports nothing, and is a change even if the key stays absent.
pub(crate) fn put_value(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let key = key_at(args, keyspace, 1);
    let restore = |keyspace: &mut Keyspace<'_>| keyspace.restore(key, args.get(2));
    let stored = match args.get(3) {
        b"" if args.get(2).is_empty() => {
            keyspace.force_remove(key);
            Ok(())
        }
        b"" => restore(keyspace),
        b"set" => events::store_and_notify(keyspace, key, (b'$', "set"), restore),
        b"pfadd" => events::store_and_notify(keyspace, key, (b'$', "pfadd"), restore),
        b"sortstore" => events::store_and_notify(keyspace, key, (b'l', "sortstore"), restore),
        b"rename_from" => {
            restore(keyspace).map(|()| events::notify(keyspace, b'g', "rename_from", key))
        }
        // Redis deletes an existing destination first, so the destination is always new.
        event => restore(keyspace).map(|()| {
            events::notify(keyspace, b'n', "new", key);
            let name = if event == b"copy_to" { "copy_to" } else { "rename_to" };
            events::notify(keyspace, b'g', name, key);
        }),
    };
    match stored {
        Ok(()) => reply.ok(),
        Err(_) => BadArgument::Malformed.write(reply),
    }
}

/// `VALUE.NOTIFY key event [key event ...]`: reports events that [`Copies`] has collected.
pub(crate) fn report_events(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let database = keyspace.database();
    let event = |at| {
        let name = String::from_utf8_lossy(args.get(at)).into_owned().into();
        KeyEvent { name, database, key: args.get(at - 1).to_vec() }
    };
    if keyspace.collects_events() {
        keyspace.report_again((2..args.len()).step_by(2).map(event).collect());
    }
    reply.ok();
}
