//! The TRACK requests that wait at this shard.
//!
//! There is one for each key that another shard's clients have cached. So they are kept apart from
//! the other standing requests, and those of one sender share its address.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use piccolo_schema::ids::{NodeId, Slot};

use super::KeyId;
use crate::shard::mesh::work::{RequestKey, Requester, ReturnAddress};
use crate::shard::transport::ConnectionId;

/// The memory of one request, with the free space in the nodes of both trees.
pub(crate) const TRACKER_BYTES: usize = 72;

/// The bits of a key's hash that a packed [`KeyId`] keeps, below its slot and database.
const HASH_BITS: u32 = 40;

/// Where requests come from, and how their answers get there.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Sender {
    node: NodeId,
    shard: u16,
    /// The shard of this node that gets the answers, and its link unless it is the sender.
    via: (u16, Option<ConnectionId>),
}

impl Sender {
    fn request(self, id: u64) -> (RequestKey, Requester) {
        let (shard, link) = self.via;
        let address = link.map_or(ReturnAddress::Own(id), |link| ReturnAddress::Link(link, id));
        ((self.node, self.shard, id), Requester { shard, address })
    }
}

/// The TRACK requests of a shard, by sender and by key.
#[derive(Debug, Default)]
pub(super) struct Trackers {
    sender_numbers: BTreeMap<Sender, u64>,
    /// By number: each sender, and the packed key of each of its request ids.
    senders: BTreeMap<u64, (Sender, BTreeMap<u64, u64>)>,
    /// Each request's packed key, sender number and id.
    by_key: BTreeSet<(u64, u64, u64)>,
}

impl Trackers {
    pub(super) fn len(&self) -> usize {
        self.by_key.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// Adds a request, unless it is there already.
    pub(super) fn insert(&mut self, key: KeyId, request: RequestKey, requester: Requester) {
        if self.sender_number_of(request).is_some() {
            return;
        }
        let link = match requester.address {
            ReturnAddress::Link(link, _) => Some(link),
            _ => None,
        };
        let (node, shard, id) = request;
        let sender = Sender { node, shard, via: (requester.shard, link) };
        let unused = || self.senders.last_key_value().map_or(0, |(number, _)| number + 1);
        let number = *self.sender_numbers.entry(sender).or_insert_with(unused);
        self.senders.entry(number).or_insert((sender, BTreeMap::new())).1.insert(id, packed(key));
        self.by_key.insert((packed(key), number, id));
    }

    pub(super) fn remove(&mut self, request: RequestKey) -> Option<Requester> {
        let (number, id) = (self.sender_number_of(request)?, request.2);
        let &mut (sender, ref mut keys) = self.senders.get_mut(&number)?;
        self.by_key.remove(&(keys.remove(&id)?, number, id));
        if keys.is_empty() {
            self.senders.remove(&number);
            self.sender_numbers.remove(&sender);
        }
        Some(sender.request(id).1)
    }

    /// The requests for the keys in this range.
    pub(super) fn of_keys(
        &self,
        keys: RangeInclusive<KeyId>,
    ) -> impl Iterator<Item = (RequestKey, Requester)> {
        let range = (packed(*keys.start()), 0, 0)..=(packed(*keys.end()), u64::MAX, u64::MAX);
        self.by_key.range(range).map(|(_, number, id)| self.senders[number].0.request(*id))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (RequestKey, Requester)> {
        self.senders.values().flat_map(|(sender, keys)| keys.keys().map(|id| sender.request(*id)))
    }

    /// The slots that have a tracked key.
    pub(super) fn slots(&self) -> impl Iterator<Item = Slot> {
        const SLOT_SHIFT: u32 = HASH_BITS + u8::BITS;
        let first_from = |number: u64| {
            let (key, ..) = self.by_key.range((number << SLOT_SHIFT, 0, 0)..).next()?;
            Slot::new((key >> SLOT_SHIFT) as u16)
        };
        std::iter::successors(first_from(0), move |slot| first_from(u64::from(slot.number()) + 1))
    }

    fn sender_number_of(&self, (node, shard, id): RequestKey) -> Option<u64> {
        let from = self.sender_numbers.range(Sender { node, shard, via: (0, None) }..);
        let same = from.take_while(|(sender, _)| (sender.node, sender.shard) == (node, shard));
        same.map(|(_, number)| *number).find(|number| self.senders[number].1.contains_key(&id))
    }
}

/// Keeps the order of slots and databases.
fn packed((slot, database, hash): KeyId) -> u64 {
    let place = u64::from(slot.number()) << u8::BITS | u64::from(database.number());
    place << HASH_BITS | hash >> (u64::BITS - HASH_BITS)
}
