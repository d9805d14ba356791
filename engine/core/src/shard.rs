//! One shard of a node as a sans-IO state machine: its slots, client connections and peer links.
//!
//! The caller passes input in ([`Shard::received`], [`Shard::receive_batch`], [`Shard::control`],
//! ...), runs one iteration of the event loop ([`Shard::turn`]), and then collects the output:
//! bytes to send ([`Shard::next_with_output`], [`Shard::output`]), batches for sibling shards
//! ([`Shard::take_outbound`]), [`Shard::next_action`], and the time of the next turn
//! ([`Shard::deadline`]). A shard has no socket, clock or thread of its own: a thread drives it in
//! a node, and the simulator drives it in tests.
//!
//! Its parts are layered, and each may use the parts below it:
//!
//! | part | what it does |
//! |---|---|
//! | `server_commands` | answers commands about a connection, the node and the cluster |
//! | `clients`, `runtime`, `features` | one layer: parsing; forwarding and tasks; each protocol |
//! | `maintenance` | runs background work: elections, slot migration, expiry, statistics |
//! | `slots` | serves a request: holds or redirects it, or passes it to its feature |
//! | `features/*/leader` | each feature's part at a slot's leader |
//! | `replicas` | changes entries, replicates, and decides when a write is acknowledged |
//! | `peers` | owns the links to and from other nodes |
//! | `mesh` | buffers messages to the other shards of the node |
//! | `protocol` | declares the requests between shards, and their answers |
//!
//! A lower part never calls a higher one. It queues events, which the shard dispatches upward.

mod clients;
mod config;
mod context;
mod env;
pub(crate) mod features;
mod inbound;
mod maintenance;
mod mesh;
mod peers;
mod probe;
pub(crate) mod protocol;
mod replicas;
pub(crate) mod runtime;
mod server_commands;
mod slots;
mod startup;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod transport;
mod turn;

pub use crate::stats::calls::{CallResult, SharedCalls};
pub use crate::stats::counters::{Proto, SharedCounters};
pub use crate::stats::durations::{BOUNDS_MICROSECONDS, Path, SharedDurations};
pub use crate::stats::gauge::Gauge;
pub use clients::session::{ListenerKind, NewClient};
pub use config::{DerivedLimits, ShardConfig, WalConfig};
pub use context::control::{Action, Control};
pub use context::members::{Members, NodeView, PeerView, PollMembers, PollMode, TargetPlacement};
pub use context::settings::PlacementMode;
pub use context::settings::redis::RedisSettings;
pub use context::settings::text::normalize as normalize_setting;
pub use context::settings::{
    Acks, Atomicity, DEFAULT_SENTINEL_NAME, LeaderPlacement, ListenerSettings, PipelineOrder,
    ProtectedMode, StartupSettings,
};
pub(crate) use context::settings::{Setting, compared, storable};
pub use features::keyspace::migrate::target::{TARGET_CONNECTIONS_MAX, TargetRequest};
pub use maintenance::migration::budget::MigrationBudget;
pub use maintenance::scrub::DEFAULT_SCRUB_BYTES_PER_SECOND;
pub use mesh::batch::MeshBatch;
pub use mesh::work::{DEADLINE, LEADER_WAIT_MAX};
pub use peers::affinity::MovedLink;
pub use piccolo_command::script::timer::ScriptTime;
pub use probe::{Probe, SlotProbe};
pub(crate) use replicas::eviction::STAYS_FULL_ABOVE_PERCENT;
pub use slots::siblings::{NoSiblings, Sibling, Siblings};
pub use transport::ConnectionId;
pub use turn::busy::BusyResponder;

use std::net::SocketAddr;
use std::sync::Arc;

use piccolo_schema::slot_message::Route;
use piccolo_schema::time::{Moment, Now};
use piccolo_store::records::NotARecord;
use piccolo_wal::message::{Block, DiskStatus, ReplayBatch};
use piccolo_wal::replay::{Replay, Splitter};

use crate::interface::{ClusterView, Conditions};
use crate::stats::work::WorkTotals;
use clients::Clients;
use clients::batch::Batch;
use env::ShardEnv;
use inbound::{InboundBuffers, InboundHandler};
use maintenance::Maintenance;
use replicas::Replicas;
use replicas::partition::SlotPartition;
use server_commands::ServerCommands;
use slots::Slots;
use transport::ClientOrPeer;

/// A sample of the statistics of the process, for INFO and defragmentation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ProcessStats {
    /// The process id.
    pub id: u64,
    /// The resident memory, in bytes.
    pub resident_bytes: u64,
    /// The CPU time in user mode, in microseconds.
    pub user_micros: u64,
    /// The CPU time in the kernel, in microseconds.
    pub system_micros: u64,
}

/// One shard of a node.
#[derive(Debug)]
pub struct Shard {
    server_commands: ServerCommands,
    /// The client connections, with the forwarding of their commands and the order of replies.
    clients: Clients,
    /// The background work: elections, slot migration, expiry and statistics.
    maintenance: Maintenance,
    /// This shard's replicas of slots, and the routes to the leaders of all slots.
    slots: Slots,
    /// Peers, mesh and context, which are borrowed together.
    env: ShardEnv,
    /// Reusable buffers for client commands and for messages from other nodes.
    /// It is boxed, because each turn takes it out.
    command_batch: Option<Box<Batch>>,
    inbound_buffers: InboundBuffers,
    /// When the last periodic tick ran.
    last_tick: Moment,
    /// When the next one runs even without input.
    tick_deadline: Moment,
    /// The counts of commands and of changes to entries at the last tick.
    activity_at_last_tick: (u64, u64),
}

/// Configuration.
impl Shard {
    /// Creates a shard that belongs to no cluster yet.
    pub fn new(config: &ShardConfig, now: Now) -> Self {
        startup::create_shard(config, now)
    }

    /// Changes the fields that the table of settings declares.
    pub fn apply_settings(&mut self, settings: &StartupSettings) {
        settings.0.iter().for_each(|setting| self.env.context.change_setting(setting));
        self.env.context.publish_protected_mode();
        self.clients.on_settings_changed(&mut self.slots, &self.env);
    }

    /// Frees what only saves time: the backlogs for followers that lag, and the allocator's free
    /// pages. It visits every slot, so call it only when the process is short of memory.
    #[cold]
    pub fn release_memory(&mut self) {
        for group in self.slots.local_slots.iter_mut().filter_map(|slot| slot.group.as_mut()) {
            group.shrink_small_backlog();
        }
        self.slots.scratch.changes.records.shrink_to_fit();
        piccolo_store::allocator::release_free_memory();
    }

    /// Changes the node's limits on slot migration.
    pub fn set_migration_budget(&mut self, budget: MigrationBudget) {
        self.maintenance.migrations.set_budget(budget, self.env.context.shards);
    }

    /// Sets the current time. Call it before passing in the input that arrived at that time.
    pub fn set_now(&mut self, now: Now) {
        debug_assert!(now.moment >= self.env.context.now.moment);
        self.env.context.now = now;
        if self.env.context.is_cache() {
            self.slots.refresh_cache(&mut self.env);
        }
    }

    /// Stores the process's id, memory and CPU time for INFO, and adjusts a derived memory limit.
    pub fn set_process_stats(&mut self, stats: ProcessStats) {
        let process = &self.env.context.own_shared_counters().info().process;
        process.pid.set(stats.id);
        process.resident_bytes.set(stats.resident_bytes);
        process.user_micros.set(stats.user_micros);
        process.system_micros.set(stats.system_micros);
        self.env.context.adjust_derived_limit(stats.resident_bytes);
    }

    /// Whether the node is about to stop, and the shard has begun to close clients.
    pub fn is_stopping(&self) -> bool {
        self.env.context.pops_paused_at.is_some()
    }

    /// Whether the shard closes this client because the node has lost its quorum. The client may
    /// still be sending, which must not cost it the replies in its socket.
    pub fn is_closing_without_quorum(&self, connection_id: ConnectionId) -> bool {
        self.server_commands.quorum_loss.is_closing(connection_id)
    }

    /// How many pops of blocking commands may lose their elements if the process exits now.
    pub fn undelivered_pop_count(&self) -> usize {
        self.clients.undelivered_pop_count()
    }

    /// Removes and returns the oldest pending action.
    pub fn next_action(&mut self) -> Option<Action> {
        self.env.context.actions.pop_front()
    }

    /// Returns the routes of this shard's slots that were learned since the last call.
    pub fn take_routes(&mut self) -> Vec<Route> {
        std::mem::take(&mut self.slots.new_routes)
    }

    /// Returns a read-only view for tests and invariant checks.
    pub fn probe(&self) -> Probe<'_> {
        Probe {
            clients: &self.clients,
            maintenance: &self.maintenance,
            slots: &self.slots,
            env: &self.env,
        }
    }
}

/// The [interface](crate::interface) to the node.
impl Shard {
    /// Adopts the node's next view.
    pub fn set_view(&mut self, view: ClusterView) {
        self.set_conditions(view.conditions);
        self.env.peers.set_unstored(view.unstored_peers);
        self.env.context.retired_nodes = view.retired_nodes;
        self.maintenance.migrations.queue.is_paused = view.is_rebalancing_paused;
        if self.env.context.is_loading() {
            // Both are empty outside a cluster.
            (self.env.context.members, self.env.context.target) = (view.members, view.target);
            return;
        }
        if !Arc::ptr_eq(&view.members, &self.env.context.members) {
            self.set_members(view.members);
        }
        if !Arc::ptr_eq(&view.target, &self.env.context.target) {
            self.set_target(view.target);
        }
        self.dispatch_events();
    }

    /// Handles a control message from the node.
    pub fn control(&mut self, control: Control) {
        let Self { clients, slots, env, .. } = self;
        match control {
            Control::Enter { cluster, create } => {
                env.context.enter_cluster(cluster);
                env.context.raise_derived_limit_to_replayed_data();
                slots.finish_wal_replay(env, create);
                if create {
                    slots.create_all_slots(env);
                }
                slots.refresh_cache(env);
                features::cache::start(&env.context, &mut clients.connections.task_queue);
            }
            Control::Found(cluster) => {
                self.control(Control::Enter { cluster, create: true });
                self.slots.await_second_voter_in_all_slots(&self.env.context);
            }
            Control::Keys(keyring) => env.peers.set_keyring(&mut env.context, keyring),
            Control::Supported { by, epoch } => slots.on_lease_epoch_changed(env, by, epoch),
            Control::EndClients => {
                env.context.shutdown_began_at.get_or_insert(env.context.now.moment);
                clients.pause_or_resume_pops(slots, env);
                clients.close_all_gracefully(slots, env);
            }
        }
        self.dispatch_events();
    }

    /// Completes the report with what no job keeps current, and publishes it.
    fn report_tick(&mut self) {
        let (slots, context) = (&self.slots, &mut self.env.context);
        context.report.ticked_at = Some(context.now.moment);
        let totals = &context.counters.entry_and_byte_totals;
        context.report.held_keys = (totals.led() + totals.followed()) as u64;
        context.report.inactive_replicas = slots.inactive_replica_count();
        context.report.disk_fault_code = slots.feed.disk.as_ref().map_or(0, |it| it.fault_code());
        context.report.lacks_vote_space = slots.lacks_vote_space(context);
        context.report.is_out_of_memory = slots.is_out_of_memory(context);
        context.report.oom_errors = context.own_shared_counters().info().errors.out_of_memory.get();
        context.report.load.clone_from(&context.counters.key_sampler.slots.load);
        context.report.work =
            WorkTotals::of(&context.counters, &context.own_shared_counters().transactions);
        context.report.vetoes_home = context.settings.leader_placement == LeaderPlacement::Spread;
        context.report.is_followed = features::backup::leader::is_followed(slots);
        context.publish_report();
    }

    fn set_conditions(&mut self, conditions: Conditions) {
        let before = std::mem::replace(&mut self.env.context.conditions, conditions).disks;
        self.env.context.extend_earlier_grants();
        let disks = &self.env.context.conditions.disks;
        if *disks != before && (before.affect_slots() || disks.affect_slots()) {
            self.slots.mark_all_for_check(&self.env);
        }
    }

    fn set_members(&mut self, members: Arc<Members>) {
        let Self { server_commands, clients, maintenance, slots, env, .. } = self;
        let before = env.context.replace_members(members);
        env.context.extend_earlier_grants();
        maintenance.on_members_changed(slots, &env.context, &before);
        let Replicas { eviction, local_slots, .. } = &mut slots.replicas;
        eviction.evict_for_full_peers(&env.context, local_slots, &before);
        env.peers.sync_with_members(&mut env.context);
        slots.rebind_new_instances(env, &before);
        slots.marker_writer.on_members_changed(&env.context);
        slots.update_safeguards(&env.context);
        if slots.read_permits.are_in_use() {
            slots.read_permits.schedule_update();
        }
        server_commands.on_members_changed(env);
        clients.pause_or_resume_pops(slots, env);
    }

    fn set_target(&mut self, target: Arc<TargetPlacement>) {
        let Self { maintenance, slots, env, .. } = self;
        env.context.target = target;
        slots.update_safeguards(&env.context);
        maintenance.on_target_changed(slots, env);
    }
}

/// The write-ahead log (WAL).
impl Shard {
    /// Divides one pass over a WAL among the `shards` of a node, for [`Self::replay`].
    pub fn replay_splitter(shards: u16) -> Splitter {
        let partition = SlotPartition::new(0, shards);
        Splitter::new(shards, |slot| partition.shard_of(slot))
    }

    /// Replays the next items of the WAL. All items must be replayed before the shard enters its
    /// cluster.
    ///
    /// # Errors
    ///
    /// The items cannot be applied.
    pub fn replay(&mut self, items: &ReplayBatch) -> Result<(), NotARecord> {
        let replay = self.slots.feed.disk.as_mut().and_then(|disk| disk.replay.as_mut());
        replay.ok_or(NotARecord)?.apply_batch(items)
    }

    /// Keeps replay near the node's memory limit, by leaving slots to a later pass over the WAL.
    /// A caller that uses this after each batch must also use [`Self::end_replay_pass`].
    pub fn limit_replay_memory(&mut self) {
        if let Some(replay) = self.slots.feed.disk.as_mut().and_then(|it| it.replay.as_mut()) {
            self.env.context.limit_replay_memory(replay);
        }
    }

    /// Call at the end of the WAL. Returns whether the shard needs the whole WAL again.
    pub fn end_replay_pass(&mut self) -> bool {
        let replay = self.slots.feed.disk.as_mut().and_then(|disk| disk.replay.as_mut());
        replay.is_some_and(Replay::end_pass)
    }

    /// The highest replayed database with keys, if [`ShardConfig::locator`] excludes it.
    pub fn excluded_database(&self) -> Option<u8> {
        let count = self.env.context.locator.database_count()?;
        let last = self.slots.feed.disk.as_ref()?.replay.as_ref()?.last_database()?;
        Some(last.number()).filter(|it| *it >= count.get())
    }

    /// Handles a status report from the WAL writer: how much is durable, and any fault.
    pub fn on_disk_status(&mut self, status: DiskStatus) {
        self.slots.on_disk_status(&mut self.env, status);
        self.dispatch_events();
    }

    /// Returns the next WAL block to write. `all` is for shutdown: it first finishes the
    /// checkpoints of received snapshots and seals the buffer.
    #[inline]
    pub fn take_block(&mut self, all: bool) -> Option<Block> {
        if all {
            self.slots.seal_wal_for_shutdown(&mut self.env);
        }
        self.slots.feed.disk.as_mut()?.wal.take_block()
    }

    /// After a turn: the block that the caller should write before [`Self::finish_turn`], if any.
    #[inline]
    pub fn awaited_block_seq(&self) -> Option<u64> {
        self.slots.feed.disk.as_ref()?.wal.awaited_block_seq()
    }
}

/// The connections to the targets of MIGRATE.
impl Shard {
    /// Returns a request, and the index of its connection, which has one request at a time.
    #[inline]
    pub fn next_target_request(&mut self) -> Option<(usize, TargetRequest)> {
        self.clients.migrate_targets.requests.pop()
    }

    /// Passes in the answer to the request of a connection.
    pub fn on_target_answer(&mut self, connection_index: usize, answer: &[u8]) {
        if let Some(task) = self.clients.migrate_targets.task_by_connection[connection_index] {
            self.clients.connections.task_queue.push_shard_answer(task, answer.to_vec());
        }
    }
}

/// Connections and sibling shards.
impl Shard {
    /// Registers a new client connection. Its first commands may follow.
    pub fn accept(&mut self, new_client: NewClient) -> ConnectionId {
        self.clients.update_registers(&mut self.slots, &mut self.env);
        self.clients.accept(&mut self.env.context, new_client)
    }

    /// Registers a new client of the Sentinel port, which has only the commands of a Sentinel. Its
    /// `door` must be [`ListenerKind::Client`].
    pub fn accept_at_sentinel_port(&mut self, new_client: NewClient) -> ConnectionId {
        self.clients.update_registers(&mut self.slots, &mut self.env);
        self.clients.accept_at_sentinel_port(&mut self.env.context, new_client)
    }

    /// Registers a new client of the Unix socket at `path`. Its addresses must be on loopback, and
    /// the local one has the port that INFO reports.
    pub fn accept_at_unix_socket(&mut self, new_client: NewClient, path: Arc<str>) -> ConnectionId {
        let connection_id = self.accept(new_client);
        if let Some(session) = self.clients.connections.session(connection_id) {
            session.info.unix_socket = Some(path);
        }
        connection_id
    }

    /// Logs a client in as the `user` that its verified certificate names. Call it before passing
    /// in any of the client's input.
    pub fn authenticate_by_certificate(&mut self, connection_id: ConnectionId, user: &[u8]) {
        self.clients.update_registers(&mut self.slots, &mut self.env);
        if let Some(session) = self.clients.connections.session(connection_id) {
            session.set_certificate_user(&self.env.context, user);
        }
    }

    /// Registers a connection of this process that loads keys. It may run every command.
    pub fn accept_loader(&mut self, new_client: NewClient) -> ConnectionId {
        let connection_id = self.accept(new_client);
        if let Some(session) = self.clients.connections.session(connection_id) {
            session.log_in_as_loader();
        }
        connection_id
    }

    /// Registers a new client that has no socket.
    pub fn accept_client(
        &mut self,
        address: SocketAddr,
        listener_kind: ListenerKind,
    ) -> ConnectionId {
        self.accept(NewClient {
            address,
            local: ([0; 4], 0).into(),
            door: listener_kind,
            descriptor: -1,
        })
    }

    /// Registers a link that a peer opened. The peer's hello follows.
    pub fn accept_link(&mut self) -> ConnectionId {
        self.env.peers.accept(&mut self.env.context)
    }

    /// Removes a link that has just completed its handshake, if a sibling owns the slots of its
    /// sender. A caller that can move sockets calls this after each [`Self::received`] of a link.
    #[inline]
    pub fn take_link_to_move(&mut self, connection_id: ConnectionId) -> Option<MovedLink> {
        self.env.peers.take_link_to_move(connection_id)
    }

    /// Registers a link from a sibling. Returns `None` if this shard has yet to enter the cluster:
    /// the caller then closes the socket, and the peer connects again.
    pub fn adopt_link(&mut self, link: MovedLink) -> Option<ConnectionId> {
        (!self.env.context.is_loading()).then(|| self.env.peers.adopt(link))
    }

    /// Makes a new client keep less memory while it is idle, to make up for its TLS session.
    pub fn keep_small_buffers(&mut self, connection_id: ConnectionId) {
        self.clients.connections.keep_small_buffers(connection_id);
    }

    /// Reports that the connection requested by an [`Action::Connect`] is established.
    pub fn connected(&mut self, connection_id: ConnectionId) {
        self.env.peers.on_connected(connection_id);
    }

    /// How many more bytes the shard accepts from a connection right now.
    pub fn read_capacity(&mut self, connection_id: ConnectionId) -> usize {
        match connection_id.remote_kind() {
            ClientOrPeer::Client => self.clients.read_limit(&self.env.context, connection_id),
            ClientOrPeer::Peer => self.env.peers.read_limit(connection_id),
        }
    }

    /// Passes in bytes that were read from a connection.
    pub fn received(&mut self, connection_id: ConnectionId, bytes: &[u8]) {
        match connection_id.remote_kind() {
            ClientOrPeer::Client => {
                self.clients.on_received(&mut self.env.context, connection_id, bytes);
            }
            ClientOrPeer::Peer => {
                self.with_peer_message_handler(|inbound| inbound.read_link(connection_id, bytes));
            }
        }
    }

    /// Saves the copy of [`Self::received`] while a client sends large commands: `read` appends to
    /// the connection's own buffer, within its spare capacity. Otherwise returns `None` without
    /// calling `read`. [`Self::read_capacity`] must not be zero.
    pub fn receive_directly<R>(
        &mut self,
        connection_id: ConnectionId,
        read: impl FnOnce(&mut Vec<u8>) -> R,
    ) -> Option<R> {
        self.clients.receive_directly(&mut self.env.context, connection_id, read)
    }

    /// Reports EOF on a connection. Returns true if the caller should close it now; otherwise the
    /// shard first answers the commands that it has received.
    pub fn received_eof(&mut self, connection_id: ConnectionId) -> bool {
        match connection_id.remote_kind() {
            ClientOrPeer::Client => self.clients.on_client_eof(&mut self.env, connection_id),
            ClientOrPeer::Peer => self.env.peers.on_eof(connection_id),
        }
        self.clients.connections.get(connection_id).is_none()
    }

    /// Whether the caller should report EOF as soon as the other side has closed, even while
    /// [`Self::read_capacity`] is zero. An element must not be popped for such a client.
    pub fn wants_early_eof(&self, connection_id: ConnectionId) -> bool {
        self.clients.is_gone_at_eof(connection_id)
    }

    /// Reports that a connection is closed, by either side. The complete commands that a client has
    /// sent are still executed.
    pub fn closed(&mut self, connection_id: ConnectionId) {
        match connection_id.remote_kind() {
            ClientOrPeer::Client => self.clients.on_socket_closed(&mut self.env, connection_id),
            ClientOrPeer::Peer => self.env.peers.on_closed(connection_id),
        }
        self.dispatch_events();
    }

    /// Returns the next connection with bytes to send, each one once. The caller sends them. Peer
    /// links come first, so that other nodes can work while clients are written to.
    #[inline]
    pub fn next_with_output(&mut self) -> Option<ConnectionId> {
        match self.env.peers.pop_link_with_output() {
            None => self.clients.next_with_output(self.env.context.now.moment),
            link => link,
        }
    }

    /// The next bytes to send on a connection. More may follow once these are sent.
    pub fn output(&self, connection_id: ConnectionId) -> &[u8] {
        match connection_id.remote_kind() {
            ClientOrPeer::Client => self
                .clients
                .connections
                .get(connection_id)
                .filter(|client| !client.awaits_wal_write)
                .map_or(&[], |client| client.outbox.next_unsent_slice()),
            ClientOrPeer::Peer => self.env.peers.output(connection_id),
        }
    }

    /// Promises that the caller sends a client's [`Self::output_slices`] in one write. Shorter
    /// values are then worth sending without a copy.
    pub fn use_vectored_writes(&mut self, connection_id: ConnectionId) {
        if let Some(client) = self.clients.connections.table.get_mut(connection_id) {
            client.outbox.has_vectored_writes = true;
        }
    }

    /// [`Self::output`], and up to two slices that follow it. Empty slices come last. Each slice
    /// needs its own call of [`Self::sent`].
    #[inline]
    pub fn output_slices(&self, connection_id: ConnectionId) -> [&[u8]; 3] {
        match self.clients.connections.get(connection_id).filter(|it| !it.awaits_wal_write) {
            Some(client) => client.outbox.next_unsent_slices(),
            None => [self.output(connection_id), &[], &[]],
        }
    }

    /// Reports that `bytes` of the output were sent. Returns true if the caller should close the
    /// connection now, because its last reply is out.
    pub fn sent(&mut self, connection_id: ConnectionId, bytes: usize) -> bool {
        match connection_id.remote_kind() {
            ClientOrPeer::Client => {
                self.clients.on_sent(&mut self.env.context, connection_id, bytes)
            }
            ClientOrPeer::Peer => {
                self.env.peers.on_sent(&mut self.env.context, connection_id, bytes)
            }
        }
    }

    /// Handles a batch from a sibling shard.
    #[inline(never)] // tests/bench/growth finds it by name.
    pub fn receive_batch(&mut self, from: u16, batch: MeshBatch) {
        self.with_peer_message_handler(|inbound| inbound.receive_batch(from, batch));
    }

    /// Returns the pending batch for a sibling shard, if any.
    pub fn take_outbound(&mut self, to: u16) -> Option<MeshBatch> {
        self.env.mesh.take_outbound(to)
    }

    /// The siblings for which [`Self::take_outbound`] may have a batch. Taking one leaves the
    /// siblings before it in their places.
    #[inline]
    pub fn outbound_siblings(&mut self) -> &[u16] {
        self.env.mesh.recipients()
    }

    /// Lends this shard to a sibling's fast path, between two of its own turns.
    #[inline]
    pub fn as_sibling(&mut self) -> Sibling<'_> {
        Sibling { slots: &mut self.slots, context: &mut self.env.context }
    }

    /// Runs `handle` with the handler for peer and sibling messages, then dispatches queued events.
    #[inline(never)]
    fn with_peer_message_handler(&mut self, handle: impl FnOnce(&mut InboundHandler<'_>)) {
        let Self {
            server_commands,
            clients,
            maintenance,
            slots,
            env,
            inbound_buffers: buffers,
            ..
        } = self;
        handle(&mut InboundHandler { server_commands, clients, maintenance, slots, env, buffers });
        if !slots.server_requests.is_empty() {
            server_commands.run_peer_requests(clients, slots, env);
        }
        self.dispatch_events();
    }
}
