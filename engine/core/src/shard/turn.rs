//! One turn of the shard's event loop: the order of its phases, and the execution of client
//! commands.

pub(super) mod busy;
mod dispatch;

use std::ops::ControlFlow;
use std::time::Duration;

use piccolo_resp::{Args, Span};
use piccolo_schema::time::Moment;

use crate::shard::Shard;
use crate::shard::clients::batch::{Batch, KeyLocation, ParsedCommand};
use crate::shard::clients::connection::Connection;
use crate::shard::clients::dispatch::{DispatchResult, Invocation};
use crate::shard::clients::fast_path::run_fast_path;
use crate::shard::clients::{Clients, activity};
use crate::shard::context::{Context, TICK_INTERVAL};
use crate::shard::env::ShardEnv;
use crate::shard::features::messaging::leader::drop_standing_requests_of_link;
use crate::shard::features::watchers::polls::{drop_idle_history, wake_waiting_polls};
use crate::shard::features::{disk_probes, read_only, settings};
use crate::shard::mesh::shard_request::ShardRequest;
use crate::shard::peers::LinkEvent;
use crate::shard::peers::silence::LivenessChanges;
use crate::shard::runtime::forwarding::direct::send_unanswered;
use crate::shard::slots::siblings::{NoSiblings, Siblings};
use crate::shard::transport::ConnectionId;
use crate::stats::durations::Path;

/// Delay before writes that wait for the disk are tried again.
const DISK_BACKPRESSURE_RETRY_DELAY: Duration = Duration::from_millis(5);
/// The longest time between the ticks of an idle shard in a large cluster.
const IDLE_TICK_INTERVAL: Duration = Duration::from_millis(250);
/// Limit on the commands of one connection in one turn, for fairness.
const CONNECTION_COMMANDS_PER_TURN_MAX: usize = 1024;

impl Shard {
    /// Runs a whole turn without direct access to sibling shards. The caller must write the turn's
    /// WAL blocks before it sends any output.
    pub fn turn(&mut self) {
        self.turn_with_siblings(&mut NoSiblings);
        if self.slots.feed.disk.is_some() {
            self.finish_turn(self.awaited_block_seq().unwrap_or(0));
        }
    }

    /// Runs one turn. Fast-path commands for a sibling's slots run directly if that sibling is
    /// idle. With a WAL, [`Self::finish_turn`] must follow.
    pub fn turn_with_siblings(&mut self, siblings: &mut dyn Siblings) {
        self.clients.update_registers(&mut self.slots, &mut self.env);
        self.clients.begin_turn(&self.env.context);
        self.apply_disk_backpressure();
        if self.env.context.node_state().rdb.pauses_writes() {
            self.pause_for_final_save();
        }
        self.run_commands(siblings);
        self.clients.tick_requests(&mut self.slots, &mut self.env);
        if self.env.context.now.moment.since(self.last_tick) >= TICK_INTERVAL {
            self.tick();
        }
        self.maintenance.continue_due_jobs(&mut self.slots, &mut self.env);
        if self.env.context.now.moment >= self.slots.read_permits.deadline() {
            self.update_read_permits();
        }
        self.slots.renew_turn_budget();
        if !self.slots.held_requests.slots_to_resume.is_empty() {
            self.clients
                .connections
                .lend(&mut self.env, |env| self.slots.resume_held_requests(env));
        }
        self.slots.send_durable_votes(&mut self.env);
        self.dispatch_events();
        self.clients.send_deferred(&mut self.slots, &mut self.env);
        self.clients.run_tasks(&mut self.slots, &mut self.env);
        self.slots.serve_postponed_steps(&mut self.env);
        if self.env.context.uses_messaging {
            self.clients.run_messaging(&mut self.slots, &mut self.env);
        }
        self.clients.tick_fetches(&mut self.env);
        self.slots.check_late_voters(&mut self.env);
        self.slots.start_replica_fsyncs(&mut self.env);
        if self.slots.feed.disk.is_none() {
            self.env.peers.encode_link_batches(&mut self.env.context);
        }
        self.dispatch_events();
        self.clients.end_turn(&self.slots, &mut self.env);
        self.slots.write_wal(&self.env.context);
        self.wake_polls();
        self.slots.lazy_free.free_dropped_tables();
        let context = &mut self.env.context;
        self.maintenance.publish_slot_stats(&mut self.slots, context);
        context.own_shared_counters().publish(&context.counters);
    }

    /// Releases the output that the kernel's blocks, up to `written_block_seq`, allow. If the
    /// [awaited block](Self::awaited_block_seq) is not among them, the rest waits for a later turn,
    /// which the caller must run once that block is written.
    pub fn finish_turn(&mut self, written_block_seq: u64) {
        let has_stored_changes = self.slots.on_blocks_written(&mut self.env, written_block_seq);
        if self.last_tick == self.env.context.now.moment {
            self.slots.trim_pending_keys(&self.env.context);
        }
        self.clients.release_held_output(&self.slots, &mut self.env);
        if has_stored_changes {
            self.slots.send_durable_votes(&mut self.env);
            self.dispatch_events();
            self.clients.end_turn(&self.slots, &mut self.env);
            self.wake_polls();
        }
        let Some(disk) = &self.slots.feed.disk else { return };
        if disk.is_write_slow || disk.wal.has_items() {
            self.env.peers.limit_acks_to_durable();
        }
        self.env.peers.encode_link_batches(&mut self.env.context);
        self.dispatch_events();
    }

    #[inline]
    fn wake_polls(&mut self) {
        if let Some(history) = &mut self.slots.observers.history {
            let tasks = &mut self.clients.connections.task_queue;
            wake_waiting_polls(history, |task| tasks.wake(task), &mut self.env);
        }
    }

    /// Applies backpressure to client writes while the disk or an export is too far behind.
    #[inline]
    fn apply_disk_backpressure(&mut self) {
        let context = &self.env.context;
        let is_disk_behind = self.slots.feed.disk.as_mut().is_some_and(|disk| {
            disk.begin_turn(context.now, &context.shared, context.index)
                && context.counters.slots_led > 0
        });
        let awaits_writer = self.slots.awaits_blocked_writer(context);
        if self.slots.update_export_backpressure(&self.env) || is_disk_behind || awaits_writer {
            self.clients
                .backpressure
                .pause_writes(context.now.moment + DISK_BACKPRESSURE_RETRY_DELAY);
        }
    }

    /// Holds writes until the node exits, or its final save has failed.
    #[cold]
    fn pause_for_final_save(&mut self) {
        let Self { clients, slots, env, .. } = self;
        slots.update_read_only(&mut env.context);
        clients.backpressure.pause_for_final_save(&env.context);
        if env.context.shutdown_began_at.is_some() {
            // As with Redis, a write that waits gets no reply, and its client connects again.
            let flushed = clients.connections.iter().filter(|it| it.outbox.unsent_bytes() == 0);
            for client in flushed.map(|it| it.id).collect::<Vec<_>>() {
                clients.disconnect(env, client);
            }
        }
    }

    #[inline(never)]
    fn update_read_permits(&mut self) {
        for (to, message) in self.slots.update_read_permits(&mut self.env) {
            send_unanswered(&mut self.slots, &mut self.env, to, &message.encode());
        }
    }

    /// Runs the periodic checks of links, clients, peer liveness and maintenance, and retries reads
    /// sent to lost peers. Also updates the memory limit and publishes the periodic statistics.
    #[cold]
    fn tick(&mut self) {
        settings::publish(&self.env);
        self.last_tick = self.env.context.now.moment;
        if let Some(batch) = &mut self.command_batch {
            batch.shrink();
        }
        let is_migrating = self.maintenance.migrations.in_progress() > 0;
        let checks_peers = self.env.peers.take_due_check(&self.env.context, is_migrating);
        if checks_peers {
            self.env.peers.tick(&mut self.env.context);
        }
        self.env.peers.send_routes_if_due(self.last_tick);
        self.dispatch_events();
        let Self { server_commands, clients, maintenance, slots, env, .. } = self;
        // Before the clients that wait for the lease on the users are resumed.
        if checks_peers {
            server_commands.quorum_loss.tick(clients, env);
        }
        clients.tick(slots, env);
        clients.io(slots, env).tick_follower_reads();
        clients.submissions.return_expired(env);
        clients.submissions.forwarded.renew_due(&mut clients.connections, &env.context);
        clients.tick_library_lease(slots, env);
        let liveness_changes = if checks_peers {
            env.peers.check_liveness(&env.context)
        } else {
            LivenessChanges::default()
        };
        for node in &liveness_changes.newly_silent_or_removed {
            clients.io(slots, env).recall_reads_at(*node);
            clients.forwarder.retry_reads_sent_to(&mut clients.connections, env, *node);
        }
        if checks_peers {
            server_commands.announcer.tick(slots, env);
        }
        if env.context.uses_messaging {
            clients.tick_messaging(slots, env, &liveness_changes.newly_silent_or_removed);
            for (channel, text) in server_commands.sentinel_events.poll(env) {
                let (messaging, mut io) = clients.messaging_with_io(slots, env);
                messaging.publish_on_this_shard(&mut io, channel, &text);
            }
        }
        maintenance.tick(slots, env, &liveness_changes);
        clients.resolve_transactions(slots.tick_transactions(env));
        slots.tick_backups(env);
        slots.update_read_only(&mut env.context);
        read_only::tick(slots, env);
        disk_probes::start(slots, &mut clients.connections.task_queue);
        drop_idle_history(slots, env.context.now.moment);
        // A clock that was ahead at the start must not keep LASTSAVE in the future.
        env.context.started_at_wall = env.context.started_at_wall.min(env.context.now.wall);
        slots.scripts.lastsave_reply = super::server_commands::last_save_unix_seconds(&env.context);
        slots.scripts.durability = super::server_commands::durability(slots, env);
        slots.scripts.publish_memory();
        env.context.update_skips_checks();
        if let Some(warning) = slots.scripts.take_warning(env.context.now.moment) {
            env.context.warn(warning);
        }
        if let Some(disk) = &slots.feed.disk {
            disk.publish(&env.context.own_shared_counters().wal);
        }
        slots.answer_fsync_requests(env);
        env.context.update_memory_limit();
        env.context.sample_rates();
        activity::tick(slots, env);
        let Context { slowlog, shared, index, .. } = &mut env.context;
        slowlog.publish(&shared[usize::from(*index)].slowlog);
        env.context.own_shared_counters().publish_periodic_counters(&env.context.counters);
        self.report_tick();
        self.schedule_tick();
    }

    /// Lets an idle shard of a large cluster sleep through some ticks. Any turn runs a due tick.
    fn schedule_tick(&mut self) {
        let Context { counters, uses_messaging, users, .. } = &self.env.context;
        let activity = (counters.commands, counters.entry_and_byte_totals.change_count());
        let is_idle = std::mem::replace(&mut self.activity_at_last_tick, activity) == activity
            && !uses_messaging
            && !users.needs_update()
            && self.slots.pending_checks.slots_to_check_for_retransmit.is_empty();
        let idle_until = self.env.peers.idle_until().filter(|_| is_idle).unwrap_or_default();
        self.tick_deadline =
            idle_until.clamp(self.last_tick + TICK_INTERVAL, self.last_tick + IDLE_TICK_INTERVAL);
    }

    /// Dispatches the events and answers that lower parts have queued to the parts that handle
    /// them.
    #[inline]
    pub(super) fn dispatch_events(&mut self) {
        if !self.env.peers.events.is_empty() {
            self.dispatch_link_events();
        }
        self.clients.io(&mut self.slots, &mut self.env).deliver_same_shard_answers();
        if !self.slots.pending_checks.events.is_empty() {
            self.maintenance.handle_replica_events(&mut self.slots, &mut self.env);
        }
    }

    /// Handles each peer link that has opened or closed, in the slots and in the forwarder.
    #[cold]
    fn dispatch_link_events(&mut self) {
        let Self { server_commands, clients, slots, env, .. } = self;
        while let Some(event) = env.peers.events.pop_front() {
            match event {
                LinkEvent::Opened(node, lane) => slots.on_link_opened(env, node, lane),
                LinkEvent::Relayed => slots.on_link_relayed(env),
                LinkEvent::InboundClosed(link) => {
                    drop_standing_requests_of_link(slots, env.context.index, link);
                    env.mesh
                        .broadcast(&ShardRequest::DropStandingRequests(env.context.index, link));
                }
                LinkEvent::Lost(node, lane) => {
                    server_commands.announcer.on_link_lost(node);
                    clients.io(slots, env).recall_reads_at(node);
                    clients.forwarder.on_link_lost(&mut clients.connections, env, node, lane);
                }
            }
        }
    }

    /// Records the duration of the last turn, including the caller's I/O. It is an upper bound on
    /// the latency, from read to write, of every command that was read and answered in that turn.
    /// Feeds the slow log, the busy time and the latency histogram of local commands.
    #[inline]
    pub fn record_turn_duration(&mut self, took: Duration) {
        if let Some(disk) = &mut self.slots.feed.disk {
            disk.wal.record_turn_duration(took);
        }
        let took = took.as_secs() * 1_000_000 + u64::from(took.subsec_micros());
        let Context { counters, slowlog, now, .. } = &mut self.env.context;
        let last_of = |connection_id| {
            self.clients.connections.get(connection_id).map(Connection::last_command)
        };
        slowlog.end_turn(counters, now.wall, took, last_of);
        counters.calls.successes.end_turn(took);
        counters.busy_micros += took;
        let local_commands = counters.commands.saturating_sub(counters.deferred_commands);
        let commands = local_commands.saturating_sub(counters.commands_timed_by_turn);
        if commands > 0 {
            counters.commands_timed_by_turn = local_commands;
            counters.command_latency_by_path[Path::Local as usize].add(took, commands);
        }
    }

    /// When the shard needs its next turn, even if no input arrives.
    pub fn deadline(&self) -> Moment {
        let ShardEnv { context, peers, .. } = &self.env;
        let now = context.now.moment;
        let own = if peers.has_pending_output() || self.slots.has_more_work() {
            now
        } else if context.uses_messaging {
            self.clients.messaging_deadline(&self.slots, now).min(self.last_tick + TICK_INTERVAL)
        } else {
            self.tick_deadline
        };
        let own = self.slots.feed.disk.as_ref().map_or(own, |disk| own.min(disk.deadline()));
        let own =
            own.min(self.slots.late_voters.deadline()).min(self.slots.read_permits.deadline());
        own.min(self.clients.deadline(now)).min(self.maintenance.deadline(&self.slots, context))
    }

    /// Executes the commands received on the connections that are marked ready.
    fn run_commands(&mut self, siblings: &mut dyn Siblings) {
        let mut batch = self.command_batch.take().unwrap_or_default();
        // A connection that becomes ready during this loop is read in the next turn.
        for _ in 0..self.clients.connections.ready() {
            let Some(client) = self.clients.connections.pop_ready() else { continue };
            let connection_id = client.id;
            if client.session.is_native(client.inbox.unread()) {
                let before = self.env.context.counters.commands;
                self.slots.allow_early_replies();
                self.clients.process_native_input(&mut self.slots, &mut self.env, connection_id);
                self.clients.connections.hold_if_replied_early(&mut self.slots, connection_id);
                let counters = &mut self.env.context.counters;
                counters.routed_commands += counters.commands - before;
                continue;
            }
            let mut taken = 0;
            while let (read, false) = self.clients.read_commands(
                &self.slots,
                &self.env.context,
                connection_id,
                &mut batch,
            ) {
                // The batch is full: execute it, then read on.
                self.run_batch(&mut batch, siblings);
                taken += read;
                if taken >= CONNECTION_COMMANDS_PER_TURN_MAX
                    || self.clients.connections.yield_if_over_turn_limit(connection_id)
                {
                    self.clients.connections.mark_ready(connection_id);
                    break;
                }
            }
        }
        self.run_batch(&mut batch, siblings);
        self.command_batch = Some(batch);
    }

    /// Prefetches the memory that the batch needs, executes the batch in order and empties it. Also
    /// enforces the client memory budget, and then runs the tasks.
    fn run_batch(&mut self, batch: &mut Batch, siblings: &mut dyn Siblings) {
        self.slots.prefetch(batch.led_slot_indices_and_hashes());
        if self.env.context.shards > 1 {
            let keys = batch.key_locations().map(|keyed| (keyed.slot, keyed.hash));
            self.slots.prefetch_at_siblings(&self.env.context, &keys, siblings);
        }
        if !self.env.context.members.peers.is_empty() {
            self.slots.prefetch_replicas(batch.led_slot_indices_of_writes());
            if self.env.context.settings.has_local_reads() && batch.commands.len() > 1 {
                let keys = batch.key_locations().filter_map(KeyLocation::unless_led);
                self.slots.prefetch_followed(&self.env.context, keys);
            }
        }
        let mut begin = 0;
        for (connection_id, end) in batch.connection_end_indices.drain(..) {
            self.run_connection_commands(
                connection_id,
                &batch.commands[begin..end],
                &batch.argument_spans,
                siblings,
            );
            begin = end;
            // A blocking command or a SUBSCRIBE takes effect before the next client's commands.
            if self.env.context.uses_messaging {
                self.clients.run_tasks(&mut self.slots, &mut self.env);
            }
            self.clients.enforce_budget_if_overdrawn(&self.slots, &mut self.env);
        }
        batch.commands.clear();
        batch.argument_spans.clear();
        self.clients.run_tasks(&mut self.slots, &mut self.env);
    }

    /// Executes the commands of one connection. If a command pauses the connection, the commands
    /// after it are parsed again later.
    fn run_connection_commands(
        &mut self,
        connection_id: ConnectionId,
        items: &[ParsedCommand],
        spans: &[Span],
        siblings: &mut dyn Siblings,
    ) {
        if self.clients.is_paused(connection_id) {
            // A command of another connection is closing this one.
            return self.clients.restart_parser(&self.env.context, connection_id, 0);
        }
        self.clients.prefetch_elements(&self.slots, connection_id, items, spans);
        let lent = ParsedCommand::has_long_command(items)
            .then(|| self.clients.lend_inbox(&mut self.env, connection_id));
        // With eviction, only the slow path can decide whether a long value fits.
        let allows_fast_path = lent.is_none() || !self.env.context.memory.policy.evicts();
        let mut done = 0;
        self.slots.allow_early_replies();
        while done < items.len() {
            if allows_fast_path {
                let Self { clients: Clients { connections, .. }, slots, env, .. } = self;
                let rest = &items[done..];
                done +=
                    run_fast_path(connections, slots, env, connection_id, rest, spans, siblings);
            }
            let Some(item) = items.get(done) else { break };
            let waits = self.clients.connections.yield_if_over_turn_limit(connection_id)
                || !self.run_slow_path(connection_id, item, spans, siblings);
            done += usize::from(!waits);
            if waits || self.clients.is_paused(connection_id) {
                // The parser may have read ahead into commands that are not executed now.
                self.clients.restart_parser(&self.env.context, connection_id, done);
                break;
            }
        }
        self.clients.connections.hold_if_replied_early(&mut self.slots, connection_id);
        self.clients.consume_executed_commands(
            &mut self.env.context,
            connection_id,
            &items[..done],
        );
        if let Some(opened) = lent {
            self.clients.restore_inbox(&mut self.env, connection_id, opened);
        }
    }

    /// Executes or forwards one command that cannot take the fast path. Returns false if the
    /// command has to wait; it is then parsed again later.
    #[inline(never)]
    fn run_slow_path(
        &mut self,
        connection_id: ConnectionId,
        item: &ParsedCommand,
        spans: &[Span],
        siblings: &mut dyn Siblings,
    ) -> bool {
        let Self { server_commands, clients, slots, env, .. } = self;
        let ControlFlow::Continue(pipelining) =
            clients.run_behind_pending_replies(slots, env, connection_id, item, spans)
        else {
            return true;
        };
        let (command, inbox) = match clients.begin_command(&mut env.context, connection_id, item) {
            ControlFlow::Continue(begun) => begun,
            ControlFlow::Break(done) => return done,
        };
        let mut args = Args::new(inbox.unread(), item.spans_of(spans));
        if let Some(location) = item.key_location.filter(|_| command.keys.first == 1) {
            args = args.with_hash(1, location.hash);
        }
        let resp_bytes =
            &inbox.unread()[item.input_start_offset as usize..item.input_end_offset as usize];
        let slot = item.key_location.map(|keyed| keyed.slot);
        let following_input = &inbox.unread()[item.input_end_offset as usize..];
        let call = Invocation {
            connection_id,
            command,
            args,
            slot,
            pipelining,
            resp_bytes,
            following_input,
        };
        let taken = match dispatch::dispatch(server_commands, clients, slots, env, &call) {
            DispatchResult::Accepted => true,
            DispatchResult::MustWait => false,
            DispatchResult::Split(merge) => {
                clients.run_split_command((slots, env, siblings), &call, merge)
            }
        };
        clients.end_command(&mut env.context, connection_id, inbox, taken);
        taken
    }
}

#[cfg(test)]
mod tests;
