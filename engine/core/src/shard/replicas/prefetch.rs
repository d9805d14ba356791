//! Prefetches the memory for a batch of commands or messages before the first one runs, because
//! replicas and entries do not fit in any CPU cache.

use piccolo_command::{self as command, Command, spec};
use piccolo_ring::group::Group;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::slot_message::{Body, ChangeKind, DiskInfo, SlotMessage};
use piccolo_store::collection::prefetch_collections;
use piccolo_store::prefetch_slice;
use piccolo_store::records::{self, Record};

use super::Replicas;
use super::observer::Observer;
use crate::shard::context::Context;

impl<O: Observer> Replicas<O> {
    /// Prefetches the buckets and then the entries for pairs of slot index and key hash, so that
    /// the cache misses overlap.
    #[inline]
    pub(crate) fn prefetch(&self, keys: impl Iterator<Item = (usize, u64)> + Clone) {
        for (slot_index, hash) in keys.clone() {
            self.local_slots[slot_index].prefetch(hash);
        }
        for (slot_index, hash) in keys {
            self.local_slots[slot_index].table.selected.prefetch_entry(hash);
        }
    }

    /// Prefetches the slot of a request in a batch, and queues its first argument, taken as the
    /// key, for `finish_prefetch`.
    pub(crate) fn start_prefetch_for_request(
        &mut self,
        context: &Context,
        slot: Slot,
        body: &[u8],
    ) {
        let slot_index = self.slot_index(slot);
        self.local_slots[slot_index].prefetch_self();
        let Some((name, key)) = name_and_first_argument(body) else { return };
        let key = (slot_index, context.hasher.hash(key));
        self.scratch.to_prefetch.push(key);
        if !context.members.peers.is_empty()
            && let command = command::find(name)
            && command.is_none_or(Command::is_write)
        {
            self.scratch.replicas_to_prefetch.push(slot_index);
            if command.is_some_and(|it| is_for_collections(it.group.layout())) {
                self.scratch.collections_to_prefetch.push(key);
            }
        }
    }

    /// Prefetches a key's slot and queues the key for `finish_prefetch`, if the slot belongs to
    /// this shard.
    #[inline]
    pub(crate) fn start_prefetch_for_key(&mut self, context: &Context, slot: Slot, hash: u64) {
        if self.shard_of(slot) == context.index {
            let slot_index = self.slot_index(slot);
            self.local_slots[slot_index].prefetch_self();
            self.scratch.to_prefetch.push((slot_index, hash));
        }
    }

    /// Prefetches the buckets, replicas and entries of the batch, just before its first request
    /// runs.
    #[inline]
    pub(crate) fn finish_prefetch(&mut self) {
        if !self.scratch.to_prefetch.is_empty() {
            self.prefetch_queued();
        }
    }

    /// Prefetches the replicas that messages are for, and the entries that they will overwrite.
    pub(crate) fn prefetch_messages(
        &mut self,
        context: &Context,
        messages: &[(NodeId, SlotMessage, DiskInfo)],
    ) {
        for (_, message, _) in messages {
            let slot_index = self.slot_index(message.slot);
            self.local_slots[slot_index].prefetch_self();
            self.scratch.replicas_to_prefetch.push(slot_index);
            let Body::Append { changes, .. } = &message.body else {
                // After its last acknowledgement, a leader checks that it is still the latest.
                self.routes.prefetch(message.slot);
                continue;
            };
            for change in changes {
                if let ChangeKind::Data(records) = &change.kind
                    && let Ok(Some((_, first))) = records::take_next(&mut &records[..])
                    && let Some(key) = first.key()
                {
                    let key = (slot_index, context.hasher.hash(key));
                    self.scratch.to_prefetch.push(key);
                    if matches!(first, Record::Alter(_)) {
                        self.scratch.collections_to_prefetch.push(key);
                    }
                }
            }
        }
        self.prefetch_queued();
    }

    /// Prefetches all that these slots' replicas need for a change.
    #[inline(never)]
    pub(crate) fn prefetch_replicas(&self, slot_indices: impl Iterator<Item = usize> + Clone) {
        let groups = slot_indices.filter_map(|index| self.local_slots[index].group.as_deref());
        groups.clone().map(std::slice::from_ref).for_each(prefetch_slice);
        for (leader_state, voters) in groups.clone().filter_map(Group::leader_memory) {
            prefetch_slice(std::slice::from_ref(leader_state));
            prefetch_slice(voters);
        }
        // The CPU may drop a prefetch, but not a load.
        std::hint::black_box(groups.fold(0, |all, group| all ^ group.prefetch()));
    }

    /// Call for each index of a scan over the replicas, most of whose cost is cache misses.
    pub(crate) fn prefetch_for_scan(&self, slot_index: usize) {
        /// The replicas whose cache misses overlap.
        const COUNT: usize = 16;
        if slot_index.is_multiple_of(COUNT) {
            let indices = slot_index..self.local_slots.len().min(slot_index + COUNT);
            self.prefetch_replicas(indices.clone());
            let groups = self.local_slots[indices].iter().filter_map(|it| it.group.as_deref());
            groups.for_each(|group| prefetch_slice(&group.config().voters));
        }
    }

    /// Prefetches the collections of entries that [`Self::prefetch`] was called for.
    #[inline(never)]
    pub(crate) fn prefetch_collections(&self, keys: impl Iterator<Item = (usize, u64)>) {
        prefetch_collections(keys.map(|(at, hash)| (&self.local_slots[at].table.selected, hash)));
    }

    fn prefetch_queued(&mut self) {
        self.prefetch(self.scratch.to_prefetch.iter().copied());
        self.prefetch_replicas(self.scratch.replicas_to_prefetch.iter().copied());
        if !self.scratch.collections_to_prefetch.is_empty() {
            self.prefetch_collections(self.scratch.collections_to_prefetch.iter().copied());
            self.scratch.collections_to_prefetch.clear();
        }
        self.scratch.to_prefetch.clear();
        self.scratch.replicas_to_prefetch.clear();
    }
}

fn is_for_collections(group: spec::Group) -> bool {
    use spec::Group::{Hash, List, Set, SortedSet, Stream};
    matches!(group, Hash | List | Set | SortedSet | Stream)
}

/// The first two words of a command in RESP. Much cheaper than parsing, since it checks nothing: a
/// wrong result only wastes a prefetch.
fn name_and_first_argument(command: &[u8]) -> Option<(&[u8], &[u8])> {
    let (_, rest) = split_header(command)?;
    let (name_bytes, rest) = split_header(rest)?;
    let (name, rest) = rest.split_at_checked(name_bytes)?;
    let (argument_bytes, rest) = split_header(rest.get(2..)?)?;
    Some((name, rest.get(..argument_bytes)?))
}

/// The length in a header such as `$16\r\n`, if it is below 1000, and the bytes after the header.
#[inline]
fn split_header(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let digit = |byte: &u8| usize::from(byte & 0xf);
    match bytes {
        [_, a, b'\r', _, rest @ ..] => Some((digit(a), rest)),
        [_, a, b, b'\r', _, rest @ ..] => Some((digit(a) * 10 + digit(b), rest)),
        [_, a, b, c, b'\r', _, rest @ ..] => {
            Some((digit(a) * 100 + digit(b) * 10 + digit(c), rest))
        }
        _ => None,
    }
}
