//! Blocking commands, such as BLPOP.
//!
//! | part | what it does |
//! |---|---|
//! | [`protocol`] | the task of one command, from its first attempt to its reply: start here |
//! | this file | the table of a shard's blocked clients, through which others end a wait |
//! | [`call`] | the arguments and progress of one command |
//! | [`several_slots`] | which keys a command tries, if they are in several slots |
//! | [`peeks`], [`claims`] | which keys have elements that no other client is about to pop |
//! | [`rounds`] | the same for all pops on many slots that start together |
//! | [`waits`] | the requests by which leaders report new elements |
//! | [`receipts`], [`returns`] | what a pop leaves behind |
//! | [`leader`] | the queues and the pops at a slot's leader |

mod call;
mod claims;
pub(crate) mod leader;
mod peeks;
mod protocol;
mod receipts;
pub(crate) mod returns;
mod rounds;
mod several_slots;
mod waits;

use piccolo_command::blocking::Blocking;
use piccolo_command::blocking::take::TakeAnswer;
use piccolo_schema::ids::Slot;
use slab::Slab;

use crate::shard::clients::connection::Connection;
use crate::shard::clients::dispatch::Invocation;
use crate::shard::clients::reply_order::ReplyTo;
use crate::shard::mesh::shard_request::TaskId;
use crate::shard::mesh::work::Requester;
use crate::shard::runtime::io::ShardIo;
use crate::shard::runtime::task_runner::queue::TaskQueue;
use crate::shard::transport::ConnectionId;
use crate::stats::calls::CallResult;
use call::{BlockingCall, key_runs};
use claims::Claims;
use protocol::{local_take, take_on_fast_path};
use receipts::Acknowledgments;
use returns::{Popped, Returns, UnsentPops};

pub(crate) use call::EndOfWait;

/// With this many pops in doubt, the shard begins no further ones.
const POPS_IN_DOUBT_MAX: usize = 1 << 16;
const POPS_IN_DOUBT_ERROR: &str = "BUSY too many blocking pops have not been answered by their \
    slots. Nothing was changed; see `piccolo status`.";

/// The most [runs](call::KeyRun) of consecutive keys of one slot in a blocking command. Each may
/// need a request.
const RUNS_MAX: usize = 4096;
const TOO_MANY_SLOTS_ERROR: &str = "ERR the keys are spread over more than 4096 slots: name fewer \
    keys, or give them the same {hashtag}";

/// What the task of a blocking command shares with the rest of its shard.
#[derive(Debug)]
struct Waiter {
    task: TaskId,
    /// Where the reply goes. `None` once the client has its reply, or has gone.
    client: Option<ReplyTo>,
    /// The slot of the take in flight, if that take may pop.
    pops_in: Option<Slot>,
    /// The command has found nothing, and counts as a blocked client.
    has_waited: bool,
    /// It waits at several leaders, so its task must check those waits when routes change.
    has_several_runs: bool,
    /// The CLIENT UNBLOCK requests, which are answered once the take in flight is.
    unblockers: Vec<(Requester, EndOfWait)>,
    /// The unsent pops of a client that has gone, which are undone after the take in flight.
    earlier_pops: Vec<Popped>,
}

/// The blocked clients of one shard.
#[derive(Debug, Default)]
pub(crate) struct BlockedClients {
    waiters: Slab<Waiter>,
    /// Counts the forwarded takes. The number identifies a take in its receipt.
    last_take_number: u64,
    /// The tasks without a client that repeat a pop until they learn its outcome.
    pops_in_doubt: usize,
    acknowledgments: Acknowledgments,
    /// The number of clients whose command has found nothing and waits.
    pub(crate) waiting_count: usize,
    returns: Returns,
    claims: Claims,
    groups: rounds::Groups,
    /// The routes' count of destination changes at the last tick.
    destination_change_count: u64,
}

impl BlockedClients {
    /// The blocking commands in progress, also of clients that have gone, plus the pops that are
    /// still to be undone.
    pub(crate) fn unfinished_count(&self) -> usize {
        self.waiters.len() + self.returns.count()
    }

    /// Each kind of state that only a command in progress needs, and whether any exists.
    pub(crate) fn transient_state(&self) -> [(&'static str, bool); 4] {
        [
            ("a blocked client", !self.waiters.is_empty() || self.waiting_count > 0),
            ("a pop to undo", self.returns.count() + self.pops_in_doubt > 0),
            ("a claim", self.claims.has_open()),
            ("a round", !self.groups.is_empty()),
        ]
    }

    /// The takes in flight that may pop, plus the pops that are still to be undone.
    pub(crate) fn open_pop_count(&self) -> usize {
        self.waiters.iter().filter(|(_, waiter)| waiter.pops_in.is_some()).count()
            + self.returns.count()
    }

    /// Whether some pops are still to be undone.
    pub(crate) fn has_returns(&self) -> bool {
        self.returns.count() > 0
    }

    pub(crate) fn task_of(&self, waiter: usize) -> TaskId {
        self.waiters[waiter].task
    }

    /// Runs a blocking command of a client that has no pending reply. It needs a task unless the
    /// fast path finds elements.
    pub(crate) fn begin(
        &mut self,
        io: &mut ShardIo<'_>,
        call: &Invocation<'_>,
        blocking: Blocking,
    ) {
        let Invocation { connection_id, command, args, .. } = *call;
        if io.env.context.pops_paused_at.is_some() && blocking.return_place().is_some() {
            return io.connections.close_after_replies(connection_id);
        }
        if let Some(error) = io.env.context.read_only_error_for(command) {
            return io.connections.send_error(connection_id, error);
        }
        if self.pops_in_doubt >= POPS_IN_DOUBT_MAX && blocking.return_place().is_some() {
            return io.connections.send_error(connection_id, POPS_IN_DOUBT_ERROR);
        }

        // The fast path: all keys are in one slot of this shard, and one has elements.
        let Some(session) = io.connections.session(connection_id) else { return };
        let (database, resp3) = (session.database, session.resp3);
        let take = &local_take(command, args, &blocking, resp3);
        let answer = call.slot.and_then(|slot| take_on_fast_path(io, slot, database, take, 0));
        match answer.as_deref().map(TakeAnswer::parse) {
            Some(TakeAnswer::Found { expiry, reply }) => {
                io.connections.send_reply(connection_id, |out| out.raw(reply));
                let popped =
                    call.slot.and_then(|at| Popped::new(&blocking, at, database, expiry, reply));
                return Returns::keep_until_sent(io.connections, connection_id, popped);
            }
            Some(TakeAnswer::Error(reply)) => {
                return io.connections.send_reply(connection_id, |out| out.raw(reply));
            }
            _ => {}
        }

        // Otherwise the client blocks, and a task takes from the leaders or waits there.
        let runs = key_runs(&io.env.context.locator, &args, blocking.keys.clone(), database);
        if runs.len() > RUNS_MAX {
            return io.connections.send_error(connection_id, TOO_MANY_SLOTS_ERROR);
        }
        let index = self.waiters.vacant_key();
        if let Some(Connection { session, is_blocked, .. }) = io.connections.get_mut(connection_id)
        {
            // Counted when it ends, but without its duration, which is no latency.
            (session.running_command, session.blocked, *is_blocked) = (None, Some(index), true);
        }
        let mut call = BlockingCall::new(index, call, blocking, runs, database, resp3, io.now());
        answer.as_ref().inspect(|ids| call.record_last_ids(0, ids));
        self.waiters.insert(Waiter {
            has_several_runs: call.runs.len() > 1,
            task: io.tasks().spawn_task(protocol::task(call, answer.is_some().into()), resp3),
            client: Some(io.reserve_reply_and_pause(connection_id)),
            pops_in: None,
            has_waited: false,
            unblockers: Vec::new(),
            earlier_pops: Vec::new(),
        });
    }

    /// Sends a command's reply, unless the client has gone. An empty reply closes the connection.
    fn reply(&mut self, io: &mut ShardIo<'_>, call: &BlockingCall, reply: &[u8]) {
        let waiter = &mut self.waiters[call.index];
        waiter.answer_unblockers(io, false);
        let Some(client) = waiter.client.take() else { return };
        self.waiting_count -= usize::from(waiter.has_waited);
        io.env.context.counters.calls.count(call.command.number, CallResult::from_reply(reply));
        if let Some(connection) = io.connections.get_mut(client.connection_id) {
            (connection.session.blocked, connection.is_blocked) = (None, false);
        }
        if reply.is_empty() {
            io.connections.close_after_replies(client.connection_id);
        }
        io.reply(client, reply);
    }

    /// Removes the waiter of a task that has ended.
    fn remove(&mut self, io: &mut ShardIo<'_>, index: usize) {
        let mut waiter = self.waiters.remove(index);
        debug_assert!(waiter.client.is_none(), "a task ends only after its reply or a disconnect");
        debug_assert!(waiter.pops_in.is_none(), "a task learns the outcome of its pop");
        waiter.answer_unblockers(io, false);
        self.returns.queue(io.tasks(), waiter.earlier_pops);
    }

    /// Undoes the pops of a client that has gone. If its `waiter` is popping from the same slot,
    /// that later pop is undone first, so that a list regains its order.
    pub(crate) fn return_unsent(
        &mut self,
        tasks: &mut TaskQueue,
        unsent: UnsentPops,
        waiter: Option<usize>,
    ) {
        let mut pops: Vec<Popped> = unsent.into_latest_first().collect();
        if let Some(Waiter { pops_in, earlier_pops, .. }) = waiter.map(|at| &mut self.waiters[at]) {
            earlier_pops.extend(pops.extract_if(.., |popped| Some(popped.slot) == *pops_in));
        }
        self.returns.queue(tasks, pops);
    }

    /// The waiter's client has gone. Returns the position of the reply that it will not get. The
    /// task is not dropped, because its take in flight may have popped an element.
    pub(crate) fn abandon(&mut self, tasks: &mut TaskQueue, index: usize) -> Option<ReplyTo> {
        let waiter = &mut self.waiters[index];
        let client = waiter.client.take()?;
        self.waiting_count -= usize::from(waiter.has_waited);
        tasks.wake(waiter.task);
        Some(client)
    }

    /// CLIENT UNBLOCK. `requester` learns whether it has ended a command.
    pub(crate) fn unblock(
        &mut self,
        io: &mut ShardIo<'_>,
        client_id: u64,
        end: EndOfWait,
        requester: Requester,
    ) {
        let has_id = |id: ConnectionId| {
            io.connections.get(id).is_some_and(|client| client.session.info.id == client_id)
        };
        let mut waiters = self.waiters.iter_mut().map(|(_, waiter)| waiter);
        match waiters.find(|waiter| waiter.client.is_some_and(|to| has_id(to.connection_id))) {
            Some(waiter) => {
                waiter.unblockers.push((requester, end));
                io.tasks().wake(waiter.task);
            }
            None => io.env.reply(requester, b":0\r\n"),
        }
    }

    /// Makes every task check whether its wait has ended: after a change of the users or the
    /// settings, and when the node is about to stop.
    pub(crate) fn wake_all(&self, tasks: &mut TaskQueue) {
        for (_, waiter) in &self.waiters {
            tasks.wake(waiter.task);
        }
    }

    pub(crate) fn tick(&mut self, io: &mut ShardIo<'_>) {
        self.acknowledgments.tick(io, &self.waiters, &self.returns);
        let changes = io.slots.routes.destination_change_count();
        if std::mem::replace(&mut self.destination_change_count, changes) != changes {
            let waiters = self.waiters.iter().filter(|(_, waiter)| waiter.has_several_runs);
            waiters.for_each(|(_, waiter)| io.tasks().wake(waiter.task));
        }
        if self.waiters.capacity() > 4 * self.waiters.len().max(1024) {
            self.waiters.shrink_to_fit();
        }
    }
}

impl Waiter {
    /// At most the first request has ended the command.
    fn answer_unblockers(&mut self, io: &mut ShardIo<'_>, mut was_unblocked: bool) {
        for (unblocker, _) in self.unblockers.drain(..) {
            let was_first = std::mem::take(&mut was_unblocked);
            io.env.reply(unblocker, if was_first { b":1\r\n" } else { b":0\r\n" });
        }
    }
}
