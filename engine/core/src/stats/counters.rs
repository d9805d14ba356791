//! A shard's counters: updated by the thread that runs the shard, and published to all threads.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use piccolo_command::script::gauges::ScriptGauges;
use piccolo_schema::database::Database;
use piccolo_schema::ids::NodeId;
use piccolo_store::keyspace::{Keyspace, Lookups};
use piccolo_store::sizes::Size;
use piccolo_store::tally::ShardTotals;

use super::activity::SharedActivity;
use super::calls::{CommandCallCounts, SharedCalls};
use super::client_limits::ClientLimitGauges;
use super::clock::ClockGauges;
use super::comparisons::ComparisonGauges;
use super::disk::{SaveGauges, WalBufferGauges, WalWriterGauges};
use super::durations::{Durations, Path, SharedDurations};
use super::gauge::Gauge;
use super::info::InfoGauges;
use super::key_sampler::KeySampler;
use super::local_reads::LocalReadGauges;
use super::messaging::MessagingGauges;
use super::peers::PeerList;
use super::slowlog::SharedSlowlog;
use super::transactions::TransactionGauges;
use crate::interface::ShardReport;
use crate::interface::shared::SharedState;
use crate::users::SharedUsers;

/// The protocol of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Proto {
    /// A RESP client, on any port.
    Resp,
    /// A client of the native protocol.
    Native,
    /// Another node.
    Peer,
}

impl Proto {
    /// All protocols.
    pub const ALL: [Self; 3] = [Self::Resp, Self::Native, Self::Peer];

    /// The label in the metrics.
    pub fn label(self) -> &'static str {
        match self {
            Self::Resp => "resp",
            Self::Native => "native",
            Self::Peer => "peer",
        }
    }
}

/// How many keys and hash fields a shard has deleted because they had expired.
#[derive(Debug, Default)]
pub(crate) struct ExpiredCounts {
    keys: u64,
    /// Shared with INFO, so that no turn or borrowed sibling has to publish it.
    pub(crate) fields: Arc<Gauge>,
}

impl ExpiredCounts {
    /// Adds the deletions of one execution.
    #[inline]
    pub(crate) fn add(&mut self, keyspace: &Keyspace<'_>) {
        if keyspace.has_deleted_expired() {
            self.keys += u64::from(keyspace.expired_key_count());
            self.fields.set(self.fields.get() + u64::from(keyspace.expired_field_count()));
        }
    }
}

/// The private, non-atomic counters of one shard.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    /// Client commands so far, executed here or forwarded.
    pub(crate) commands: u64,
    /// Those on keys from clients that route by slot: on the cluster port, or native.
    pub(crate) routed_commands: u64,
    /// The entries and bytes of all the shard's slots, and the set of slots that it leads.
    pub(crate) entry_and_byte_totals: ShardTotals,
    /// The memory of the documents' indexes, which those totals omit.
    pub(crate) index_bytes: Arc<AtomicUsize>,
    /// The memory of the keys that this shard tracks, for its own clients or as their leader.
    pub(crate) tracking_bytes: usize,
    pub(crate) expired: ExpiredCounts,
    /// See [`crate::rdb::change_count`].
    pub(crate) unreplicated_changes: u64,
    pub(crate) evicted_keys: u64,
    pub(crate) connections_accepted: u64,
    pub(crate) open_client_connections: u64,
    /// How many of the accepted connections use the native protocol.
    pub(crate) native_connections_accepted: u64,
    /// How many of the open connections use the native protocol.
    pub(crate) native_connections: u64,
    /// Clients disconnected because they did not read their replies.
    pub(crate) slow_clients_closed: u64,
    pub(crate) forwarded_commands: u64,
    /// Forwarded commands that came back because their slot's leader had changed.
    pub(crate) redirected_commands: u64,
    /// Reads executed here under a read permit.
    pub(crate) follower_reads: u64,
    /// Clients' plain reads that were sent to another node.
    pub(crate) forwarded_reads: u64,
    /// The time for which late holders of permits have delayed writes.
    pub(crate) permit_stall_micros: u64,
    /// How often a holder has lost its permits for that.
    pub(crate) permit_suspensions: u64,
    /// Pub/Sub messages published so far, keyspace notifications included.
    pub(crate) published_messages: u64,
    /// Links to other nodes that were closed because of a fault of the peer.
    /// Also counts undecodable changes and snapshot chunks, which close no link.
    pub(crate) links_closed_for_peer_fault: u64,
    pub(crate) slots_led: u64,
    /// Elections won here after a slot's leader had failed, and after it had resigned.
    pub(crate) failover_elections: u64,
    pub(crate) transfer_elections: u64,
    /// How many times a slot has lost acknowledged writes, or may have.
    pub(crate) slots_with_data_loss: u64,
    /// Slots of a cache that were recreated empty here.
    pub(crate) cache_slots_recreated: u64,
    pub(crate) snapshots_sent: u64,
    pub(crate) snapshot_bytes_sent: u64,
    /// How many of `commands` could not be answered immediately.
    pub(crate) deferred_commands: u64,
    /// Commands whose duration was recorded as the duration of their turn.
    pub(crate) commands_timed_by_turn: u64,
    /// Key lookups by read-only commands.
    pub(crate) key_hits_and_misses: Lookups,
    pub(crate) key_sampler: KeySampler,
    /// Bytes received from the network, by [`Proto`].
    pub(crate) received_bytes: [u64; Proto::ALL.len()],
    pub(crate) sent_bytes: [u64; Proto::ALL.len()],
    /// The bytes sent on links to nodes in other zones.
    pub(crate) cross_zone_sent_bytes: u64,
    /// Microseconds spent in turns.
    pub(crate) busy_micros: u64,
    /// Turns that reached the threshold of the slow log.
    pub(crate) slow_turns: u64,
    /// Call counts by command and result.
    pub(crate) calls: CommandCallCounts,
    /// A histogram of command latency for each [`Path`], that is, for where commands ran.
    pub(crate) command_latency_by_path: [Durations; Path::ALL.len()],
}

impl Counters {
    /// The shard's part of `used_memory`.
    #[inline]
    pub(crate) fn memory_bytes(&self) -> usize {
        self.entry_and_byte_totals.bytes() + self.index_bytes.load(Relaxed) + self.tracking_bytes
    }

    /// Reclassifies a connection, and the `bytes` received on it so far, as native protocol.
    pub(crate) fn reclassify_as_native(&mut self, bytes: usize) {
        self.native_connections_accepted += 1;
        self.native_connections += 1;
        self.received_bytes[Proto::Resp as usize] -= bytes as u64;
        self.received_bytes[Proto::Native as usize] += bytes as u64;
    }
}

/// The counters of one shard as published to other threads.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct SharedCounters {
    /// No statistics. It is here because the released constructors take nothing else to share.
    pub(crate) state: SharedState,
    /// Client commands, executed or forwarded.
    pub commands: Gauge,
    /// Entries in slots led here, including expired entries that are not yet deleted.
    pub keys: Gauge,
    /// Bytes requested from the allocator for entries and tables, including followed slots.
    pub bytes: Gauge,
    /// Bytes buffered for clients: unread replies and queued commands.
    pub clients_bytes: Gauge,
    /// The unread reply bytes of the client that has the most.
    pub(crate) largest_client_output_bytes: Gauge,
    /// The node's memory limit for entries, above which writes are refused; 0 for no limit.
    pub memory_bytes_max: Gauge,
    /// 1 if entries are evicted at the limit instead.
    pub evicts: Gauge,
    /// Entries that have expired.
    pub expired: Gauge,
    /// Entries evicted from slots led here.
    pub evicted: Gauge,
    /// Open client connections.
    pub connections: Gauge,
    /// Accepted client connections that use the native protocol.
    pub native_accepted: Gauge,
    /// Open client connections that use the native protocol.
    pub native_connections: Gauge,
    /// Client connections accepted so far.
    pub accepted: Gauge,
    /// Clients disconnected because they did not read their replies.
    pub cut_off: Gauge,
    /// Commands forwarded to other nodes.
    pub forwarded: Gauge,
    /// Commands redirected back to this shard because their slot had migrated.
    pub bounced: Gauge,
    /// Links closed because of a fault of the peer.
    pub link_faults: Gauge,
    /// Slots that this shard leads.
    pub slots_led: Gauge,
    /// Slots that are migrating.
    pub slots_moving: Gauge,
    /// Slots that are queued for migration.
    pub slots_waiting: Gauge,
    /// Slot migrations from this shard completed so far.
    pub slots_moved: Gauge,
    /// Slots led here that have a quorum.
    pub slots_backed: Gauge,
    /// Slots of `slots_backed` with fewer live replicas than configured.
    pub slots_short: Gauge,
    /// Slots without a quorum that would recover here if the unreachable nodes were removed.
    pub slots_stranded: Gauge,
    /// Keys in the slots of `slots_stranded`.
    pub keys_stranded: Gauge,
    /// Slots that this shard should lead or hold, and does not yet.
    pub slots_missing: Gauge,
    /// Slots of this shard with no known leader.
    pub slots_unrouted: Gauge,
    /// Slots whose only replica is on this node.
    pub slots_sole: Gauge,
    /// Replicas held by this shard, as leader or not.
    pub replicas: Gauge,
    /// Slots that have lost acknowledged writes, or may have, so far.
    pub slots_lost: Gauge,
    /// Slots of a cache that were recreated empty here. They are not in `slots_lost`.
    pub cache_slots_recreated: Gauge,
    /// Elections won here after a slot's leader had failed.
    pub failover_elections: Gauge,
    /// Elections won here in a leader transfer.
    pub transfer_elections: Gauge,
    /// How long the slowest follower of a slot led here has not acknowledged a change.
    pub replication_lag_micros: Gauge,
    /// Snapshots sent so far.
    pub snapshots: Gauge,
    /// Bytes of snapshots sent so far.
    pub snapshot_bytes: Gauge,
    /// Requests to other shards or nodes that await a reply.
    pub asking: Gauge,
    /// Key lookups by read commands that found the key.
    pub hits: Gauge,
    /// Key lookups by read commands that did not find the key.
    pub misses: Gauge,
    /// Bytes received, by [`Proto`].
    pub received: [Gauge; Proto::ALL.len()],
    /// Bytes sent, by [`Proto`].
    pub sent: [Gauge; Proto::ALL.len()],
    /// Microseconds spent in turns.
    pub busy: Gauge,
    /// Turns that reached the threshold of the slow log, with or without commands.
    pub slow_turns: Gauge,
    /// Commands by name and result.
    pub calls: SharedCalls,
    /// Values for INFO other than counters: client ids, ports, rates, errors and process usage.
    info: InfoGauges,
    /// The size of the first database, which `DatabaseSizes` leaves out to keep its writes cheap.
    first_database_entries: Gauge,
    first_database_bytes: Gauge,
    /// Blocked clients, subscribers and tracking clients.
    pub messaging: MessagingGauges,
    /// Where reads execute, and what read permits cost.
    pub local_reads: LocalReadGauges,
    /// The limits that clients have reached.
    pub client_limits: ClientLimitGauges,
    /// The counters of transactions across slots: outcomes, retries and lock waits.
    pub transactions: Arc<TransactionGauges>,
    /// The time of the cluster's last backup, in a shard that holds slot 0; otherwise 0.
    pub backup_unix_seconds: Gauge,
    /// The time since that backup; 0 without one.
    pub backup_age_seconds: Gauge,
    /// The age of the last changes that a recorder has stored; 0 if none has ever run.
    pub recording_lag_seconds: Gauge,
    /// The total length of the gaps in recordings.
    pub recording_gap_seconds: Gauge,
    /// The counters of diffs and of the scrub.
    pub comparisons: ComparisonGauges,
    /// The gauges of the shard's Lua VM.
    pub scripts: Arc<ScriptGauges>,
    /// Hot keys, hits, evictions and errors, also of other nodes.
    pub(crate) activity: SharedActivity,
    /// The latest slow turns.
    pub slowlog: SharedSlowlog,
    /// The metrics of the node's WAL writer. Only the first shard's are used.
    pub wal_writer: WalWriterGauges,
    /// SAVE, BGSAVE and BGREWRITEAOF. The figures of the whole node are in the first shard's.
    pub saving: SaveGauges,
    /// The metrics of the shard's WAL buffer: disk fault, backlog and backpressure.
    pub wal: WalBufferGauges,
    /// Slots of `slots_short` that are known to lack a complete replica.
    pub slots_under_replicated: Gauge,
    /// Slots of `slots_backed` whose writes need a second voter that no node can provide.
    pub slots_read_only: Gauge,
    /// Nodes whose replica of a slot led here is incomplete or out of reach.
    pub followers_behind: PeerList<NodeId>,
    /// How long commands took, by [`Path`].
    pub durations: [SharedDurations; Path::ALL.len()],
}

impl SharedCounters {
    /// The size of a database in the slots that these shards lead.
    pub fn size_led(shared: &[Self], database: Database) -> Size {
        let size = |shard: &Self| match database {
            Database::FIRST => Size {
                entries: shard.first_database_entries.get() as usize,
                bytes: shard.first_database_bytes.get() as usize,
            },
            _ => shard.state.memory.databases.size_in_led_slots(database),
        };
        let sizes = || shared.iter().map(size);
        Size {
            entries: sizes().map(|size| size.entries).sum(),
            bytes: sizes().map(|size| size.bytes).sum(),
        }
    }

    /// How many `OOM` errors the clients of these shards have received.
    pub fn oom_errors(shared: &[Self]) -> u64 {
        shared.iter().map(|shared| shared.info.errors.out_of_memory.get()).sum()
    }

    /// Bytes in these shards that can never be evicted.
    pub fn unevictable_bytes(shared: &[Self]) -> usize {
        shared.iter().map(|shared| shared.state.memory.databases.unevictable_bytes()).sum()
    }

    /// The approximate size of a checkpoint of all slots; `None` until all shards have replayed the
    /// WAL.
    pub fn checkpoint_bytes(all: &[Self]) -> Option<u64> {
        all.iter().map(|shared| shared.wal.replica_bytes()).sum()
    }

    /// The worst disk fault that any shard reports; 0 if there is none.
    pub fn disk_fault(shared: &[Self]) -> u64 {
        shared.iter().map(|shared| shared.wal.fault_code.get()).max().unwrap_or(0)
    }

    /// Allocates the id of a new client, greater than all earlier ids.
    pub(crate) fn next_client_id(shared: &[Self]) -> u64 {
        shared.first().map_or(0, |first| first.info.allocate_client_id()) + 1
    }

    /// Publishes the number of client connections rejected so far.
    pub fn publish_rejected(shared: &[Self], rejected: u64) {
        if let Some(first) = shared.first() {
            first.info().rejected_connections.set(rejected);
        }
    }

    /// Bytes received from clients, and sent to them.
    pub(crate) fn client_bytes_in_and_out(&self) -> [u64; 2] {
        let of = |bytes: &[Gauge]| {
            bytes[Proto::Resp as usize].get() + bytes[Proto::Native as usize].get()
        };
        [of(&self.received), of(&self.sent)]
    }

    /// The clients, and the unfinished pops, messages and commits, for which a stopping node waits.
    pub fn unfinished_work(&self) -> u64 {
        self.connections.get()
            + self.messaging.unfinished_pops.get()
            + self.messaging.unfinished_markers.get()
            + self.submission_count()
            + self.transactions.unfinished.get()
    }

    /// The queues of batches, and the forwarded transactions, for which other nodes may wait.
    pub(crate) fn submission_count(&self) -> u64 {
        self.transactions.hot_slots.get() + self.transactions.forwarded.get()
    }

    /// The node's users, if these are the counters of its first shard.
    pub fn users(&self) -> &Arc<SharedUsers> {
        &self.state.users
    }

    /// The node's clock gauges, if these are the counters of its first shard.
    pub fn clock(&self) -> &ClockGauges {
        &self.state.clock
    }

    pub(crate) fn info(&self) -> &InfoGauges {
        &self.info
    }

    /// Publishes the counters that are updated after every turn; `publish_periodic_counters` has
    /// the rest.
    #[expect(clippy::inline_always, reason = "a call costs every turn some instructions")]
    #[inline(always)]
    pub(crate) fn publish(&self, counters: &Counters) {
        self.commands.set(counters.commands);
        self.publish_keyspace_counters(counters);
        self.accepted.set(counters.connections_accepted);
        self.cut_off.set(counters.slow_clients_closed);
        self.forwarded.set(counters.forwarded_commands);
        self.bounced.set(counters.redirected_commands);
        self.link_faults.set(counters.links_closed_for_peer_fault);
        self.slots_led.set(counters.slots_led);
        self.slots_lost.set(counters.slots_with_data_loss);
        self.cache_slots_recreated.set(counters.cache_slots_recreated);
        self.snapshots.set(counters.snapshots_sent);
        self.snapshot_bytes.set(counters.snapshot_bytes_sent);
        self.connections.set(counters.open_client_connections);
        self.native_accepted.set(counters.native_connections_accepted);
        self.native_connections.set(counters.native_connections);
    }

    /// Publishes the counters that a write changes: a client may query them right after its reply.
    #[inline]
    pub(crate) fn publish_keyspace_counters(&self, counters: &Counters) {
        self.keys.set(counters.entry_and_byte_totals.led() as u64);
        self.publish_bytes(counters.memory_bytes() as u64);
        self.expired.set(counters.expired.keys);
        self.state.unreplicated_changes.set(counters.unreplicated_changes);
    }

    /// Publishes the remaining counters. There are many, so this is done only periodically.
    pub(crate) fn publish_periodic_counters(&self, counters: &Counters) {
        self.hits.set(counters.key_hits_and_misses.hits);
        self.misses.set(counters.key_hits_and_misses.misses);
        self.evicted.set(counters.evicted_keys);
        self.failover_elections.set(counters.failover_elections);
        self.transfer_elections.set(counters.transfer_elections);
        let first_database = counters.entry_and_byte_totals.led_in_first_database();
        self.first_database_entries.set(first_database.entries as u64);
        self.first_database_bytes.set(first_database.bytes as u64);
        for proto in Proto::ALL {
            self.received[proto as usize].set(counters.received_bytes[proto as usize]);
            self.sent[proto as usize].set(counters.sent_bytes[proto as usize]);
        }
        self.busy.set(counters.busy_micros);
        self.slow_turns.set(counters.slow_turns);
        self.local_reads.publish(counters);
        self.calls.publish(&counters.calls);
        for (shared, durations) in self.durations.iter().zip(&counters.command_latency_by_path) {
            shared.publish(durations);
        }
    }

    #[inline]
    pub(crate) fn publish_bytes(&self, bytes: u64) {
        if self.state.memory.bytes.get() != bytes {
            self.state.memory.bytes.store(bytes);
            self.bytes.store(bytes);
        }
    }

    /// Publishes the free space for the WAL, if these are the counters of the first shard.
    pub fn publish_disk_free_bytes(&self, bytes: u64) {
        self.state.disk_free_bytes.set(bytes);
        self.wal_writer.free_bytes.set(bytes);
    }

    /// The sequence number of the shard's last WAL block that the kernel has.
    #[inline]
    pub fn written_block_seq(&self) -> &Gauge {
        &self.state.written_block_seq
    }

    /// Tells all shards whether the WAL writer can append nothing for a while. Call it on the first
    /// shard's counters.
    pub fn publish_blocked_wal_writer(&self, is_blocked: bool) {
        self.state.is_wal_writer_blocked.set(is_blocked.into());
    }

    /// Publishes the figures of a report that are also metrics.
    pub(crate) fn publish_slot_counts(&self, report: &ShardReport) {
        self.replicas.set(report.replicas);
        self.slots_sole.set(report.sole_replicas);
        self.slots_missing.set(report.missing_slots);
        self.slots_unrouted.set(report.unrouted_slots);
        self.slots_moved.set(report.migrations.finished_slots);
        self.followers_behind.try_publish(&report.followers_behind);
        self.slots_read_only.set(report.census.read_only_slots);
        self.slots_under_replicated.set(report.census.under_replicated_slots);
        self.slots_backed.set(report.census.led_slots_with_quorum);
        self.slots_short.set(report.census.slots_lacking_up_to_date_voters);
        self.slots_stranded.set(report.census.slots_without_quorum);
        self.keys_stranded.set(report.census.keys_in_slots_without_quorum);
    }

    /// Copies the public gauges into the report of a shard that has not ticked.
    pub(crate) fn fill_report(&self, report: &mut ShardReport) {
        report.sole_replicas = self.slots_sole.get();
        report.missing_slots = self.slots_missing.get();
        report.unrouted_slots = self.slots_unrouted.get();
        report.migrations.finished_slots = self.slots_moved.get();
        report.followers_behind = self.followers_behind.items();
        report.memory_bytes_max = self.memory_bytes_max.get();
        report.evicts = self.evicts.get() > 0;
        report.census.read_only_slots = self.slots_read_only.get();
        report.census.under_replicated_slots = self.slots_under_replicated.get();
        report.census.led_slots_with_quorum = self.slots_backed.get();
        report.census.slots_lacking_up_to_date_voters = self.slots_short.get();
        report.census.slots_without_quorum = self.slots_stranded.get();
        report.census.keys_in_slots_without_quorum = self.keys_stranded.get();
    }
}
