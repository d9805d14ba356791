//! What a shard counts: moved by whoever has it, read by anybody.

use std::sync::Arc;

use piccolo_schema::database::Database;
use piccolo_schema::ids::NodeId;

use super::calls::{Calls, SharedCalls};
use super::disk::{JournalGauges, LogGauges};
use super::durations::{Durations, Path, SharedDurations};
use super::gauge::Gauge;
use super::peers::{LinkState, PeerList};
use super::pulse::Pulse;
use super::scripts::ScriptGauges;
use super::slow::SharedSlowlog;
use crate::keyspace::Lookups;
use crate::store::sizes::{Size, Sizes};
use crate::store::tally::Tally;

/// Who is at the other end of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Proto {
    /// A client that speaks RESP, whatever its door.
    Resp,
    /// A client that speaks the native protocol.
    Native,
    /// Another node.
    Peer,
}

impl Proto {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Resp, Self::Native, Self::Peer];

    /// The word for it.
    pub fn word(self) -> &'static str {
        match self {
            Self::Resp => "resp",
            Self::Native => "native",
            Self::Peer => "peer",
        }
    }
}

/// Counts of one shard, kept where only it writes.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) commands: u64,
    pub(crate) tally: Tally,
    pub(crate) expired: u64,
    pub(crate) evicted: u64,
    pub(crate) accepted: u64,
    pub(crate) connections: u64,
    /// Of those accepted and of those open, the ones that speak the native protocol.
    pub(crate) native_accepted: u64,
    pub(crate) native_connections: u64,
    pub(crate) cut_off: u64,
    pub(crate) forwarded: u64,
    pub(crate) bounced: u64,
    pub(crate) link_faults: u64,
    pub(crate) slots_led: u64,
    pub(crate) slots_lost: u64,
    /// Moves that have come to their end.
    pub(crate) moved: u64,
    pub(crate) snapshots: u64,
    pub(crate) snapshot_bytes: u64,
    /// Commands of those counted whose replies were not known at once.
    pub(crate) asked: u64,
    /// Commands whose time is counted with that of their turn.
    pub(crate) timed: u64,
    /// Of keys, by commands that only read.
    pub(crate) lookups: Lookups,
    /// Bytes by [`Proto`].
    pub(crate) received: [u64; Proto::ALL.len()],
    pub(crate) sent: [u64; Proto::ALL.len()],
    /// Microseconds spent in turns.
    pub(crate) busy: u64,
    /// Turns that took as long as the slow log notes.
    pub(crate) slow_turns: u64,
    pub(crate) calls: Calls,
    /// By [`Path`].
    pub(crate) durations: [Durations; Path::ALL.len()],
}

impl Counters {
    /// A connection of which so many bytes have come turns out to speak the native protocol.
    pub(crate) fn turned_native(&mut self, bytes: usize) {
        self.native_accepted += 1;
        self.native_connections += 1;
        self.received[Proto::Resp as usize] -= bytes as u64;
        self.received[Proto::Native as usize] += bytes as u64;
    }
}

/// Counts of one shard as others see them.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct Shared {
    /// Commands of clients, executed or sent on.
    pub commands: Gauge,
    /// Entries in slots led here, those included that have ended but were not met since.
    pub keys: Gauge,
    /// Bytes of entries and tables, copies of what others lead included, as asked of the allocator.
    pub bytes: Gauge,
    /// Bytes kept for clients: replies that they have not read, and commands that they have queued.
    pub clients_bytes: Gauge,
    /// Bytes of replies that one client has not read, at most.
    pub(crate) clients_bytes_most: Gauge,
    /// Bytes of entries in the whole node above which writes are refused; 0 for no limit.
    pub memory_bytes_max: Gauge,
    /// 1 if entries are evicted then, and writes are not refused.
    pub evicts: Gauge,
    /// Entries that ended.
    pub expired: Gauge,
    /// Entries evicted to make room, of slots led here.
    pub evicted: Gauge,
    /// Connections of clients that are open.
    pub connections: Gauge,
    /// Clients taken in that turned out to speak the native protocol.
    pub native_accepted: Gauge,
    /// Open connections of those.
    pub native_connections: Gauge,
    /// Connections of clients taken in so far.
    pub accepted: Gauge,
    /// Clients cut off because they read nothing.
    pub cut_off: Gauge,
    /// Commands sent to other nodes.
    pub forwarded: Gauge,
    /// Commands that came back because the slot had moved.
    pub bounced: Gauge,
    /// Links closed for a fault of the peer.
    pub link_faults: Gauge,
    /// Slots that this shard leads.
    pub slots_led: Gauge,
    /// Slots on the move.
    pub slots_moving: Gauge,
    /// Slots that wait for their turn to move.
    pub slots_waiting: Gauge,
    /// Slots whose moves from here have come to their end so far.
    pub slots_moved: Gauge,
    /// Slots led here with a majority of their voters.
    pub slots_backed: Gauge,
    /// Those of them with fewer live copies than asked for.
    pub slots_short: Gauge,
    /// Slots without a majority that would go on here if those who are away were given up.
    pub slots_stranded: Gauge,
    /// Keys in those.
    pub keys_stranded: Gauge,
    /// Slots that this shard should lead or hold, and does not yet.
    pub slots_missing: Gauge,
    /// Slots of this shard that nobody is known to lead.
    pub slots_unrouted: Gauge,
    /// Slots of which only this node has a copy.
    pub slots_sole: Gauge,
    /// Replicas of slots held, led or not.
    pub replicas: Gauge,
    /// Slots that have lost acknowledged writes, or may have, so far.
    pub slots_lost: Gauge,
    /// Snapshots sent so far.
    pub snapshots: Gauge,
    /// Bytes of snapshots sent so far.
    pub snapshot_bytes: Gauge,
    /// Work asked of others and not answered.
    pub asking: Gauge,
    /// Keys that reading commands looked for and found.
    pub hits: Gauge,
    /// Keys that reading commands looked for and did not find.
    pub misses: Gauge,
    /// Bytes received, by [`Proto`].
    pub received: [Gauge; Proto::ALL.len()],
    /// Bytes sent, by [`Proto`].
    pub sent: [Gauge; Proto::ALL.len()],
    /// Microseconds spent in turns.
    pub busy: Gauge,
    /// Turns that took as long as the slow log notes, with commands or without.
    pub slow_turns: Gauge,
    /// Commands by name and result.
    pub calls: SharedCalls,
    pulse: Pulse,
    pub(crate) databases: Sizes,
    /// Rounds that the shard's eviction has made over its entries.
    pub(crate) eviction_rounds: Gauge,
    /// 1 if it has found nothing to evict.
    pub(crate) eviction_exhausted: Gauge,
    pub(crate) scripts: Arc<ScriptGauges>,
    pub(crate) slowlog: SharedSlowlog,
    pub(crate) log: LogGauges,
    pub(crate) journal: JournalGauges,
    /// Slots of `slots_short` that are known to lack a complete replica.
    pub(crate) slots_under_replicated: Gauge,
    /// Slots with a quorum that are followed here, and whose leader is out of reach.
    pub(crate) slots_leaderless: Gauge,
    /// Nodes whose replica of a slot led here is incomplete or out of reach.
    pub(crate) followers_behind: PeerList<NodeId>,
    pub(crate) links: PeerList<LinkState>,
    /// When the shard last checked its links, in microseconds; it does so every 50 ms.
    pub(crate) links_checked: Gauge,
    /// How long commands took, by [`Path`].
    pub durations: [SharedDurations; Path::ALL.len()],
}

impl Shared {
    /// Of a database other than the first, in the slots that these shards lead.
    pub(crate) fn size_led(shared: &[Self], database: Database) -> Size {
        let sizes = || shared.iter().map(|shared| shared.databases.led(database));
        Size {
            entries: sizes().map(|size| size.entries).sum(),
            bytes: sizes().map(|size| size.bytes).sum(),
        }
    }

    /// Bytes in these shards that are never evicted.
    pub(crate) fn lasting_bytes(shared: &[Self]) -> usize {
        shared.iter().map(|shared| shared.databases.lasting_bytes()).sum()
    }

    /// Bytes that an image of every slot of these shards takes, about, once they have read the log.
    pub fn logged_bytes(all: &[Self]) -> Option<u64> {
        all.iter().map(|shared| shared.journal.held_bytes()).sum()
    }

    /// The worst that any shard says of the disk; 0 if all is well.
    pub(crate) fn log_state(shared: &[Self]) -> u64 {
        shared.iter().map(|shared| shared.journal.state.get()).max().unwrap_or(0)
    }

    /// The number of a client that connects now: greater than that of each before it.
    pub(crate) fn number_client(shared: &[Self]) -> u64 {
        shared.first().map_or(0, |first| first.pulse.count_client()) + 1
    }

    /// Says how many connections of clients were turned away so far.
    pub fn tell_rejected(shared: &[Self], rejected: u64) {
        if let Some(first) = shared.first() {
            first.pulse().rejected.set(rejected);
        }
    }

    /// Bytes received from clients, and sent to them.
    pub(crate) fn client_bytes(&self) -> [u64; 2] {
        let of = |bytes: &[Gauge]| {
            bytes[Proto::Resp as usize].get() + bytes[Proto::Native as usize].get()
        };
        [of(&self.received), of(&self.sent)]
    }

    pub(crate) fn pulse(&self) -> &Pulse {
        &self.pulse
    }

    #[expect(clippy::inline_always, reason = "a call costs every turn some instructions")]
    #[inline(always)]
    pub(crate) fn publish(&self, counters: &Counters) {
        self.commands.set(counters.commands);
        self.publish_held(counters);
        self.accepted.set(counters.accepted);
        self.cut_off.set(counters.cut_off);
        self.forwarded.set(counters.forwarded);
        self.bounced.set(counters.bounced);
        self.link_faults.set(counters.link_faults);
        self.slots_led.set(counters.slots_led);
        self.slots_lost.set(counters.slots_lost);
        self.slots_moved.set(counters.moved);
        self.snapshots.set(counters.snapshots);
        self.snapshot_bytes.set(counters.snapshot_bytes);
        self.connections.set(counters.connections);
        self.native_accepted.set(counters.native_accepted);
        self.native_connections.set(counters.native_connections);
    }

    /// Publishes what a write changes: who has been answered may ask for it.
    #[inline]
    pub(crate) fn publish_held(&self, counters: &Counters) {
        self.keys.set(counters.tally.led() as u64);
        self.bytes.set(counters.tally.bytes() as u64);
        self.expired.set(counters.expired);
    }

    /// Publishes what nobody waits for, now and then: it is much.
    pub(crate) fn publish_rest(&self, counters: &Counters) {
        self.hits.set(counters.lookups.hits);
        self.misses.set(counters.lookups.misses);
        self.evicted.set(counters.evicted);
        for proto in Proto::ALL {
            self.received[proto as usize].set(counters.received[proto as usize]);
            self.sent[proto as usize].set(counters.sent[proto as usize]);
        }
        self.busy.set(counters.busy);
        self.slow_turns.set(counters.slow_turns);
        self.calls.publish(&counters.calls);
        for (shared, durations) in self.durations.iter().zip(&counters.durations) {
            shared.publish(durations);
        }
    }
}
