//! The subscription directory: which shards of the cluster have subscribers for a channel.
//!
//! The directory is a set of hashes in the system database of a few fixed slots, so it is
//! replicated, stored and migrated like any other data. A channel has one hash, with a field for
//! each subscribed shard. Each of the slots also has a hash of all patterns, so that one lookup
//! finds every receiver.
//!
//! A field's value is a serial number of its shard. A removal names a serial number too, so a
//! delayed removal cannot undo a newer subscription.

use piccolo_resp::number;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::key_slot::slot_of;
use piccolo_store::collection::{Collection, Editor, Kind};
use piccolo_store::keyspace::Keyspace;
use smallvec::SmallVec;

use super::TopicKind;
use crate::bad_argument::BadArgument;
use crate::call::{Call, HandlerResult};
use crate::glob;

/// The number of slots that hold the directory. More would spread lookups further, and make each
/// PSUBSCRIBE more expensive.
pub const SLOT_COUNT: u16 = 16;

/// In a slot that a cache has recreated: the hash of the shards that have not added their entries
/// again. They receive the messages of all channels.
const RESUBSCRIBING_KEY: &[u8] = b"resubscribing";

/// The directory's slots. They are a prime apart, to spread over shards as well as nodes.
pub fn slots() -> impl Iterator<Item = Slot> {
    (0..SLOT_COUNT).map(slot_with_index)
}

/// The directory slot of a channel.
pub fn slot_of_channel(channel: &[u8]) -> Slot {
    slot_with_index(slot_of(channel).number() % SLOT_COUNT)
}

/// The slot that holds part `index` of the directory, which has `SLOT_COUNT` parts.
fn slot_with_index(index: u16) -> Slot {
    Slot::of_hash(100 + 1021 * index)
}

/// One shard of the cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ShardAddress {
    /// Its node.
    pub node: NodeId,
    /// Its index in the node.
    pub shard: u16,
}

impl ShardAddress {
    /// The length of an encoded address.
    pub const BYTES: usize = 18;

    /// The node's id and then the index, both little-endian.
    pub fn encode(self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        bytes[..16].copy_from_slice(&self.node.0.to_le_bytes());
        bytes[16..].copy_from_slice(&self.shard.to_le_bytes());
        bytes
    }

    /// Decodes the address at the start of `bytes`, and returns it with the rest.
    pub fn decode(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let (node, rest) = bytes.split_first_chunk()?;
        let (shard, rest) = rest.split_first_chunk()?;
        let (node, shard) = (NodeId(u128::from_le_bytes(*node)), u16::from_le_bytes(*shard));
        Some((Self { node, shard }, rest))
    }
}

/// The shards with subscribers for one message, sorted.
pub type Receivers = SmallVec<[ShardAddress; 2]>;

/// The receivers of a message. `hash_at` looks up a key in the channel's directory slot.
pub fn find_receivers<'a>(
    kind: TopicKind,
    channel: &[u8],
    hash_at: impl Fn(&[u8]) -> Option<Collection<'a>>,
) -> Receivers {
    let fields = |key: &[u8]| {
        let fields = hash_at(key).into_iter().flat_map(Collection::iter);
        fields.filter_map(|field| ShardAddress::decode(field.name))
    };
    let mut key = SmallVec::<[u8; 64]>::from_slice(kind.tag());
    key.extend_from_slice(channel);
    let mut receivers: Receivers = fields(&key).map(|(shard, _)| shard).collect();
    if kind == TopicKind::Channel {
        for (shard, pattern) in fields(TopicKind::Pattern.tag()) {
            if !receivers.contains(&shard) && glob::matches(pattern, channel) {
                receivers.push(shard);
            }
        }
    }
    receivers.extend(fields(RESUBSCRIBING_KEY).map(|(shard, _)| shard));
    receivers.sort_unstable();
    receivers.dedup();
    receivers
}

/// Makes these shards receivers of all channels of the slot, each until [`end_resubscription`].
pub fn begin_resubscription(keyspace: &mut Keyspace<'_>, shards: &[ShardAddress]) {
    let added = keyspace.alter(keyspace.key(RESUBSCRIBING_KEY), Kind::Hash, |hash| {
        for shard in shards {
            hash.set(&shard.encode(), b"");
        }
    });
    debug_assert!(added.is_ok(), "the slot is empty");
}

/// Returns whether the shard was a receiver of all channels.
pub fn end_resubscription(keyspace: &mut Keyspace<'_>, shard: ShardAddress) -> bool {
    let key = keyspace.key(RESUBSCRIBING_KEY);
    keyspace.alter(key, Kind::Hash, |hash| hash.remove(&shard.encode())).unwrap_or(false)
}

/// `DIRECTORY.FIND tag channel [tag channel ...]`: the encoded receivers of each channel.
pub(crate) fn find(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let Call { args, keyspace, reply, .. } = call;
    reply.array(args.len() / 2);
    for at in (2..args.len()).step_by(2) {
        let kind = TopicKind::from_tag(args.get(at - 1)).ok_or(BadArgument::Malformed)?;
        let hash_at = |key: &[u8]| keyspace.peek(keyspace.key(key)).ok().flatten();
        let receivers = find_receivers(kind, args.get(at), hash_at);
        reply.bulk(&receivers.iter().flat_map(|shard| shard.encode()).collect::<Vec<_>>());
    }
    Ok(())
}

/// `DIRECTORY.ADD shard serial tag name [name ...]`: records the shard as a subscriber of each
/// name, unless its entry is as new.
pub(crate) fn add(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    edit_older_fields(call, |hash, field, serial| _ = hash.set(field, serial))
}

/// `DIRECTORY.REMOVE shard serial tag name [name ...]`: removes the shard as a subscriber of each
/// name, if its entry is older.
pub(crate) fn remove(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    edit_older_fields(call, |hash, field, _| _ = hash.remove(field))
}

/// Calls `edit` with the shard's field for each name, unless that has a later serial number.
fn edit_older_fields(
    call: &mut Call<'_, '_, '_>,
    edit: impl Fn(&mut Editor<'_>, &[u8], &[u8]),
) -> HandlerResult {
    let Call { args, keyspace, reply, .. } = call;
    let (shard, serial, tag) = (args.get(1), args.get(2), args.get(3));
    let kind = TopicKind::from_tag(tag).ok_or(BadArgument::Malformed)?;
    for name in args.iter().skip(4) {
        let (key, field) = match kind {
            TopicKind::Pattern => (tag.to_vec(), [shard, name].concat()),
            _ => ([tag, name].concat(), shard.to_vec()),
        };
        keyspace.alter(keyspace.key(&key), Kind::Hash, |hash| {
            if hash.read().get(&field).and_then(number::parse_u64) < number::parse_u64(serial) {
                edit(hash, &field, serial);
            }
        })?;
    }
    reply.ok();
    Ok(())
}

/// Removes the fields of the nodes that `is_gone` names, from about `entries_max` entries of the
/// selected system database, starting at hash `from`. Returns the hash to resume from.
pub fn remove_gone_nodes(
    keyspace: &mut Keyspace<'_>,
    from: u64,
    entries_max: usize,
    mut is_gone: impl FnMut(NodeId) -> bool,
) -> Option<u64> {
    let mut stale = Vec::new();
    let next = keyspace.walk(from, entries_max, |entry| {
        let has_tag = TopicKind::ALL.iter().any(|kind| entry.key.starts_with(kind.tag()));
        if !has_tag && entry.key != RESUBSCRIBING_KEY {
            return true;
        }
        let hash = keyspace.peek(keyspace.key(entry.key)).ok().flatten();
        for field in hash.into_iter().flat_map(Collection::iter) {
            if ShardAddress::decode(field.name).is_some_and(|(shard, _)| is_gone(shard.node)) {
                stale.push((entry.key.to_vec(), field.name.to_vec()));
            }
        }
        true
    });
    keyspace.set_reading(false);
    for (key, field) in stale {
        let removed = keyspace.alter(keyspace.key(&key), Kind::Hash, |hash| hash.remove(&field));
        debug_assert!(removed.is_ok(), "every collection of the directory is a hash");
    }
    next
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sweep_changes_no_other_hash_of_the_system_database() {
        let field = ShardAddress { node: NodeId(1), shard: 0 }.encode();
        crate::tests::fixture::slot().keyspace(|keyspace| {
            let keys = [&b"c:news"[..], b"p:", b"s:news", RESUBSCRIBING_KEY, b"value:1"];
            let keys = keys.map(|it| keyspace.key(it));
            for key in keys {
                keyspace.alter(key, Kind::Hash, |hash| hash.set(&field, b"1")).unwrap();
            }
            assert_eq!(remove_gone_nodes(keyspace, 0, usize::MAX, |_| true), None);
            assert_eq!(
                keys.map(|it| keyspace.get(it).is_some()),
                [false, false, false, false, true]
            );
        });
    }
}
