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

use crate::shard::clients::reply_order::ReplyTo;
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
/// The shared limit on a shard's BCAST prefixes. Each is a request to every shard of the cluster.
const PREFIXES_MAX: usize = 1000;
const PREFIX_LIMIT_ERROR: &str =
    "ERR too many prefixes: this client has used its share of a shard's 1000";

/// A key that clients of this shard may have cached.
#[derive(Debug)]
struct TrackedKey {
    database: Database,
    key: Bytes,
    /// The id of the TRACK request that waits at the leader for the key's next change.
    request: u64,
    /// The clients that have read the key, and get its invalidation.
    readers: BTreeSet<ConnectionId>,
}

/// The tracking clients of one shard.
#[derive(Debug, Default)]
pub(super) struct Tracking {
    /// The clients that have CLIENT TRACKING on.
    pub(super) clients: BTreeSet<ConnectionId>,
    /// The tracked keys by sequence number, oldest first.
    keys: BTreeMap<u64, TrackedKey>,
    /// Each tracked key's sequence number in `keys`, by database.
    number_by_key: BTreeMap<Database, BTreeMap<Bytes, u64>>,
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

    /// Invalidates the oldest keys while there are too many.
    pub(super) fn evict(&mut self, io: &mut ShardIo<'_>) {
        let keys_max = io.env.context.settings.tracking_keys_max;
        while (keys_max > 0 && self.keys.len() > keys_max || self.key_bytes > KEY_BYTES_TOTAL_MAX)
            && let Some(TrackedKey { key, readers, .. }) = self.remove_oldest(io)
        {
            for reader in readers {
                self.invalidations.add_key(reader, key.clone());
            }
        }
    }

    /// Adds a client to a key's readers. For a new key, also sends a TRACK to its leader.
    fn track(&mut self, io: &mut ShardIo<'_>, client: ConnectionId, at: Database, key: &[u8]) {
        let numbers = self.number_by_key.entry(at).or_default();
        if let Some(TrackedKey { readers, .. }) =
            numbers.get(key).and_then(|it| self.keys.get_mut(it))
        {
            self.reader_count -= readers.len();
            // Closed clients would pile up at a key that never changes.
            if readers.insert(client) && readers.len() > 2 * self.clients.len() {
                readers.retain(|reader| self.clients.contains(reader));
            }
            return self.reader_count += readers.len();
        }
        (self.last_key_number, self.key_bytes) =
            (self.last_key_number + 1, self.key_bytes + key.len());
        let to = Target::Leader(io.env.context.locator.slot(at, key), at);
        let request =
            io.send(&self.answers, self.last_key_number, to, &Direct::Track { key }.encode());
        let (key, readers) = (Bytes::copy_from_slice(key), [client].into());
        self.reader_count += 1;
        numbers.insert(key.clone(), self.last_key_number);
        self.keys.insert(self.last_key_number, TrackedKey { database: at, key, request, readers });
    }

    /// Forgets the key with this sequence number. Neither cancels its TRACK nor tells its readers.
    fn remove(&mut self, number: u64) -> Option<TrackedKey> {
        let tracked = self.keys.remove(&number)?;
        self.number_by_key.get_mut(&tracked.database)?.remove(&tracked.key);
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
        let Some(TrackedKey { key, request, readers, .. }) = self.keys.get_mut(&number) else {
            return;
        };
        let write = it.and_then(value::integer).unwrap_or(0);
        let writer = io.connections.noloop.writer(write);
        for reader in readers.extract_if(.., |reader| Some(*reader) != writer) {
            self.reader_count -= 1;
            if it.map(Notice::decode) == Some(Notice::Flushed) {
                self.invalidations.add_flush(reader);
            } else {
                self.invalidations.add_key(reader, key.clone());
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
