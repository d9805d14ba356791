//! Client connections: parsing commands, forwarding them, and keeping replies in order.
//!
//! Commands are [parsed](parse) into a [batch]. Those on the [fast path](fast_path) run at once.
//! Any other command is [dispatched](dispatch): it reserves a position in the
//! [reply order](reply_order), is forwarded to the leader of its slot or becomes a task of the
//! [runtime](super::runtime), and has its reply [delivered](delivery) when the answer arrives.
//! [`backpressure`] lists the limits on clients.

pub(crate) mod activity;
pub(crate) mod backpressure;
pub(crate) mod batch;
pub(crate) mod client_list;
pub(crate) mod connection;
mod cork;
pub(crate) mod delivery;
pub(crate) mod dispatch;
mod draining;
mod failure;
pub(crate) mod fast_path;
mod held_output;
mod idle;
pub(crate) mod lending;
mod memory_release;
mod monitors;
mod native;
pub(crate) mod parse;
mod prefetch;
mod protected_mode;
pub(crate) mod reply_order;
pub(crate) mod session;
pub(crate) mod topology;
mod writes;

use std::collections::BTreeSet;
use std::time::Duration;

use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;
use piccolo_store::allocator;

use crate::shard::context::Context;
use crate::shard::context::control::Action;
use crate::shard::env::ShardEnv;
use crate::shard::features::blocking::returns::overdue_readers;
use crate::shard::features::keyspace::migrate::connections::TargetConnections;
use crate::shard::features::keyspace::split::dispatch::FastPathParts;
use crate::shard::features::messaging::Messaging;
use crate::shard::features::messaging::leader::tick_standing_requests;
use crate::shard::features::pubsub::leader::send_overdue_transfers;
use crate::shard::features::registers::RegisterDriver;
use crate::shard::features::settings::SettingsState;
use crate::shard::features::transactions::coordinator::attempt::guesses::Guesses;
use crate::shard::features::transactions::coordinator::queues::Queues;
use crate::shard::features::transactions::coordinator::submit::HotSlots;
use crate::shard::features::transactions::leader::Unresolved;
use crate::shard::features::users::authority::OrphanedAuthorities;
use crate::shard::features::users::login::Credentials;
use crate::shard::mesh::shard_request::TaskId;
use crate::shard::runtime::forwarding::Forwarder;
use crate::shard::runtime::io::ShardIo;
use crate::shard::runtime::quiescence::Awaited;
use crate::shard::slots::Slots;
use crate::shard::transport::ConnectionId;
use crate::stats::client_limits::ClientLimit;
use crate::stats::counters::SharedCounters;
use backpressure::Backpressure;
use backpressure::budget::ClientMemoryBudget;
use backpressure::slow_clients;
use connection::Connections;
use cork::Corks;
use native::NativeInputHandler;
use session::{NewClient, Session};

/// Time between two checks for unused capacity: long, so that steady load seldom reallocates.
pub(crate) const SHRINK_INTERVAL: Duration = Duration::from_secs(5);

/// The clients of one shard. Its methods coordinate its parts.
#[derive(Debug)]
pub(crate) struct Clients {
    pub(crate) connections: Connections,
    pub(crate) backpressure: Backpressure,
    pub(crate) forwarder: Forwarder,
    /// Pub/Sub, blocking commands and client tracking.
    pub(crate) messaging: Box<Messaging>,
    pub(crate) registers: RegisterDriver,
    pub(crate) settings: Box<SettingsState>,
    /// The clients that listen with MONITOR.
    monitors: Vec<ConnectionId>,
    pub(crate) fast_path_parts: Box<FastPathParts>,
    /// Tasks that wait for the shard's lease on the function libraries.
    pub(crate) library_waiters: Vec<TaskId>,
    pub(crate) migrate_targets: Box<TargetConnections>,
    /// The slots to whose leaders coordinators submit their transactions.
    pub(crate) hot_slots: HotSlots,
    /// What coordinators expect the calls of scripts to reply.
    pub(crate) guesses: Guesses,
    /// The transactions that were submitted to this shard.
    pub(crate) submissions: Box<Queues>,
    /// Reused for each fast-path reply that has to wait behind a pending one.
    reply_buffer: Vec<u8>,
    /// The connections whose output waits briefly, so that the next reply shares its write.
    corked_connections: Corks,
    /// The clients whose socket is closed, but whose commands are not all executed.
    draining: BTreeSet<ConnectionId>,
    pub(crate) orphaned_authorities: OrphanedAuthorities,
    /// When unused capacity was last freed.
    buffers_shrunk_at: Moment,
    idleness_checked_at: Moment,
}

/// Input and output of connections.
impl Clients {
    pub(crate) fn new(context: &Context) -> Self {
        Self {
            connections: Connections::new(
                ClientMemoryBudget::new(context.shared.clone(), context.index),
                context.own_shared_counters().info().errors.clone(),
            ),
            backpressure: Backpressure::new(context.shards),
            forwarder: Forwarder::default(),
            messaging: Box::default(),
            registers: RegisterDriver::default(),
            settings: Box::default(),
            monitors: Vec::new(),
            fast_path_parts: Box::default(),
            library_waiters: Vec::new(),
            migrate_targets: Box::default(),
            hot_slots: HotSlots::default(),
            guesses: Guesses::default(),
            submissions: Box::default(),
            reply_buffer: Vec::new(),
            corked_connections: Corks::default(),
            draining: BTreeSet::new(),
            orphaned_authorities: OrphanedAuthorities::default(),
            buffers_shrunk_at: context.now.moment,
            idleness_checked_at: context.now.moment,
        }
    }

    /// Registers a new client. Its first commands may follow.
    pub(crate) fn accept(&mut self, context: &mut Context, new_client: NewClient) -> ConnectionId {
        let session = Self::new_session(context, new_client);
        self.open_or_deny(context, session)
    }

    pub(crate) fn accept_at_sentinel_port(
        &mut self,
        context: &mut Context,
        new_client: NewClient,
    ) -> ConnectionId {
        let mut session = Self::new_session(context, new_client);
        session.is_at_sentinel_port = true;
        self.open_or_deny(context, session)
    }

    /// Counts a new client, and gives it an id and the default user.
    fn new_session(context: &mut Context, new_client: NewClient) -> Session {
        context.counters.connections_accepted += 1;
        context.counters.open_client_connections += 1;
        // A tag of the node keeps CLIENT UNBLOCK and REDIRECT from finding a client of another node
        // under the same id. The id stays below 2^53, which JavaScript can represent.
        let tag = context.me.0 as u64 & 0xf_ffff << 32;
        let id = tag + SharedCounters::next_client_id(&context.shared);
        let mut session = Session::new(id, new_client, &context.settings, context.now.moment);
        session.set_credentials(&context.users, Credentials::Implicit);
        session
    }

    /// Appends received bytes to a connection's inbox and marks it ready. The input of a client
    /// that was cut off is only counted.
    #[inline]
    pub(crate) fn on_received(
        &mut self,
        context: &mut Context,
        connection_id: ConnectionId,
        bytes: &[u8],
    ) {
        let Some(connection) = self.connections.get_mut(connection_id) else { return };
        context.counters.received_bytes[connection.proto() as usize] += bytes.len() as u64;
        if connection.cut_off_at.is_some() {
            return;
        }
        connection.inbox.extend(bytes);
        connection.session.received_bytes += bytes.len() as u64;
        if connection.session.not_reading_since.is_some() && connection.excess_input_bytes() > 0 {
            // A client that is still writing a long pipeline has not stalled.
            connection.session.not_reading_since = Some(context.now.moment);
            self.connections.update_charge(connection_id);
        }
        self.connections.mark_ready(connection_id);
    }

    /// As [`Self::on_received`] for what `read` appends to the inbox, if that takes a direct read.
    pub(crate) fn receive_directly<R>(
        &mut self,
        context: &mut Context,
        connection_id: ConnectionId,
        read: impl FnOnce(&mut Vec<u8>) -> R,
    ) -> Option<R> {
        let connection = self.connections.get_mut(connection_id)?;
        if connection.cut_off_at.is_some() || connection.session.not_reading_since.is_some() {
            return None;
        }
        let before = connection.inbox.len();
        let result = read(connection.inbox.direct_read_buffer()?);
        connection.inbox.end_direct_read();
        let bytes = connection.inbox.len() - before;
        context.counters.received_bytes[connection.proto() as usize] += bytes as u64;
        connection.session.received_bytes += bytes as u64;
        // Even without new bytes: the parser tells the inbox again what to expect.
        self.connections.mark_ready(connection_id);
        Some(result)
    }

    /// The next connection with output that is not corked. Each connection is returned once.
    #[inline]
    pub(crate) fn next_with_output(&mut self, now: Moment) -> Option<ConnectionId> {
        self.corked_connections.next_to_write(&mut self.connections, now)
    }

    /// Records that `bytes` of a connection's output were sent, and resumes what waited for space
    /// in its outbox. Returns true if its last reply is sent and it must be closed now.
    #[inline]
    pub(crate) fn on_sent(
        &mut self,
        context: &mut Context,
        connection_id: ConnectionId,
        bytes: usize,
    ) -> bool {
        let Some(connection) = self.connections.table.get_mut(connection_id) else { return false };
        let (was_full, whole) =
            (connection.outbox.is_full(), connection.outbox.next_unsent_slice().len() == bytes);
        connection.on_sent(bytes, context.now.moment);
        context.counters.sent_bytes[connection.proto() as usize] += bytes as u64;
        if connection.should_fetch_long_reply() {
            self.connections.long_reply_fetches_due.push(connection_id);
        }
        let (is_finished, is_counted) =
            (connection.is_finished(), connection.memory_budget_charge.is_some());
        let has_next_chunk = whole && connection.outbox.unsent_bytes() > 0;
        if was_full && !connection.outbox.is_full() {
            self.connections.mark_ready(connection_id);
        }
        if is_counted {
            self.connections.update_charge(connection_id);
        }
        if has_next_chunk {
            self.connections.mark_dirty(connection_id);
        }
        is_finished
    }

    /// Handles EOF from a client. A blocked client counts as gone, and so does one with popped
    /// elements in its outbox. Writing to its socket might succeed, and lose them.
    pub(crate) fn on_client_eof(&mut self, env: &mut ShardEnv, connection_id: ConnectionId) {
        let Connections { table, task_queue, .. } = &mut self.connections;
        let Some(session) = table.get_mut(connection_id).map(|it| &mut it.session) else { return };
        if session.unsent_pops.is_some() {
            return self.on_closed(env, connection_id);
        }
        if let Some(to) = self.messaging.abandon_blocking_command(task_queue, session) {
            self.connections.close_after_replies(connection_id);
            self.connections.deliver(&mut env.context, to, b"");
        }
        self.on_eof(connection_id);
    }

    /// Whether a client counts as gone as soon as it has closed its side, even if the shard has not
    /// read all its input.
    pub(crate) fn is_gone_at_eof(&self, connection_id: ConnectionId) -> bool {
        self.connections.get(connection_id).is_some_and(|connection| connection.is_blocked)
    }

    /// Reads no more from a client: its commands are still answered, then the connection is closed.
    fn on_eof(&mut self, connection_id: ConnectionId) {
        if let Some(connection) = self.connections.get_mut(connection_id) {
            connection.eof_received = true;
        }
        self.connections.mark_dirty(connection_id);
    }

    /// Stops reading from all clients, answers the commands received, and then closes each
    /// connection between two replies. Native clients are notified and retry the remaining requests
    /// on another node. Redis clients are not, because they would pass the error on to the user.
    pub(crate) fn close_all_gracefully(&mut self, slots: &mut Slots, env: &mut ShardEnv) {
        self.backpressure.unpause(&mut self.connections, &env.context);
        let (messaging, mut io) = self.messaging_with_io(slots, env);
        messaging.begin_shutdown(&mut io);
        let clients: Vec<ConnectionId> =
            self.connections.iter().map(|connection| connection.id).collect();
        for connection_id in clients {
            if !self.native_input_handler(slots, env, connection_id).notify_client_node_is_leaving()
            {
                self.on_eof(connection_id);
            }
        }
    }

    /// Closes a RESP client once its running commands are answered: clients repeat an unanswered
    /// write. A blocking command gets no reply, and what it has popped is put back.
    pub(crate) fn close_after_running_commands(
        &mut self,
        env: &mut ShardEnv,
        client: ConnectionId,
    ) {
        let Connections { table, task_queue, .. } = &mut self.connections;
        let Some(connection) = table.get_mut(client) else { return };
        connection.session.replies.on_quorum_lost();
        if connection.awaits_unpause() {
            // The command that waits is still in the inbox.
            return self.on_eof(client);
        }
        let blocked = self.messaging.abandon_blocking_command(task_queue, &mut connection.session);
        self.connections.close_after_replies(client);
        if let Some(to) = blocked {
            self.connections.deliver(&mut env.context, to, b"");
        }
    }

    /// Closes a connection from this side. Its transactions abort, unless they may have committed.
    pub(crate) fn disconnect(&mut self, env: &mut ShardEnv, connection_id: ConnectionId) {
        self.connections.get(connection_id).inspect(|it| it.session.end_authority());
        env.context.actions.push_back(Action::Close(connection_id));
        self.on_closed(env, connection_id);
    }

    /// Cleans up after a connection was closed by either side. Its writing tasks keep running, and
    /// long replies offered for it are declined.
    pub(crate) fn on_closed(&mut self, env: &mut ShardEnv, connection_id: ConnectionId) {
        // An administrator may yet delete the user, or pause the node.
        self.add_earlier_commands(connection_id, Awaited::Writes, env.context.now.moment);
        let Some(mut connection) = self.connections.close(connection_id) else { return };
        self.orphaned_authorities.add(&connection.session);
        self.backpressure.input_limiter.remove(connection_id);
        self.messaging.on_closed(
            &mut self.connections.task_queue,
            connection_id,
            &mut connection.session,
        );
        // Before the number of clients falls, or the process could exit in between.
        self.messaging.publish_unfinished_pops(&env.context);
        self.forwarder.decline_long_reply_offers(env, &connection.session.replies);
        self.connections.task_queue.adopt_orphans(connection_id, &mut connection.session.replies);
        let Context { slowlog, counters, .. } = &mut env.context;
        slowlog.on_client_closed(connection_id, || connection.last_command());
        counters.open_client_connections -= 1;
        counters.native_connections -= u64::from(connection.session.native.is_some());
    }
}

/// The phases of a turn.
impl Clients {
    /// Resumes tasks that yielded, and ends corks and a pause whose time is up.
    #[inline]
    pub(crate) fn begin_turn(&mut self, context: &Context) {
        self.connections.task_queue.begin_turn(context.now.moment);
        self.corked_connections.expire(&mut self.connections, context.now.moment);
        self.backpressure.expire_pause(&mut self.connections, context);
    }

    /// Processes the input of a native client.
    #[inline]
    pub(crate) fn process_native_input(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        connection_id: ConnectionId,
    ) {
        self.native_input_handler(slots, env, connection_id).run();
    }

    #[inline]
    fn native_input_handler<'a>(
        &'a mut self,
        slots: &'a mut Slots,
        env: &'a mut ShardEnv,
        connection_id: ConnectionId,
    ) -> NativeInputHandler<'a> {
        let Self { connections, backpressure, forwarder, .. } = self;
        NativeInputHandler { connection_id, connections, backpressure, forwarder, slots, env }
    }

    /// Starts a task for each intent or decision that has waited too long for its coordinator.
    pub(crate) fn resolve_transactions(&mut self, unresolved: Vec<Unresolved>) {
        for it in unresolved {
            self.connections.task_queue.spawn(|| it.resolve());
        }
    }

    /// Disconnects clients that are idle, do not read, send too slowly, or use too much memory.
    /// Also publishes the number of paused clients, and frees unused capacity.
    pub(crate) fn tick(&mut self, slots: &Slots, env: &mut ShardEnv) {
        let now = env.context.now.moment;
        let active = self.connections.active_ids();
        self.cut_off_stalled_readers(&active, env);
        let clients = active.iter().filter_map(|id| self.connections.get(*id));
        let paused = clients.filter(|client| client.awaits_unpause()).count();
        env.context.own_shared_counters().info().paused_clients.set(paused as u64);
        if let Some(connection_id) = self.tick_long_commands(&env.context) {
            let why = "sends a large command too slowly while other clients wait";
            self.disconnect_slow_client(env, connection_id, why);
        }
        if now.since(self.buffers_shrunk_at) >= SHRINK_INTERVAL {
            self.buffers_shrunk_at = now;
            self.forwarder.shrink();
            self.connections.task_queue.shrink();
        }
        self.close_idle_clients(&active, env);
        self.remove_ended_commands();
        self.orphaned_authorities.remove_unused();
        self.connections.check_soft_output_limits(now);
        self.connections.budget.release.on_tracking_bytes(env.context.counters.tracking_bytes);
        self.enforce_budget_among(&active, slots, env);
        for warning in env.context.own_shared_counters().client_limits.take_new_warnings(now) {
            env.context.warn(warning);
        }
        if env.context.is_monitored {
            self.update_monitors(env);
        }
        if !env.context.users.is_confirmed {
            self.tick_without_user_lease(env);
        }
    }

    /// Writes the turn's batched replies, enforces the memory budget, and publishes the number of
    /// pending requests.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "every turn calls it, and it has a second caller")]
    pub(crate) fn end_turn(&mut self, slots: &Slots, env: &mut ShardEnv) {
        if !self.connections.with_unwritten_native_replies.is_empty() {
            self.connections.write_native_replies();
        }
        if !self.draining.is_empty() {
            self.drain_closed_clients(env);
        }
        self.enforce_budget_if_overdrawn(slots, env);
        env.context.own_shared_counters().asking.set(self.forwarder.pending_count() as u64);
    }

    /// When the next turn is due even if no input arrives.
    pub(crate) fn deadline(&self, now: Moment) -> Moment {
        let Self { connections, backpressure, forwarder, corked_connections, .. } = self;
        if connections.has_ready()
            || !connections.long_reply_fetches_due.is_empty()
            || !connections.deferred_commands_due.is_empty()
        {
            return now;
        }
        let deadline = backpressure.deadline().min(self.registers.deadline());
        let deadline = deadline.min(connections.task_queue.deadline(now));
        deadline.min(corked_connections.deadline()).min(forwarder.deadline())
    }
}

/// [`Messaging`].
impl Clients {
    /// The parts of the shard that send requests and replies.
    pub(crate) fn io<'a>(&'a mut self, slots: &'a mut Slots, env: &'a mut ShardEnv) -> ShardIo<'a> {
        self.messaging_with_io(slots, env).1
    }

    /// Splits the borrow: the messaging state, and the parts of the shard through which it sends.
    pub(crate) fn messaging_with_io<'a>(
        &'a mut self,
        slots: &'a mut Slots,
        env: &'a mut ShardEnv,
    ) -> (&'a mut Messaging, ShardIo<'a>) {
        let Self { connections, forwarder, messaging, .. } = self;
        (messaging, ShardIo { connections, forwarder, slots, env })
    }

    /// Does the work of messaging, and disconnects the clients that cannot get further pushes.
    #[inline(never)]
    pub(crate) fn run_messaging(&mut self, slots: &mut Slots, env: &mut ShardEnv) {
        if env.context.uses_functions {
            self.exchange_library_messages(slots, env);
        }
        if self.messaging.pushes_held_until.is_some() {
            return;
        }
        slots.renew_turn_budget();
        loop {
            let (messaging, mut io) = self.messaging_with_io(slots, env);
            messaging.run_round(&mut io);
            self.run_tasks(slots, env);
            let has_work = self.messaging.has_work(slots) || env.mesh.has_own_answers();
            if !has_work || slots.is_turn_budget_exhausted() {
                break;
            }
        }
        let (messaging, mut io) = self.messaging_with_io(slots, env);
        messaging.publish_gauges(&mut io);
        let mut missed_count = 0;
        while let Some(client) = self.messaging.pop_disconnect() {
            if self.connections.get(client).is_some() {
                missed_count += 1;
                self.disconnect(env, client);
            }
        }
        if missed_count > 0 {
            let total = &env.context.own_shared_counters().messaging.closed_after_missed_message;
            total.set(total.get() + missed_count);
            env.context.warn(format!(
                "closed {missed_count} subscribers or tracking clients: they may have missed a \
                 message"
            ));
        }
    }

    /// The periodic checks of messaging. `silent` are the nodes that have just become silent.
    pub(crate) fn tick_messaging(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        silent: &[NodeId],
    ) {
        tick_standing_requests(slots, env, silent);
        send_overdue_transfers(slots, env);
        for node in silent {
            self.forwarder.direct.cancel_all_at(
                slots,
                env,
                &mut self.connections.task_queue,
                *node,
            );
        }
        for connection_id in overdue_readers(&self.connections, &env.context) {
            self.disconnect(env, connection_id);
        }
        let (messaging, mut io) = self.messaging_with_io(slots, env);
        messaging.tick(&mut io);
    }

    /// Pauses the blocking commands that pop if the node is about to stop, and otherwise resumes
    /// them. While they are paused, their clients are disconnected, and so turn to another node.
    pub(crate) fn pause_or_resume_pops(&mut self, slots: &mut Slots, env: &mut ShardEnv) {
        let Context { pops_paused_at, shutdown_began_at, members, now, .. } = &mut env.context;
        let must_pause = members.is_about_to_depart || shutdown_began_at.is_some();
        if must_pause == pops_paused_at.is_some() {
            return;
        }
        *pops_paused_at = must_pause.then_some(now.moment);
        let (messaging, mut io) = self.messaging_with_io(slots, env);
        messaging.on_pops_paused_or_resumed(&mut io);
    }

    /// The pops whose elements are neither written to a client nor back in their key.
    pub(crate) fn undelivered_pop_count(&self) -> usize {
        self.messaging.undelivered_pop_count(&self.connections)
    }

    /// When messaging needs a turn.
    pub(crate) fn messaging_deadline(&self, slots: &Slots, now: Moment) -> Moment {
        let has_work = self.messaging.pushes_held_until.is_none() && self.messaging.has_work(slots);
        if has_work || !slots.library_leases.inbox.is_empty() { now } else { Moment::NEVER }
    }
}

/// Disconnecting [slow clients](slow_clients).
impl Clients {
    /// Enforces the budget at once if a client's memory grew while the budget was exhausted.
    #[inline]
    pub(crate) fn enforce_budget_if_overdrawn(&mut self, slots: &Slots, env: &mut ShardEnv) {
        if self.connections.budget.is_overdrawn {
            self.enforce_budget(slots, env);
        }
    }

    #[cold]
    fn enforce_budget(&mut self, slots: &Slots, env: &mut ShardEnv) {
        self.enforce_budget_among(&self.connections.active_ids(), slots, env);
    }

    /// Disconnects the `active` clients with the most unread bytes until all clients fit the memory
    /// budget. Then returns freed memory to the OS, if that is due.
    fn enforce_budget_among(&mut self, active: &[ConnectionId], slots: &Slots, env: &mut ShardEnv) {
        self.disconnect_at_output_limit(env);
        // Recount after each disconnect: shared values are then charged to the other clients.
        while let Some((connection_id, why)) = slow_clients::client_to_disconnect_for_budget(
            &mut self.connections,
            active,
            &env.context,
        ) {
            self.connections.report_limit(&env.context, connection_id, ClientLimit::BufferBudget);
            self.disconnect_slow_client(env, connection_id, &why);
        }
        // The recount may have found more.
        self.disconnect_at_output_limit(env);
        // Flushed tables are freed lazily: wait for that before returning memory to the OS.
        let entry_bytes = env.context.counters.entry_and_byte_totals.bytes();
        if !slots.has_dropped_tables()
            && self.connections.budget.release.is_due(entry_bytes, env.context.now.moment)
        {
            allocator::release_free_memory();
        }
    }

    /// Disconnects a client, logs `why` as a warning, and counts it as a slow client.
    fn disconnect_slow_client(
        &mut self,
        env: &mut ShardEnv,
        connection_id: ConnectionId,
        why: &str,
    ) {
        if let Some(connection) = self.connections.get(connection_id) {
            slow_clients::report_disconnect(&mut env.context, connection, why);
            self.disconnect(env, connection_id);
        }
    }
}
