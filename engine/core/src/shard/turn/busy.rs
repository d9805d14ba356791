//! Answers the clients of a shard that a long script blocks.
//!
//! The script cannot be suspended, and has borrowed its shard. So a second shard without slots
//! takes over the [lent](crate::shard::clients::lending) connections for a moment at a time. It
//! never runs a turn. It parses and checks commands as usual, runs those that concern only their
//! connection or the script, and refuses the others with BUSY.

use std::sync::Arc;
use std::time::Duration;

use piccolo_command::script::gauges::ScriptKind;
use piccolo_schema::kv::PREFACE;
use piccolo_schema::time::Now;

use crate::shard::clients::lending::{ContextCopy, with_lent};
use crate::shard::clients::session::Pause;
use crate::shard::{ConnectionId, NoSiblings, Shard, ShardConfig};

/// Answers the clients of a shard while a script blocks it.
#[derive(Debug)]
pub struct BusyResponder {
    /// Accepts clients, takes their input and has their output. It must not run a turn.
    pub shard: Shard,
    context: Arc<ContextCopy>,
}

impl BusyResponder {
    /// Call from inside a script that has blocked this thread's shard for `duration`. Calls `serve`
    /// if that reaches `busy-reply-threshold`. The caller keeps `cached` until the script ends.
    pub fn with(
        cached: &mut Option<Box<Self>>,
        (kind, duration): (ScriptKind, Duration),
        now: Now,
        serve: impl FnOnce(&mut Self),
    ) {
        with_lent(|connections, loan| {
            let Some(copy) = &loan.context else { return };
            if copy.settings.effective_busy_threshold().is_none_or(|it| duration < it) {
                return;
            }
            cached.take_if(|it| !Arc::ptr_eq(&it.context, copy));
            let responder = cached.get_or_insert_with(|| Box::new(Self::new(copy, now)));
            let Shard { clients, slots, env, .. } = &mut responder.shard;
            slots.scripts.libraries.clone_from(&loan.libraries);
            (env.context.now, env.context.blocking_script) = (now, Some(kind));
            let counters = &mut env.context.counters;
            (counters.connections_accepted, counters.open_client_connections) =
                loan.connection_counts;
            std::mem::swap(&mut clients.connections, connections);
            serve(responder);
            loan.connection_counts = responder.publish_connection_counts();
            std::mem::swap(&mut responder.shard.clients.connections, connections);
        });
    }

    fn new(copy: &Arc<ContextCopy>, now: Now) -> Self {
        let ContextCopy { me, index, cluster, locator, settings, users, shared } = (**copy).clone();
        // A new shard publishes its state, so it must not have the counters of the real one.
        let config = ShardConfig {
            limits: settings.limits,
            acks: settings.acks,
            ..ShardConfig::single_shard(me)
        };
        let mut shard = Shard::new(&config, now);
        let context = &mut shard.env.context;
        (context.index, context.shared, context.cluster) = (index, shared, cluster);
        (context.locator, context.settings, context.users) = (locator, settings, users);
        // A node without peers cannot miss a change of its users.
        (context.users.is_confirmed, context.skips_checks) = (true, false);
        Self { shard, context: copy.clone() }
    }

    /// Whether the caller may read from, write to and close this connection. Any other has state in
    /// the real shard, or replies that may have to wait for the WAL.
    pub fn serves(&self, client: ConnectionId) -> bool {
        self.shard.clients.connections.get(client).is_some_and(|connection| {
            let (inbox, session) = (&connection.inbox, &connection.session);
            !inbox.is_taken()
                && !inbox.has_long_command()
                && inbox.unread().first() != PREFACE.first()
                && !connection.awaits_wal_write
                && session.is_self_contained()
        })
    }

    /// Answers the commands that a client has sent.
    pub fn answer(&mut self, client: ConnectionId) {
        if !self.serves(client) {
            return;
        }
        let shard = &mut self.shard;
        // The real shard may have parsed commands that it has not run yet.
        shard.clients.restart_parser(&shard.env.context, client, 0);
        if let Some(connection) = shard.clients.connections.get_mut(client) {
            connection.session.is_native(connection.inbox.unread());
            connection.turn_output_limit = usize::MAX;
        }
        let mut batch = shard.command_batch.take().unwrap_or_default();
        while is_script_running(shard)
            && shard.clients.read_commands(&shard.slots, &shard.env.context, client, &mut batch).0
                > 0
        {
            let (commands, spans) = (&batch.commands, &batch.argument_spans);
            shard.run_connection_commands(client, commands, spans, &mut NoSiblings);
            batch.commands.clear();
            batch.argument_spans.clear();
            batch.connection_end_indices.clear();
        }
        shard.command_batch = Some(batch);
        let has_run_all = is_script_running(shard);
        if let Some(connection) = shard.clients.connections.get_mut(client) {
            let has_no_command =
                connection.inbox.len() == 0 || has_run_all && connection.accepts_commands();
            connection.is_closing |= connection.eof_received && has_no_command;
            // The real shard discards what it has parsed for a paused client, and parses again.
            connection.session.pause = Pause::UntilAnswered;
        }
        shard.clients.connections.mark_ready(client);
    }

    /// Clients that have left must not count toward `maxclients` until the script ends.
    fn publish_connection_counts(&mut self) -> (u64, u64) {
        let Shard { clients, env, .. } = &mut self.shard;
        clients.drop_closed_clients(env);
        let (counters, shared) = (&env.context.counters, env.context.own_shared_counters());
        shared.accepted.set(counters.connections_accepted);
        shared.connections.set(counters.open_client_connections);
        (counters.connections_accepted, counters.open_client_connections)
    }
}

/// Once the script is killed, the remaining commands are left to the real shard.
fn is_script_running(shard: &Shard) -> bool {
    shard.env.context.own_shared_counters().scripts.running_for(Duration::ZERO).is_some()
}
