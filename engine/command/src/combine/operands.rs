//! Access to a command's source keys and destination key, in this slot or in other slots.

use std::collections::BTreeMap;
use std::ops::Range;

use piccolo_resp::{Args, Reply};
use piccolo_store::collection::{Collection, CollectionError, Element, Kind, OwnedCollection};
use piccolo_store::keyspace::{Key, Keyspace};

use super::algebra::Edit;
use super::gathering::pack_result;
use super::packed::{PackedCollection, TransferSize};
use crate::bad_argument::BadArgument;
use crate::call::HandlerResult;
use crate::spec::Command;
use crate::{events, find, key_at};

/// The source types of the sorted set operations. No other type is fetched from another slot.
pub(super) const SET_KINDS: &[Kind] = &[Kind::Set, Kind::SortedSet];

pub(super) fn is_one_of(collection: Collection<'_>, kinds: &[Kind]) -> bool {
    kinds.iter().any(|kind| collection.collection_type() == *kind)
}

/// A command's arguments, its slot's keyspace, and the sources fetched from other slots.
pub(crate) struct Operands<'a, 'k> {
    pub(crate) args: Args<'a>,
    pub(super) keyspace: &'a mut Keyspace<'k>,
    /// The sources fetched from other slots, by key.
    pub(super) fetched_sources: BTreeMap<&'a [u8], PackedCollection<'a>>,
    /// The size limit of the result, if the destination is in another slot.
    pub(super) result_size_limit: Option<TransferSize>,
}

impl<'a, 'k> Operands<'a, 'k> {
    /// The operands of a command whose keys are all in this slot.
    pub(super) fn new(args: Args<'a>, keyspace: &'a mut Keyspace<'k>) -> Self {
        Self { args, keyspace, fetched_sources: BTreeMap::new(), result_size_limit: None }
    }

    /// The collections at the keys with these argument indices. Each key must be missing or hold
    /// one of `kinds`. Also returns the keyspace, because the sources keep it borrowed.
    pub(super) fn sources(
        &mut self,
        indices: Range<usize>,
        kinds: &[Kind],
    ) -> Result<(Vec<Source<'_>>, &Keyspace<'k>), CollectionError> {
        let keys: Vec<_> = indices.map(|index| key_at(&self.args, self.keyspace, index)).collect();
        for key in &keys {
            // Redis looks up no key after one of the wrong type.
            if let Some(packed) = self.fetched_sources.get(key.bytes) {
                kinds.contains(&packed.kind).then_some(()).ok_or(CollectionError::WrongType)?;
            } else {
                self.keyspace.get(*key);
                events::notify_if_missing(self.keyspace, *key);
                self.collection_of_kinds(*key, kinds)?;
            }
        }
        let source = |key: Key<'_>| match self.fetched_sources.get(key.bytes) {
            Some(packed) => Ok(Source::Fetched(packed)),
            None => self.collection_of_kinds(key, kinds).map(Source::Local),
        };
        Ok((keys.into_iter().map(source).collect::<Result<_, _>>()?, self.keyspace))
    }

    /// Like [`Self::sources`], for one key of this slot. A command with a single source always
    /// executes in that source's slot. If the key is also among the fetched sources, its lookup has
    /// been counted already.
    pub(crate) fn local_source(
        &mut self,
        index: usize,
        kinds: &[Kind],
    ) -> Result<(Collection<'_>, &Keyspace<'k>), CollectionError> {
        let key = key_at(&self.args, self.keyspace, index);
        if self.fetched_sources.contains_key(key.bytes) {
            self.keyspace.inspect(key);
        } else {
            self.keyspace.get(key);
            events::notify_if_missing(self.keyspace, key);
        }
        Ok((self.collection_of_kinds(key, kinds)?, self.keyspace))
    }

    /// Maximum number of elements in a stored result. Commands check it before doing the work.
    pub(crate) fn stored_elements_max(&self) -> usize {
        self.result_size_limit.map_or(usize::MAX, |result_budget| result_budget.elements)
    }

    /// The collection at `key`, or an empty one if it is missing. Fails for a type not in `kinds`.
    fn collection_of_kinds(
        &self,
        key: Key<'_>,
        kinds: &[Kind],
    ) -> Result<Collection<'_>, CollectionError> {
        let found = self.keyspace.peek(key)?.unwrap_or(Collection::empty(kinds[0]));
        if is_one_of(found, kinds) { Ok(found) } else { Err(CollectionError::WrongType) }
    }

    /// The position among the `sources` of the destination, which is the first argument, if it is
    /// one of them and in this slot.
    pub(super) fn destination_among(&self, mut sources: Range<usize>) -> Option<usize> {
        let position = sources.position(|index| self.args.get(index) == self.args.get(1));
        position.filter(|_| self.result_size_limit.is_none())
    }

    /// As [`Self::store`], for a result that these edits make of the destination.
    pub(super) fn store_edits(
        &mut self,
        kind: Kind,
        edits: &[Edit],
        reply: &mut Reply<'_>,
    ) -> HandlerResult {
        self.keyspace.set_reading(false);
        let key = key_at(&self.args, self.keyspace, 1);
        let command = find(self.args.get(0)).ok_or(BadArgument::Malformed)?;
        events::store_and_notify(self.keyspace, key, events::store_event(command), |keyspace| {
            keyspace.alter(key, kind, |editor| {
                for (name, score) in edits {
                    match score {
                        None => _ = editor.remove(name),
                        Some(_) if kind == Kind::Set => _ = editor.add(name),
                        Some(score) => _ = editor.set_score(name, *score),
                    }
                }
                reply.count(editor.read().len());
            })?;
            keyspace.set_expires(key, None);
            Ok(())
        })
    }

    /// Replaces the destination's value with `result` and replies with its length. If the
    /// destination is in another slot, replies with the packed result instead: after the command's
    /// name while keyspace notifications are on, since the event is named after the command.
    pub(crate) fn store(
        &mut self,
        destination: &[u8],
        result: OwnedCollection,
        reply: &mut Reply<'_>,
    ) -> HandlerResult {
        let command = self.keyspace.collects_events().then(|| find(self.args.get(0))).flatten();
        let Some(size_max) = self.result_size_limit else {
            return store_result(self.keyspace, destination, result, command, reply);
        };
        let packed = pack_result(command, result.read(), size_max);
        reply.bulk(&packed.ok_or(BadArgument::TransferTooLarge)?);
        Ok(())
    }
}

/// Replaces the destination's value with `result`, and replies with its length. Reports the
/// keyspace event of `command`, if one is given.
pub(super) fn store_result(
    keyspace: &mut Keyspace<'_>,
    destination: &[u8],
    result: OwnedCollection,
    command: Option<&Command>,
    reply: &mut Reply<'_>,
) -> HandlerResult {
    reply.integer(result.read().len() as i64);
    keyspace.set_reading(false);
    let key = keyspace.key(destination);
    let store = |keyspace: &mut Keyspace<'_>| {
        keyspace.overwrite_collection(key, result);
        Ok(())
    };
    match command.map(events::store_event) {
        Some(event) => events::store_and_notify(keyspace, key, event, store),
        None => store(keyspace),
    }
}

/// An input of a set operation: a set or sorted set in this slot, or fetched from another slot.
#[derive(Clone, Copy, Debug)]
pub(super) enum Source<'a> {
    Local(Collection<'a>),
    Fetched(&'a PackedCollection<'a>),
}

impl<'a> Source<'a> {
    pub(super) fn kind(self) -> Kind {
        match self {
            Self::Local(collection) => collection.layout(),
            Self::Fetched(packed) => packed.kind,
        }
    }

    pub(super) fn len(self) -> usize {
        match self {
            Self::Local(collection) => collection.len(),
            Self::Fetched(packed) => packed.elements.len(),
        }
    }

    pub(super) fn iter(self) -> impl Iterator<Item = Element<'a>> {
        let (local, fetched) = match self {
            Self::Local(collection) => (collection, &[][..]),
            Self::Fetched(packed) => (Collection::empty(packed.kind), &packed.elements[..]),
        };
        local.iter().chain(fetched.iter().copied())
    }

    /// The member's encoded score, which is empty in a plain set; `None` if it is not a member.
    pub(super) fn get(self, name: &[u8]) -> Option<&'a [u8]> {
        match self {
            Self::Local(collection) => collection.get(name),
            Self::Fetched(packed) => packed.get(name),
        }
    }
}
