//! Client connections: their buffers, flags and memory accounting.

use std::collections::VecDeque;
use std::sync::Arc;

use piccolo_schema::time::Moment;

use super::backpressure::WAITING_CLIENT_INPUT_BYTES_MAX;
use super::backpressure::budget::{BudgetCharge, CHARGED_CLIENT_BYTES_MIN, ClientMemoryBudget};
use super::backpressure::output_limiter::OutputLimiter;
use super::held_output::HeldOutput;
use super::lending::Loan;
use super::session::{Pause, Session};
use crate::shard::context::slowlog::LoggedCommand;
use crate::shard::features::tracking::noloop::Noloop;
use crate::shard::features::transactions::queue::Transaction;
use crate::shard::peers::offers::LONG_REPLY_QUEUED_BYTES_MAX;
use crate::shard::runtime::task_runner::queue::TaskQueue;
use crate::shard::transport::inbox::Inbox;
use crate::shard::transport::outbox::Outbox;
use crate::shard::transport::{ClientOrPeer, ConnectionId, ConnectionTable};
use crate::stats::counters::Proto;
use crate::stats::errors::ErrorCounts;

/// Capacity that a client's empty buffer keeps: two pages, enough for a typical pipeline.
const CLIENT_BUFFER_BYTES_KEPT: usize = 8 << 10;

/// The same for a client that also has a TLS session, so that it needs at most 16 KiB while idle.
const SMALL_BUFFER_BYTES_KEPT: usize = 2 << 10;

/// Approximate limit on reply bytes per connection and turn, for fairness.
const CONNECTION_TURN_REPLY_BYTES_MAX: usize = 2 << 20;

/// One client connection.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) id: ConnectionId,
    pub(crate) inbox: Inbox,
    pub(crate) outbox: Outbox,
    /// The client's protocol state: database, transaction, pending replies and more.
    pub(crate) session: Box<Session>,
    /// The client's share of the memory budget, if it is large enough to be counted.
    pub(crate) memory_budget_charge: Option<BudgetCharge>,
    /// Bytes of the answers from which its next reply is being built.
    pub(crate) partial_result_bytes: usize,
    /// The outbox length beyond which the connection yields for this turn.
    pub(crate) turn_output_limit: usize,
    /// Since when its replies are corked, waiting for the following ones.
    pub(crate) corked_since: Option<Moment>,
    /// It is in the shard's queue of connections with input.
    pub(crate) is_in_ready_queue: bool,
    /// It waits in a blocking command. Kept here for the periodic checks, which then need not read
    /// the session of each of thousands of idle workers.
    pub(crate) is_blocked: bool,
    /// Its output is [held](super::held_output).
    pub(crate) awaits_wal_write: bool,
    /// To be closed once everything is sent.
    pub(crate) is_closing: bool,
    /// When the client was cut off for not reading, for a missed push or by protected mode, or
    /// last read after that. Its input is discarded.
    pub(crate) cut_off_at: Option<Moment>,
    /// The client sends nothing more: close the connection once everything is answered.
    pub(crate) eof_received: bool,
}

impl Connection {
    #[inline]
    pub(super) fn proto(&self) -> Proto {
        if self.session.native.is_some() { Proto::Native } else { Proto::Resp }
    }

    /// Whether the connection may use enough memory to need counting.
    #[inline]
    fn needs_memory_accounting(&self) -> bool {
        self.outbox.may_hold_extra_memory() || self.memory_budget_charge.is_some()
    }

    /// Whether it is blocked and holds no replies, so that the periodic checks can skip it.
    fn is_idle_waiter(&self) -> bool {
        self.is_blocked && self.outbox.bytes.is_empty() && !self.needs_memory_accounting()
    }

    /// Whether its next command would execute on arrival: it is not paused, and the client reads
    /// its replies.
    pub(crate) fn accepts_commands(&self) -> bool {
        self.session.pause == Pause::No && !self.outbox.is_full()
    }

    /// Whether it waits for the end of CLIENT PAUSE or of a write pause for the WAL.
    pub(super) fn awaits_unpause(&self) -> bool {
        self.session.pause == Pause::UntilUnpaused
    }

    /// Whether its next reply is a long one that a peer has offered, and should be fetched now.
    #[inline]
    pub(crate) fn should_fetch_long_reply(&self) -> bool {
        self.session.replies.next_unfetched_offer_id().is_some()
            && (self.outbox.unsent_bytes() < LONG_REPLY_QUEUED_BYTES_MAX
                || self.outbox.is_unbounded)
    }

    /// Records that `bytes` were written to the socket. Any progress resets the stall timer, and
    /// renews the grace period of a client that was cut off.
    #[inline]
    pub(super) fn on_sent(&mut self, bytes: usize, now: Moment) {
        self.outbox.on_sent(bytes);
        if bytes > 0 {
            // Not `take_if`: dropping its result takes a call, even for `None`.
            if self.session.unsent_pops.as_mut().is_some_and(|unsent| unsent.on_sent(bytes)) {
                self.session.unsent_pops = None;
            }
            self.session.not_reading_since = None;
            self.cut_off_at = self.cut_off_at.map(|_| now);
        }
    }

    /// Whether it can be closed: it is closing or has sent EOF, has nothing more to execute, and
    /// its last reply is sent. The caller asks after each write, even an empty one, so whatever
    /// changes a part of this condition must mark the connection dirty.
    #[inline]
    pub(super) fn is_finished(&self) -> bool {
        (self.is_closing || self.eof_received && !self.is_in_ready_queue)
            && !self.awaits_replies()
            && !self.awaits_unpause()
    }

    /// Whether a command has begun whose reply is not sent yet.
    #[inline]
    pub(crate) fn awaits_replies(&self) -> bool {
        self.outbox.unsent_bytes() > 0
            || !self.session.replies.is_empty()
            || self.session.native.as_ref().is_some_and(|native| !native.is_idle())
    }

    /// Bytes of input beyond the usual limit, which were read because the client does not read.
    pub(super) fn excess_input_bytes(&self) -> usize {
        let bytes = self.inbox.len().saturating_sub(WAITING_CLIENT_INPUT_BYTES_MAX);
        if self.inbox.has_long_command() { 0 } else { bytes }
    }

    /// Bytes of replies that its client has not read.
    pub(super) fn unread_reply_bytes(&self) -> usize {
        self.outbox.attributed_memory_bytes()
            + self.session.replies.ready_bytes()
            + self.partial_result_bytes
    }

    /// Bytes of memory that the client uses; zero below the counting threshold.
    fn memory_bytes(&self) -> usize {
        let session = &self.session;
        let queued = session.transaction.as_ref().map_or(0, Transaction::memory_bytes);
        let bytes = self.unread_reply_bytes()
            + self.excess_input_bytes()
            + queued
            + session.replies.deferred_bytes()
            + session.watched.memory_bytes();
        if bytes < CHARGED_CLIENT_BYTES_MIN { 0 } else { bytes }
    }

    /// The client's last command, for the slow log.
    pub(crate) fn last_command(&self) -> LoggedCommand {
        let (session, command) = (&self.session, self.inbox.last_command());
        let command =
            if command.is_empty() { session.info.last_command.as_bytes() } else { command };
        LoggedCommand::new(command, session.info.shown_address(), &session.info.name)
    }
}

/// All client connections of a shard, and the queues of those that need attention.
#[derive(Debug)]
pub(crate) struct Connections {
    pub(crate) table: ConnectionTable<Connection>,
    pub(crate) budget: ClientMemoryBudget,
    pub(crate) output_limiter: Box<OutputLimiter>,
    /// Connections with input, in order of arrival.
    ready: VecDeque<ConnectionId>,
    /// Connections whose next long reply may be due to be fetched.
    pub(crate) long_reply_fetches_due: Vec<ConnectionId>,
    /// Connections whose deferred commands may be ready to be sent.
    pub(crate) deferred_commands_due: VecDeque<ConnectionId>,
    /// Native connections with batched replies that are not written yet.
    pub(super) with_unwritten_native_replies: Vec<ConnectionId>,
    pub(super) held_output: HeldOutput,
    /// The answers for the tasks in the connections' reply orders.
    pub(crate) task_queue: TaskQueue,
    /// The clients that use CLIENT TRACKING NOLOOP, and their latest writes.
    pub(crate) noloop: Noloop,
    /// Counts the error replies sent to clients, for INFO.
    pub(crate) error_counts: Arc<ErrorCounts>,
    /// Set if the connections are [lent](Self::lend) while a script runs.
    pub(crate) loan: Option<Box<Loan>>,
}

impl Connections {
    pub(super) fn new(budget: ClientMemoryBudget, error_counts: Arc<ErrorCounts>) -> Self {
        Self {
            table: ConnectionTable::new(ClientOrPeer::Client),
            budget,
            output_limiter: Box::default(),
            ready: VecDeque::new(),
            long_reply_fetches_due: Vec::new(),
            deferred_commands_due: VecDeque::new(),
            with_unwritten_native_replies: Vec::new(),
            held_output: HeldOutput::default(),
            task_queue: TaskQueue::default(),
            noloop: Noloop::default(),
            error_counts,
            loan: None,
        }
    }

    /// Lowers the capacity that the buffers of a new client keep while they are empty.
    pub(crate) fn keep_small_buffers(&mut self, connection_id: ConnectionId) {
        if let Some(connection) = self.table.get_mut(connection_id)
            && connection.inbox.len() + connection.outbox.unsent_bytes() == 0
        {
            connection.inbox = Inbox::new(SMALL_BUFFER_BYTES_KEPT);
            connection.outbox = Outbox::new(SMALL_BUFFER_BYTES_KEPT);
        }
    }

    /// Adds a connection for a new client's session, and returns its id.
    pub(super) fn open(&mut self, session: Session) -> ConnectionId {
        self.table.open(|connection_id| Connection {
            id: connection_id,
            inbox: Inbox::new(CLIENT_BUFFER_BYTES_KEPT),
            outbox: Outbox::new(CLIENT_BUFFER_BYTES_KEPT),
            session: Box::new(session),
            memory_budget_charge: None,
            partial_result_bytes: 0,
            turn_output_limit: 0,
            corked_since: None,
            is_in_ready_queue: false,
            is_blocked: false,
            awaits_wal_write: false,
            is_closing: false,
            cut_off_at: None,
            eof_received: false,
        })
    }

    /// Removes a connection and releases its charge to the memory budget. The socket stays open.
    pub(super) fn close(&mut self, connection_id: ConnectionId) -> Option<Connection> {
        let mut connection = self.table.close(connection_id)?;
        self.budget.charge(&mut connection.memory_budget_charge, 0);
        Some(connection)
    }

    #[inline]
    pub(crate) fn get(&self, connection_id: ConnectionId) -> Option<&Connection> {
        self.table.get(connection_id)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, connection_id: ConnectionId) -> Option<&mut Connection> {
        self.table.get_mut(connection_id)
    }

    #[inline]
    pub(crate) fn session(&mut self, connection_id: ConnectionId) -> Option<&mut Session> {
        Some(&mut self.get_mut(connection_id)?.session)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Connection> {
        self.table.iter()
    }

    /// All connections but idle blocked ones. The periodic checks share this list, so that a tick
    /// visits each idle worker only once.
    pub(super) fn active_ids(&self) -> Vec<ConnectionId> {
        self.iter().filter(|it| !it.is_idle_waiter()).map(|it| it.id).collect()
    }

    /// Stops executing a client's commands, and closes its connection after the last reply.
    pub(crate) fn close_after_replies(&mut self, connection_id: ConnectionId) {
        if let Some(connection) = self.get_mut(connection_id) {
            connection.is_closing = true;
        }
        self.mark_dirty(connection_id);
    }

    /// Whether a connection has used its share of this turn. If so, it continues in the next turn.
    pub(crate) fn yield_if_over_turn_limit(&mut self, connection_id: ConnectionId) -> bool {
        let must_yield = self
            .get(connection_id)
            .is_some_and(|one| one.outbox.bytes.len() > one.turn_output_limit);
        if must_yield {
            self.mark_ready(connection_id);
        }
        must_yield
    }

    /// Whether the connection's progress depends only on its client sending more.
    pub(super) fn can_be_read(&self, connection_id: ConnectionId) -> bool {
        self.get(connection_id)
            .is_some_and(|connection| !connection.eof_received && connection.accepts_commands())
    }

    /// Updates a client's charge to the memory budget, and checks its output limit.
    #[cold]
    pub(crate) fn update_charge(&mut self, connection_id: ConnectionId) {
        if let Some(connection) = self.table.get_mut(connection_id) {
            let bytes = connection.memory_bytes();
            self.budget.charge(&mut connection.memory_budget_charge, bytes);
            self.check_configured_output_limit(connection_id);
        }
    }

    /// Updates the charges of these clients. Only this counts replies that wait behind pending
    /// ones.
    pub(super) fn update_charges(&mut self, connection_ids: &[ConnectionId]) {
        for connection_id in connection_ids {
            let Some(connection) = self.table.get_mut(*connection_id) else { continue };
            let bytes = connection.memory_bytes();
            if bytes > 0 || connection.needs_memory_accounting() {
                self.update_charge(*connection_id);
            }
        }
    }

    /// Counts `bytes` of answers from which a client's next reply is being built.
    pub(crate) fn add_partial_result_bytes(&mut self, connection_id: ConnectionId, bytes: usize) {
        if let Some(connection) = self.get_mut(connection_id) {
            connection.partial_result_bytes += bytes;
            if connection.partial_result_bytes >= CHARGED_CLIENT_BYTES_MIN {
                self.update_charge(connection_id);
            }
        }
    }

    /// Marks a connection as having output or needing to be closed, and updates its budget charge.
    #[inline]
    pub(super) fn mark_dirty(&mut self, connection_id: ConnectionId) {
        if self
            .table
            .mark_dirty(connection_id)
            .is_some_and(|connection| connection.needs_memory_accounting())
        {
            self.update_charge(connection_id);
        }
    }

    /// Marks a connection as having input.
    #[inline]
    pub(crate) fn mark_ready(&mut self, connection_id: ConnectionId) {
        if let Some(connection) = self.table.get_mut(connection_id)
            && !connection.is_in_ready_queue
        {
            connection.is_in_ready_queue = true;
            self.ready.push_back(connection_id);
        }
    }

    /// Whether any connection is queued with input to process.
    pub(crate) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Number of connections marked ready.
    #[inline]
    pub(crate) fn ready(&self) -> usize {
        self.ready.len()
    }

    /// Pops the connection that has been ready longest, and sets its output limit for this turn.
    /// `None` if none is ready, or that one has closed since.
    #[inline]
    pub(crate) fn pop_ready(&mut self) -> Option<&mut Connection> {
        let connection_id = self.ready.pop_front()?;
        if self.table.get(connection_id)?.eof_received {
            // It is finished after this turn if its input holds no whole command.
            self.table.mark_dirty(connection_id);
        }
        let connection = self.table.get_mut(connection_id)?;
        connection.is_in_ready_queue = false;
        connection.turn_output_limit =
            connection.outbox.bytes.len() + CONNECTION_TURN_REPLY_BYTES_MAX;
        Some(connection)
    }
}
