//! Client connections: parsing commands, forwarding them, and keeping replies in order.
//!
//! Commands are [parsed](parse) into a batch. Commands on the fast path are [run](dispatch) at once. Any
//! other command reserves a position in the [reply order](reply_order), is [forwarded](forwarding)
//! to the leader of its slot, and has its reply [delivered](delivery) when the answer arrives.

pub(crate) mod backpressure;
pub(crate) mod batch;
pub(crate) mod connection;
mod cork;
mod delivery;
pub(crate) mod dispatch;
mod forwarding;
pub(crate) mod invocation;
mod native;
mod parse;
mod reply_order;
pub(crate) mod session;
mod task_runner;
pub(crate) mod topology;

use std::time::Duration;

use piccolo_schema::time::Moment;

use crate::shard::context::Context;
use crate::shard::context::control::Action;
use crate::shard::env::ShardEnv;
use crate::shard::slots::Slots;
use crate::shard::transport::ConnectionId;
use crate::stats::counters::SharedCounters;
use backpressure::budget::Budget;
use backpressure::input_limiter::InputLimiter;
use backpressure::pause::ClientPause;
use connection::Connections;
use cork::Corks;
use forwarding::fetches::Fetches;
use forwarding::requests::Requests;
use session::{NewClient, Pause, Session};
use task_runner::queue::TaskQueue;

/// Bytes of input that are buffered for a waiting client, unless a single command is longer.
const INPUT_BYTES_WAITING_MAX: usize = 1 << 20;

/// Time between two checks for unused capacity: long, so that steady load seldom reallocates.
const SHRINK_INTERVAL: Duration = Duration::from_secs(5);

/// The clients of one shard.
#[derive(Debug)]
pub(crate) struct Clients {
    pub(crate) connections: Connections,
    requests: Requests,
    tasks: TaskQueue,
    fetches: Fetches,
    input_limiter: InputLimiter,
    corks: Corks,
    pause: Option<ClientPause>,
    /// Native clients with batched replies that are not written yet.
    natives_to_write: Vec<ConnectionId>,
    /// When unused capacity was last freed.
    shrunk_at: Moment,
}

impl Clients {
    pub(crate) fn new(context: &Context) -> Self {
        Self {
            connections: Connections::new(Budget::new(context.shared.clone(), context.index)),
            requests: Requests::default(),
            tasks: TaskQueue::default(),
            fetches: Fetches::default(),
            input_limiter: InputLimiter::new(context.shards),
            corks: Corks::default(),
            pause: None,
            natives_to_write: Vec::new(),
            shrunk_at: context.now.moment,
        }
    }

    /// Registers a new client. Its first commands may follow.
    pub(crate) fn accept(&mut self, context: &mut Context, new_client: NewClient) -> ConnectionId {
        let port = &context.published().info().ports[new_client.door as usize];
        port.set(new_client.local.port().into());
        context.counters.accepted += 1;
        context.counters.connections += 1;
        let id = SharedCounters::next_client_id(&context.shared);
        self.connections.open(Session::new(id, new_client, &context.settings, context.now.moment))
    }

    /// Appends received bytes to a connection's inbox.
    #[inline]
    pub(crate) fn on_received(
        &mut self,
        context: &mut Context,
        connection_id: ConnectionId,
        bytes: &[u8],
    ) {
        let Some(connection) = self.connections.get_mut(connection_id) else { return };
        context.counters.received[connection.proto() as usize] += bytes.len() as u64;
        if connection.cut_off_at.is_some() {
            return;
        }
        connection.inbox.extend(bytes);
        self.connections.mark_ready(connection_id);
    }

    /// Bytes that the next read from a connection may add. Zero for a client whose commands are
    /// waiting, or its inbox would grow without bound (backpressure).
    pub(crate) fn read_limit(&mut self, context: &Context, connection_id: ConnectionId) -> usize {
        let Some(connection) =
            self.connections.get(connection_id).filter(|connection| !connection.eof_received)
        else {
            return 0;
        };
        if connection.cut_off_at.is_some() {
            return usize::MAX;
        }
        let wanted = connection.inbox.read_limit();
        let waits = connection.inbox.len() >= INPUT_BYTES_WAITING_MAX
            && (connection.ready || !connection.accepts_commands());
        if waits
            || connection.inbox.is_long() && !self.may_read_long_command(context, connection_id)
        {
            0
        } else {
            wanted
        }
    }

    /// Whether a connection that is sending a long command may be read now.
    #[cold]
    fn may_read_long_command(&mut self, context: &Context, connection_id: ConnectionId) -> bool {
        let (connections, paused) = (&self.connections, self.pause.is_some());
        self.input_limiter.admits(connection_id, context.now.moment, |connection_id| {
            !paused && connections.can_be_read(connection_id)
        })
    }

    /// The next connection with output. Each connection is returned once.
    #[inline]
    pub(crate) fn next_dirty(&mut self, now: Moment) -> Option<ConnectionId> {
        self.corks.next_to_write(&mut self.connections, now)
    }

    /// Records that `bytes` of a connection's output were sent. Returns true if its last reply is
    /// sent and it must be closed now.
    #[inline]
    pub(crate) fn on_sent(
        &mut self,
        context: &mut Context,
        connection_id: ConnectionId,
        bytes: usize,
    ) -> bool {
        let Some(connection) = self.connections.get_mut(connection_id) else { return false };
        let (was_full, whole) =
            (connection.outbox.is_full(), connection.outbox.unsent().len() == bytes);
        connection.on_sent(bytes, context.now.moment);
        context.counters.sent[connection.proto() as usize] += bytes as u64;
        if connection.is_fetch_due() {
            self.fetches.due.push(connection_id);
        }
        let (is_finished, is_counted) = (connection.is_finished(), connection.charge.is_some());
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

    /// Handles EOF from a client: its commands are still answered, then the connection is closed.
    pub(crate) fn on_eof(&mut self, connection_id: ConnectionId) {
        if let Some(connection) = self.connections.get_mut(connection_id) {
            connection.eof_received = true;
        }
        self.connections.mark_dirty(connection_id);
    }

    /// Stops reading from all clients, answers the commands received, and then closes each
    /// connection between two replies. Native clients are notified and retry the remaining requests
    /// on another node. Redis clients are not, because they would pass the error on to the user.
    pub(crate) fn drain_all(&mut self, slots: &mut Slots, env: &mut ShardEnv) {
        self.unpause(&env.context);
        let clients: Vec<ConnectionId> =
            self.connections.iter().map(|connection| connection.id).collect();
        for connection_id in clients {
            if !self.notify_native_of_leaving(slots, env, connection_id) {
                self.on_eof(connection_id);
            }
        }
    }

    /// Stops executing a client's commands, and closes its connection after the last reply.
    pub(crate) fn close_after_replies(&mut self, connection_id: ConnectionId) {
        if let Some(connection) = self.connections.get_mut(connection_id) {
            connection.closing = true;
        }
        self.connections.mark_dirty(connection_id);
    }

    /// Closes a connection from this side.
    pub(crate) fn disconnect(&mut self, env: &mut ShardEnv, connection_id: ConnectionId) {
        env.context.actions.push_back(Action::Close(connection_id));
        self.on_closed(env, connection_id);
    }

    /// Cleans up after a connection was closed by either side.
    pub(crate) fn on_closed(&mut self, env: &mut ShardEnv, connection_id: ConnectionId) {
        let Some(mut connection) = self.connections.close(connection_id) else { return };
        self.input_limiter.remove(connection_id);
        for offer in connection.session.replies.offers() {
            self.cancel_request(env, offer.id);
        }
        self.tasks.adopt_orphans(connection_id, &mut connection.session.replies);
        let Context { slowlog, counters, .. } = &mut env.context;
        slowlog.closed(connection_id, || connection.last_command());
        counters.connections -= 1;
        counters.native_connections -= u64::from(connection.session.native.is_some());
    }

    /// Pauses clients until `until`. This never shortens or weakens an active pause.
    pub(crate) fn pause(&mut self, until: Moment, all: bool) {
        self.pause = Some(ClientPause::merged(self.pause, until, all));
    }

    /// Pauses writes until `until`, unless a pause is already active.
    pub(crate) fn pause_writes(&mut self, until: Moment) {
        self.pause.get_or_insert(ClientPause::merged(None, until, false));
    }

    /// Ends the pause and resumes the paused clients.
    pub(crate) fn unpause(&mut self, context: &Context) {
        if self.pause.take().is_none() {
            return;
        }
        let connection_ids: Vec<ConnectionId> = self
            .connections
            .iter()
            .filter(|connection| connection.is_blocked())
            .map(|connection| connection.id)
            .collect();
        context.published().info().blocked.set(0);
        for connection_id in connection_ids {
            if let Some(session) = self.connections.session(connection_id) {
                session.pause = Pause::No;
            }
            self.connections.mark_dirty(connection_id);
            self.connections.mark_ready(connection_id);
        }
    }

    /// Resumes tasks that yielded, and ends corks and a pause whose time is up.
    #[inline]
    pub(crate) fn begin_turn(&mut self, context: &Context) {
        self.tasks.wake();
        self.corks.expire(&mut self.connections, context.now.moment);
        if self.pause.is_some_and(|pause| pause.until() <= context.now.moment) {
            self.unpause(context);
        }
    }

    /// Periodic checks for clients that do not read, send too slowly, or use too much memory.
    pub(crate) fn tick(&mut self, slots: &Slots, env: &mut ShardEnv) {
        self.check_stalled_readers(env);
        let blocked = self.connections.iter().filter(|connection| connection.is_blocked()).count();
        env.context.published().info().blocked.set(blocked as u64);
        self.check_slow_uploads(env);
        let now = env.context.now.moment;
        if now.since(self.shrunk_at) >= SHRINK_INTERVAL {
            self.shrunk_at = now;
            self.requests.shrink();
            self.tasks.shrink();
        }
        self.enforce_budget(slots, env);
    }

    /// Writes the turn's batched replies, enforces the memory budget, and publishes the number of
    /// pending requests.
    #[inline]
    pub(crate) fn end_turn(&mut self, slots: &Slots, env: &mut ShardEnv) {
        if !self.natives_to_write.is_empty() {
            self.write_natives();
        }
        self.enforce_budget_if_overdrawn(slots, env);
        env.context.published().asking.set(self.requests.len() as u64);
    }

    /// When the next turn is due even if no input arrives.
    pub(crate) fn deadline(&self, now: Moment) -> Moment {
        if self.connections.any_ready() || !self.tasks.is_idle() || !self.fetches.due.is_empty() {
            return now;
        }
        let pause = self.pause.map_or(Moment::NEVER, ClientPause::until);
        pause.min(self.corks.deadline()).min(self.requests.deadline())
    }
}
