//! Client-side caching (CLIENT TRACKING): tells a client when a key that it caches has changed.
//!
//! Before a client's read, the shard sends a standing TRACK on the same path, so the leader has it
//! before it executes the read. For BCAST it sends a standing PREFIX to every shard of the cluster.
//! A request that is lost invalidates what it covered, so no state is handed from leader to leader.

mod invalidations;
pub(crate) mod noloop;
pub(crate) mod options;
mod prefixes;
pub(crate) mod reads;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use piccolo_resp::value;
use piccolo_schema::database::Database;
use smallvec::SmallVec;

use crate::shard::clients::reply_order::ReplyTo;
use crate::shard::context::Context;
use crate::shard::features::messaging::leader::{tracker_bytes, trackers::TRACKER_BYTES};
use crate::shard::protocol::direct::{Direct, Notice};
use crate::shard::runtime::forwarding::direct::Target;
use crate::shard::runtime::inbox::{DirectAnswer, Inbox};
use crate::shard::runtime::io::ShardIo;
use crate::shard::transport::ConnectionId;
use crate::stats::client_limits::ClientLimit;
pub(super) use invalidations::Invalidations;
use options::TrackingOptions;
use prefixes::Prefixes;

/// The most bytes of the keys that one shard tracks.
const KEY_BYTES_TOTAL_MAX: usize = 64 << 20;
/// The tracked keys of all shards take at most the memory limit divided by this.
const MEMORY_LIMIT_DIVISOR: usize = 4;
/// The memory of a tracked key beyond its name and readers: its [`TrackedKey`], its open request,
/// and its share of the nodes of both trees.
const KEY_OVERHEAD_BYTES: usize = 192;
/// The memory of a reader, in a vector that grows by doubling.
const READER_BYTES: usize = 2 * size_of::<ConnectionId>();
/// The shared limit on a shard's BCAST prefixes. Each is a request to every shard of the cluster.
const PREFIXES_MAX: usize = 1000;
const PREFIX_LIMIT_ERROR: &str =
    "ERR too many prefixes: this client has used its share of a shard's 1000";

/// A key that clients of this shard may have cached.
#[derive(Debug)]
struct TrackedKey {
    database: Database,
    key: Box<[u8]>,
    /// Kept, because the hasher changes when the node enters its cluster.
    hash: u64,
    /// The id of the TRACK request that waits at the leader for the key's next change.
    request: u64,
    /// The clients that have read the key, and get its invalidation. They are sorted.
    readers: SmallVec<[ConnectionId; 1]>,
}

/// The tracking clients of one shard.
#[derive(Debug, Default)]
pub(super) struct Tracking {
    /// The clients that have CLIENT TRACKING on.
    pub(super) clients: BTreeSet<ConnectionId>,
    /// The tracked keys by sequence number, oldest first. Rising numbers leave the tree's nodes
    /// half empty, so the keys are boxed.
    keys: BTreeMap<u64, Box<TrackedKey>>,
    /// Each tracked key's hash and sequence number.
    numbers_by_hash: BTreeSet<(u64, u64)>,
    /// The sequence number of the most recently tracked key.
    last_key_number: u64,
    /// The answers to TRACK, each tagged with the sequence number of its key.
    answers: Inbox,
    /// The total length of all tracked keys.
    key_bytes: usize,
    /// The sum of the keys' readers.
    pub(super) reader_count: usize,
    pub(super) prefixes: Prefixes,
    pub(super) invalidations: Invalidations,
}

impl Tracking {
    pub(super) fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// The memory of the tracked keys in this shard, without their requests at the leaders.
    fn bytes(&self) -> usize {
        self.keys.len() * KEY_OVERHEAD_BYTES + self.key_bytes + self.reader_count * READER_BYTES
    }

    /// Turns tracking on, or changes its settings. The reply waits until every shard has the
    /// prefixes.
    pub(super) fn enable(&mut self, io: &mut ShardIo<'_>, to: ReplyTo, options: TrackingOptions) {
        let client = to.connection_id;
        if !self.prefixes.has_room_for(&options.prefixes) {
            io.connections.report_limit(&io.env.context, client, ClientLimit::TrackingPrefixes);
            return io.reply(to, format!("-{PREFIX_LIMIT_ERROR}\r\n").as_bytes());
        }
        let Some(session) = io.connections.session(client) else { return };
        let (prefixes, is_noloop) = (options.prefixes.clone(), options.is_noloop);
        session.pushes.get_or_insert_default().tracking = Some(options);
        io.connections.noloop.set(client, is_noloop);
        self.clients.insert(client);
        self.prefixes.add(io, to, prefixes);
    }

    /// Turns tracking off for a client whose settings were removed from its session.
    pub(super) fn disable(&mut self, io: &mut ShardIo<'_>, id: ConnectionId, it: &TrackingOptions) {
        self.clients.remove(&id);
        io.connections.noloop.set(id, false);
        self.prefixes.remove(io, id, &it.prefixes);
        while self.clients.is_empty() && self.remove_oldest(io).is_some() {}
    }

    /// Invalidates the oldest keys while there are too many, and counts the memory of the others.
    pub(super) fn evict(&mut self, io: &mut ShardIo<'_>) {
        while self.has_too_many_keys(&io.env.context)
            && let Some(TrackedKey { key, readers, .. }) = self.remove_oldest(io)
        {
            let key = Bytes::from(key);
            for reader in readers {
                self.invalidations.add_key(reader, key.clone());
            }
        }
        io.env.context.counters.tracking_bytes = self.bytes() + tracker_bytes(io.slots);
    }

    fn has_too_many_keys(&self, context: &Context) -> bool {
        let (count, keys_max) = (self.keys.len(), context.settings.tracking_keys_max);
        // Any node may lead the keys.
        let node_bytes_max = context.memory.smallest_node_limit_bytes / MEMORY_LIMIT_DIVISOR;
        keys_max > 0 && count > keys_max
            || self.key_bytes > KEY_BYTES_TOTAL_MAX
            || (self.bytes() + count * TRACKER_BYTES) * usize::from(context.shards) > node_bytes_max
    }

    /// Adds a client to a key's readers. For a new key, also sends a TRACK to its leader.
    fn track(&mut self, io: &mut ShardIo<'_>, client: ConnectionId, at: Database, key: &[u8]) {
        let hash = io.env.context.hasher.hash(key);
        let mut numbers = self.numbers_by_hash.range((hash, 0)..=(hash, u64::MAX)).map(|it| it.1);
        let is_same = |it: &TrackedKey| it.database == at && *it.key == *key;
        if let Some(number) = numbers.find(|number| is_same(&self.keys[number])) {
            return self.add_reader(number, client);
        }
        self.last_key_number += 1;
        let number = self.last_key_number;
        let to = Target::Leader(io.env.context.locator.slot(at, key), at);
        let request = io.send(&self.answers, number, to, &Direct::Track { key }.encode());
        let (key, readers) = (Box::<[u8]>::from(key), [client].into());
        self.key_bytes += key.len();
        self.reader_count += 1;
        self.numbers_by_hash.insert((hash, number));
        self.keys.insert(number, TrackedKey { database: at, key, hash, request, readers }.into());
    }

    fn add_reader(&mut self, number: u64, client: ConnectionId) {
        let Some(readers) = self.keys.get_mut(&number).map(|it| &mut it.readers) else { return };
        let Err(position) = readers.binary_search(&client) else { return };
        self.reader_count -= readers.len();
        readers.insert(position, client);
        // Closed clients would pile up at a key that never changes.
        if readers.len() > 2 * self.clients.len() {
            readers.retain(|reader| self.clients.contains(reader));
            readers.shrink_to_fit();
        }
        self.reader_count += readers.len();
    }

    /// Forgets the key with this sequence number. Neither cancels its TRACK nor tells its readers.
    fn remove(&mut self, number: u64) -> Option<TrackedKey> {
        let tracked = *self.keys.remove(&number)?;
        self.numbers_by_hash.remove(&(tracked.hash, number));
        self.key_bytes -= tracked.key.len();
        self.reader_count -= tracked.readers.len();
        Some(tracked)
    }

    /// Forgets the oldest tracked key and cancels its TRACK. Does not tell its readers.
    fn remove_oldest(&mut self, io: &mut ShardIo<'_>) -> Option<TrackedKey> {
        self.remove(*self.keys.first_key_value()?.0).inspect(|tracked| io.cancel(tracked.request))
    }

    pub(crate) fn has_work(&self) -> bool {
        self.answers.has_answers() || self.prefixes.answers.has_answers()
    }

    /// Turns the answers that have arrived into invalidations.
    pub(crate) fn read_answers(&mut self, io: &mut ShardIo<'_>) {
        for DirectAnswer { tag, reply, .. } in self.answers.take() {
            self.on_key_answer(io, tag, reply.as_deref());
        }
        for DirectAnswer { request, reply, .. } in self.prefixes.answers.take() {
            self.prefixes.on_answer(io, &mut self.invalidations, request, reply.as_deref());
        }
    }

    /// Handles the answer to a TRACK, or its loss: either invalidates the key. The key stays
    /// tracked for a writer with NOLOOP, which is not told and may cache what it reads next.
    fn on_key_answer(&mut self, io: &mut ShardIo<'_>, number: u64, it: Option<&[u8]>) {
        let Some(tracked) = self.keys.get_mut(&number) else { return };
        let TrackedKey { key, request, readers, .. } = &mut **tracked;
        let write = it.and_then(value::integer).unwrap_or(0);
        let writer = io.connections.noloop.writer(write);
        for reader in std::mem::take(readers) {
            if Some(reader) == writer {
                readers.push(reader);
                continue;
            }
            self.reader_count -= 1;
            if it.map(Notice::decode) == Some(Notice::Flushed) {
                self.invalidations.add_flush(reader);
            } else {
                self.invalidations.add_key(reader, Bytes::copy_from_slice(key));
            }
        }
        if readers.is_empty() {
            // The leader keeps the TRACK after a write that this shard has sent.
            if write == 0 {
                io.forwarder.direct.forget(*request);
            } else {
                io.cancel(*request);
            }
            self.remove(number);
        }
    }
}
