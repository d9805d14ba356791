//! Where a command finds its sources, and where it leaves its result.

use std::collections::BTreeMap;
use std::ops::Range;

use super::parcel::{Load, Parcel, pack};
use super::refusal::{Outcome, Refusal};
use super::source::Source;
use crate::command::key_at;
use crate::keyspace::{Key, Keyspace};
use crate::resp::{Args, Reply};
use crate::store::collection::{Collection, Kind, OwnedCollection, Unfit};

/// What the commands of sorted sets combine, and all that is ever brought from another slot.
pub(super) const ANY_SET: &[Kind] = &[Kind::Set, Kind::SortedSet];

/// A command, its slot, and what was brought there for it.
pub(super) struct Operands<'a, 'k> {
    pub(super) args: Args<'a>,
    pub(super) keyspace: &'a mut Keyspace<'k>,
    /// The sources of other slots, by their keys.
    pub(super) brought: BTreeMap<&'a [u8], Parcel<'a>>,
    /// What the result may be at most, if its destination lies in another slot.
    pub(super) room: Option<Load>,
}

impl<'a, 'k> Operands<'a, 'k> {
    /// Of a command that has all its keys in this slot.
    pub(super) fn new(args: Args<'a>, keyspace: &'a mut Keyspace<'k>) -> Self {
        Self { args, keyspace, brought: BTreeMap::new(), room: None }
    }

    /// What the keys at these indices hold, if each has one of these `kinds` or nothing. The slot
    /// comes with them, since they keep it borrowed.
    pub(super) fn sources(
        &mut self,
        indices: Range<usize>,
        kinds: &[Kind],
    ) -> Result<(Vec<Source<'_>>, &Keyspace<'k>), Unfit> {
        let keys: Vec<_> = indices.map(|index| key_at(&self.args, self.keyspace, index)).collect();
        for key in keys.iter().filter(|key| !self.brought.contains_key(key.bytes)) {
            self.keyspace.get(*key);
        }
        let source = |key: Key<'_>| match self.brought.get(key.bytes) {
            Some(parcel) if kinds.contains(&parcel.kind) => Ok(Source::Brought(parcel)),
            Some(_) => Err(Unfit::WrongType),
            None => self.peek(key, kinds).map(Source::Here),
        };
        Ok((keys.into_iter().map(source).collect::<Result<_, _>>()?, self.keyspace))
    }

    /// The same for one key of this slot. A command with a single source is executed where that is.
    pub(super) fn own(
        &mut self,
        index: usize,
        kinds: &[Kind],
    ) -> Result<(Collection<'_>, &Keyspace<'k>), Unfit> {
        let key = key_at(&self.args, self.keyspace, index);
        self.keyspace.get(key);
        Ok((self.peek(key, kinds)?, self.keyspace))
    }

    /// Elements that a stored result may have: a command refuses more before it does the work.
    pub(super) fn stored_max(&self) -> usize {
        self.room.map_or(usize::MAX, |room| room.elements)
    }

    fn peek(&self, key: Key<'_>, kinds: &[Kind]) -> Result<Collection<'_>, Unfit> {
        let found = self.keyspace.peek(key)?.unwrap_or(Collection::empty(kinds[0]));
        if kinds.contains(&found.kind()) { Ok(found) } else { Err(Unfit::WrongType) }
    }

    /// Has `result` replace what the destination holds, and replies its length. For a destination
    /// in another slot the reply is the result itself, packed.
    pub(super) fn store(
        &mut self,
        destination: &[u8],
        result: OwnedCollection,
        reply: &mut Reply<'_>,
    ) -> Outcome {
        if let Some(mut room) = self.room {
            reply.bulk(&pack(result.read(), &mut room).ok_or(Refusal::TooHeavy)?);
        } else {
            reply.integer(result.read().len() as i64);
            self.keyspace.store(self.keyspace.key(destination), result)?;
        }
        Ok(())
    }
}
