//! Backpressure: when a client's input is not read, and when its commands wait.
//!
//! | what is limited | where | what happens at the limit |
//! |---|---|---|
//! | input of a waiting client | [`Clients::read_limit`] | its socket is not read |
//! | long commands being received | [`input_limiter`] | only the oldest is read |
//! | long commands of all shards | [`container_queue`] | the shards take turns |
//! | pending replies of a client | [`reply_order`](super::reply_order) | its commands wait |
//! | unanswered requests of the shard | `runtime::forwarding` | pipelines wait |
//! | writes that are not durable yet | [`pause`] | writes wait |
//! | memory of all clients | [`budget`] | [`slow_clients`] are disconnected |
//! | unread output of a client | [`output_limiter`] | it is disconnected |
//! | subscriptions, prefixes, transactions | [`shared_limit`] | large holders are refused |

pub(crate) mod budget;
mod container_queue;
pub(super) mod input_limiter;
pub(super) mod output_limiter;
pub(crate) mod pause;
pub(crate) mod shared_limit;
pub(super) mod slow_clients;

use std::time::Duration;

use piccolo_schema::time::Moment;

use super::Clients;
use super::connection::{Connection, Connections};
use super::session::Pause;
use crate::shard::context::Context;
use crate::shard::mesh::shard_request::PauseTimes;
use crate::shard::transport::ConnectionId;
use input_limiter::InputLimiter;
use pause::ClientPause;

/// Bytes of input that are buffered for a waiting client, unless a single command is longer.
pub(super) const WAITING_CLIENT_INPUT_BYTES_MAX: usize = 1 << 20;

/// The same for a client that leaves its replies unread. It may not read before it has written its
/// whole pipeline, and the commands take less memory than their replies would.
const UNREAD_PIPELINE_BYTES_MAX: usize = 256 << 20;

/// How often a shard with paused writes looks whether a final save has failed.
const FINAL_SAVE_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Decides which clients are read, and which commands are paused.
#[derive(Debug)]
pub(crate) struct Backpressure {
    /// Limits the memory of long commands that are still being received.
    pub(super) input_limiter: InputLimiter,
    /// The active pause of commands: by CLIENT PAUSE, or while the disk is behind.
    pub(crate) pause: Option<ClientPause>,
}

impl Backpressure {
    /// The limits for one of `shards` shards.
    pub(super) fn new(shards: u16) -> Self {
        Self { input_limiter: InputLimiter::new(shards), pause: None }
    }

    /// Lowers the limit on long commands that are still being received.
    pub(crate) fn limit_partial_commands(&mut self, bytes_max: usize) {
        self.input_limiter.limit_for_container(bytes_max);
    }

    /// Pauses writes, or with `all` every command. This never shortens or weakens an active pause.
    pub(crate) fn pause(&mut self, times: PauseTimes, all: bool) {
        self.pause = Some(ClientPause::merged(self.pause, times, all));
    }

    /// Ends the hold of a CLIENT PAUSE that has its reply.
    pub(crate) fn restart_pause(&mut self, times: PauseTimes) {
        if let Some(pause) = &mut self.pause {
            pause.restart(times);
        }
    }

    /// The pause of CLIENT PAUSE. Unlike that for the disk, it also holds admitted commands.
    pub(crate) fn requested_pause(&self) -> Option<ClientPause> {
        self.pause.filter(|pause| pause.is_requested())
    }

    /// Pauses writes until `until`, unless a pause is already active.
    pub(crate) fn pause_writes(&mut self, until: Moment) {
        self.pause.get_or_insert(ClientPause::of_writes(until));
    }

    /// Pauses writes for a short time as CLIENT PAUSE does, so that admitted ones wait too.
    pub(crate) fn pause_for_final_save(&mut self, context: &Context) {
        if self.requested_pause().is_none() {
            let until = context.now.moment + FINAL_SAVE_CHECK_INTERVAL;
            self.pause(PauseTimes { until, held_until: Moment(0) }, false);
        }
    }

    /// Ends the pause and resumes the paused clients. During a final save, their writes wait again.
    pub(crate) fn unpause(&mut self, connections: &mut Connections, context: &Context) {
        if self.pause.take().is_some() {
            if context.node_state().rdb.pauses_writes() {
                self.pause_for_final_save(context);
            } else {
                context.own_shared_counters().info().paused_clients.set(0);
            }
            resume_paused_clients(connections);
            let waiting = connections.iter().filter(|it| it.session.replies.has_deferred());
            connections.deferred_commands_due = waiting.map(|it| it.id).collect();
        }
    }

    /// Ends a pause whose time is up.
    #[inline]
    pub(super) fn expire_pause(&mut self, connections: &mut Connections, context: &Context) {
        if self.pause.is_some_and(|pause| pause.until() <= context.now.moment) {
            self.unpause(connections, context);
        }
    }

    /// When the pause ends.
    pub(super) fn deadline(&self) -> Moment {
        self.pause.map_or(Moment::NEVER, ClientPause::until)
    }
}

impl Clients {
    /// Bytes that the next read from a connection may add. Zero after EOF, for a waiting client
    /// with a full inbox, and for a long command that must wait its turn. Unlimited once cut off.
    pub(crate) fn read_limit(&mut self, context: &Context, connection_id: ConnectionId) -> usize {
        let Some(connection) =
            self.connections.get(connection_id).filter(|connection| !connection.eof_received)
        else {
            return 0;
        };
        if connection.cut_off_at.is_some() {
            return usize::MAX;
        }
        let wanted = connection.inbox.next_read_bytes_max();
        let waits = connection.inbox.len() >= WAITING_CLIENT_INPUT_BYTES_MAX
            && (connection.is_in_ready_queue || !connection.accepts_commands())
            && !may_buffer_pipeline(&self.connections, connection);
        if waits
            || connection.inbox.has_long_command()
                && !self.may_read_long_command(context, connection_id)
        {
            0
        } else {
            wanted
        }
    }

    /// Whether a connection that is sending a long command may be read now.
    #[cold]
    fn may_read_long_command(&mut self, context: &Context, connection_id: ConnectionId) -> bool {
        // Each connection may have one unanswered command, so only this bounds the long ones.
        let paused = self.backpressure.pause.is_some() || self.forwarder.is_full();
        self.backpressure.input_limiter.may_read(
            connection_id,
            context.now.moment,
            |connection_id| !paused && self.connections.can_be_read(connection_id),
        ) && self.backpressure.input_limiter.fits_container(context, connection_id)
    }

    /// Call at each tick. Returns the connection whose stalled long command blocks others, if any.
    pub(super) fn tick_long_commands(&mut self, context: &Context) -> Option<ConnectionId> {
        let Backpressure { input_limiter, pause, .. } = &mut self.backpressure;
        let paused = input_limiter.tick_container_queue(context, self.forwarder.is_full())
            || pause.is_some();
        let can_be_read = |connection_id| !paused && self.connections.can_be_read(connection_id);
        input_limiter.stalled_connection(context.now.moment, can_be_read)
    }
}

/// Whether to read on from a client whose commands wait until it reads its replies.
#[cold]
fn may_buffer_pipeline(connections: &Connections, connection: &Connection) -> bool {
    let Connection { inbox, session, .. } = connection;
    let delays_fetch = session.replies.next_unfetched_offer_id().is_some()
        && !connection.should_fetch_long_reply();
    (session.not_reading_since.is_some() || delays_fetch)
        && session.authenticated
        && inbox.len() < UNREAD_PIPELINE_BYTES_MAX
        && connections.budget.bytes() < connections.budget.bytes_max() / 2
}

/// Has every paused client try its next command again.
pub(crate) fn resume_paused_clients(connections: &mut Connections) {
    let paused = connections.iter().filter(|connection| connection.awaits_unpause());
    for connection_id in paused.map(|connection| connection.id).collect::<Vec<_>>() {
        if let Some(session) = connections.session(connection_id) {
            session.pause = Pause::No;
        }
        connections.mark_dirty(connection_id);
        connections.mark_ready(connection_id);
    }
}
