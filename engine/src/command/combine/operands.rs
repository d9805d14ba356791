//! Where a command finds its sources, and where it leaves its result.

use std::collections::BTreeMap;
use std::ops::Range;

use super::parcel::{Load, pack};
use super::refusal::Outcome;
use crate::command::key_at;
use crate::keyspace::Keyspace;
use crate::resp::{Args, Reply};
use crate::store::collection::{Collection, Kind, OwnedCollection, Unfit};

/// What the commands of sorted sets combine, and all that is ever brought from another slot.
pub(super) const ANY_SET: &[Kind] = &[Kind::Set, Kind::SortedSet];

/// A command, its slot, and what was brought there for it.
pub(super) struct Operands<'a, 'k> {
    pub(super) args: Args<'a>,
    pub(super) keyspace: &'a mut Keyspace<'k>,
    /// The sources of other slots, by their keys.
    pub(super) brought: BTreeMap<&'a [u8], OwnedCollection>,
    /// Whether the destination lies in this slot.
    pub(super) stores: bool,
}

impl<'a, 'k> Operands<'a, 'k> {
    /// Of a command that has all its keys in this slot.
    pub(super) fn new(args: Args<'a>, keyspace: &'a mut Keyspace<'k>) -> Self {
        Self { args, keyspace, brought: BTreeMap::new(), stores: true }
    }

    /// What the keys at these indices hold, if each has one of these `kinds` or nothing. The slot
    /// comes with them, since they keep it borrowed.
    pub(super) fn sources(
        &mut self,
        indices: Range<usize>,
        kinds: &[Kind],
    ) -> Result<(Vec<Collection<'_>>, &Keyspace<'k>), Unfit> {
        let keys: Vec<_> = indices.map(|index| key_at(&self.args, self.keyspace, index)).collect();
        for key in keys.iter().filter(|key| !self.brought.contains_key(key.bytes)) {
            self.keyspace.get(*key);
        }
        let mut sources = Vec::with_capacity(keys.len());
        for key in keys {
            let source = match self.brought.get(key.bytes) {
                Some(brought) => brought.read(),
                None => self.keyspace.peek(key)?.unwrap_or(Collection::empty(kinds[0])),
            };
            if !kinds.contains(&source.kind()) {
                return Err(Unfit::WrongType);
            }
            sources.push(source);
        }
        Ok((sources, self.keyspace))
    }

    /// Has `result` replace what the destination holds, and replies its length. For a destination
    /// in another slot the reply is the result itself, packed.
    pub(super) fn store(
        &mut self,
        destination: &[u8],
        result: OwnedCollection,
        reply: &mut Reply<'_>,
    ) -> Outcome {
        if self.stores {
            reply.integer(result.read().len() as i64);
            self.keyspace.store(self.keyspace.key(destination), result)?;
        } else {
            let mut room = Load::MAX;
            reply.bulk(&pack(result.read(), &mut room)?);
        }
        Ok(())
    }
}
