//! Blocked clients.
//!
//! A blocking command first sends a [take](piccolo_command::blocking::take) for each run of keys in
//! one slot, in order. If all are empty, it sends a standing WAIT for each run, and a further take
//! when a leader answers one. A client has at most one take in flight, and its timeout and CLIENT
//! UNBLOCK wait for that take. So this shard alone decides whether the command returns elements.

pub(crate) mod leader;
pub(crate) mod receipts;
mod requests;
pub(crate) mod returns;
mod waiter;

use std::collections::BTreeSet;

use piccolo_command::ReplyErrorKind;
use piccolo_command::blocking::Blocking;
use piccolo_command::blocking::take::TakeAnswer;
use piccolo_resp::value;
use piccolo_schema::lender::Lender;
use piccolo_schema::time::Moment;
use slab::Slab;

use super::users::checks::deny;
use crate::shard::clients::connection::Connection;
use crate::shard::clients::dispatch::Invocation;
use crate::shard::clients::reply_order::ReplyTo;
use crate::shard::mesh::error::ClusterError;
use crate::shard::mesh::work::{DEADLINE, Requester};
use crate::shard::runtime::io::MessagingIo;
use crate::shard::transport::ConnectionId;
use crate::stats::calls::CallResult;
use receipts::{Acknowledgments, AnsweredReceipt};
use requests::{forward_take, send_waits, spawn_move, take_on_fast_path};
use returns::{Popped, Returns, UnsentPops};
use waiter::{KeyRun, OpenTake, WaitState, Waiter, key_runs};

pub(super) use waiter::EndOfWait;

/// With this many pops in doubt, the shard begins no further ones.
const POPS_IN_DOUBT_MAX: usize = 1 << 16;
const POPS_IN_DOUBT_ERROR: &str = "BUSY too many blocking pops have not been answered by their \
    slots. Nothing was changed; see `piccolo status`.";

/// The most [`KeyRun`]s in one blocking command. Each costs a round trip.
const RUNS_MAX: usize = 4096;
const TOO_MANY_SLOTS_ERROR: &str = "ERR the keys are spread over more than 4096 slots: name fewer \
    keys, or give them the same {hashtag}";

/// The blocked clients of one shard.
#[derive(Debug, Default)]
pub(super) struct BlockedClients {
    waiters: Slab<Waiter>,
    /// The timeouts in order, each with its index in `waiters`.
    deadlines: BTreeSet<(Moment, usize)>,
    /// The waiters whose WAIT request was dropped, and is sent again at the next tick.
    waiters_with_lost_wait: BTreeSet<usize>,
    /// The waiters whose repeated take was refused, and is sent again at the next tick.
    waiters_with_refused_take: Vec<usize>,
    /// Waiters whose client has gone since the last turn.
    abandoned: Vec<usize>,
    /// Counts the attempts to pop or read, which gives each its [`OpenTake::number`].
    last_take_number: u64,
    /// The waiters without a client that repeat a pop until they learn its outcome.
    pops_in_doubt: BTreeSet<usize>,
    pub(super) acknowledgments: Acknowledgments,
    /// The number of clients whose command has found nothing and waits.
    pub(super) waiting_count: usize,
    /// Puts back the elements that were popped for clients that have disconnected.
    returns: Returns,
}

impl BlockedClients {
    /// The blocking commands in progress, also of clients that have gone, plus the pops that are
    /// still to be undone.
    pub(super) fn unfinished_count(&self) -> usize {
        self.waiters.len() + self.returns.count()
    }

    /// The takes in flight that may pop, plus the pops that are still to be undone.
    pub(super) fn open_pop_count(&self) -> usize {
        let takes = self.waiters.iter().filter(|(_, it)| it.take.is_some() && it.pops());
        takes.count() + self.returns.count()
    }

    /// Runs a blocking command of a client that has no pending reply.
    pub(super) fn begin(&mut self, io: &mut MessagingIo<'_>, call: &Invocation<'_>, it: Blocking) {
        let Invocation { connection_id, command, args, .. } = *call;
        if io.env.context.pops_paused_at.is_some() && it.return_place().is_some() {
            return io.connections.close_after_replies(connection_id);
        }
        if self.pops_in_doubt.len() >= POPS_IN_DOUBT_MAX && it.return_place().is_some() {
            return io.connections.send_error(connection_id, POPS_IN_DOUBT_ERROR);
        }
        let Some(session) = io.connections.session(connection_id) else { return };
        let (database, resp3) = (session.database, session.resp3);
        let take = (command, args, &it, resp3);
        let answer = call.slot.and_then(|slot| take_on_fast_path(io, slot, database, take, 0));
        match answer.as_deref().map(TakeAnswer::parse) {
            Some(TakeAnswer::Found { expiry, reply }) => {
                io.connections.send_reply(connection_id, |out| out.raw(reply));
                let popped = call.slot.and_then(|at| Popped::new(&it, at, database, expiry, reply));
                return Returns::keep_until_sent(io.connections, connection_id, popped);
            }
            Some(TakeAnswer::Error(reply)) => {
                return io.connections.send_reply(connection_id, |out| out.raw(reply));
            }
            _ => {}
        }
        let runs = key_runs(&args, it.keys.clone(), database);
        if runs.len() > RUNS_MAX {
            return io.connections.send_error(connection_id, TOO_MANY_SLOTS_ERROR);
        }
        let index = self.waiters.vacant_key();
        if let Some(Connection { session, is_blocked, .. }) = io.connections.get_mut(connection_id)
        {
            // Counted when it ends, but without its duration, which is no latency.
            (session.running_command, session.blocked, *is_blocked) = (None, Some(index), true);
        }
        let mut waiter = Waiter {
            client: Some(io.reserve_reply_and_pause(connection_id)),
            command,
            args: args.owned(&Lender::default()),
            runs,
            blocking: it,
            database,
            resp3,
            started_at: io.now(),
            runs_tried: usize::from(answer.is_some()),
            take: None,
            streams: (0, Vec::new()),
            last_stream_ids: Vec::new(),
            has_waited: false,
            end: io.env.context.shutdown_began_at.map(|_| EndOfWait::Shutdown),
            denial_error: None,
            unblockers: Vec::new(),
            earlier_pops: Vec::new(),
        };
        answer.inspect(|ids| waiter.resolve_last_ids(ids));
        self.deadlines.extend(waiter.deadline().map(|deadline| (deadline, index)));
        self.waiters.insert(waiter);
        self.advance(io, index);
    }

    /// Advances the blocking command at `index`: sends its next take (an attempt to pop or read),
    /// replies, or waits. Does nothing while a take is in flight.
    fn advance(&mut self, io: &mut MessagingIo<'_>, index: usize) {
        while let Some(waiter) = self.waiters.get_mut(index).filter(|it| it.take.is_none()) {
            let is_woken = |run: &KeyRun| matches!(run.wait, WaitState::Woken(_));
            let is_paused = waiter.end == Some(EndOfWait::Shutdown) && waiter.pops();
            if waiter.client.is_none() {
                self.remove(io, index);
            } else if waiter.runs_tried < waiter.runs.len() && !is_paused {
                waiter.runs_tried += 1;
                let run = waiter.runs_tried - 1;
                self.begin_take(io, index, run);
            } else if let Some(reply) = waiter.final_reply() {
                let was_ended = waiter.streams.0 == 0;
                self.reply(io, index, &reply, was_ended);
            } else if let Some(run) = waiter.runs.iter().position(is_woken) {
                self.begin_take(io, index, run);
            } else {
                self.waiting_count += usize::from(!std::mem::replace(&mut waiter.has_waited, true));
                return send_waits(io, index, waiter);
            }
        }
    }

    /// Starts an attempt to pop or read the keys of one [`KeyRun`], at their slot's leader.
    fn begin_take(&mut self, io: &mut MessagingIo<'_>, index: usize, run: usize) {
        let waiter = &mut self.waiters[index];
        let wait = match std::mem::replace(&mut waiter.runs[run].wait, WaitState::NotSent) {
            WaitState::Woken(id) => id,
            _ => 0,
        };
        self.last_take_number += 1;
        let (number, first_sent_at) = (self.last_take_number, io.now());
        waiter.take = Some(OpenTake { run, number, first_sent_at, is_repeat: false, wait });
        if waiter.moves_across_slots() {
            return spawn_move(io, index, waiter);
        }
        // The take removes the WAIT at the leader.
        io.forwarder.direct.forget(wait);
        let answer = waiter.with_args_of_run(run, |args, blocking| {
            let take = (waiter.command, *args, blocking, waiter.resp3);
            take_on_fast_path(io, waiter.runs[run].slot, waiter.database, take, wait)
        });
        match answer {
            Some(answer) => self.resolve_take(io, index, &answer),
            None => forward_take(io, index, waiter),
        }
    }

    /// Handles the answer to a forwarded take, and repeats the take if its outcome is unknown.
    pub(super) fn on_take_answer(&mut self, io: &mut MessagingIo<'_>, index: usize, answer: &[u8]) {
        let waiter = &mut self.waiters[index];
        let Some(take) = &mut waiter.take else { return };
        let error = ReplyErrorKind::of(answer);
        let is_refused_repeat = take.is_repeat && error.is_some_and(ReplyErrorKind::is_refusal);
        if error != Some(ReplyErrorKind::OutcomeUnknown) && !is_refused_repeat {
            let OpenTake { run, number, is_repeat: was_repeated, .. } = *take;
            let is_found = matches!(TakeAnswer::parse(answer), TakeAnswer::Found { .. });
            if waiter.command.is_write() && (is_found || was_repeated) {
                let (slot, id, answer_bytes) =
                    (waiter.runs[run].slot, waiter.receipt(index), answer.len());
                let receipt = AnsweredReceipt { slot, id, number, answer_bytes, was_repeated };
                self.acknowledgments.schedule(receipt, io.now());
            }
            self.resolve_take(io, index, answer);
            return self.advance(io, index);
        }
        take.is_repeat = true;
        let open_for = io.now().since(take.first_sent_at);
        if is_refused_repeat && open_for >= DEADLINE || open_for >= 2 * DEADLINE {
            self.reply(io, index, &ClusterError::OutcomeUnknown.reply(), false);
        }
        let waiter = &mut self.waiters[index];
        if waiter.client.is_none() {
            if !waiter.pops() {
                return self.remove(io, index);
            }
            self.pops_in_doubt.insert(index);
        }
        if is_refused_repeat {
            self.waiters_with_refused_take.push(index);
        } else {
            forward_take(io, index, waiter);
        }
    }

    /// Handles the answer to a request that puts elements back.
    pub(super) fn on_return_answer(
        &mut self,
        io: &mut MessagingIo<'_>,
        number: u64,
        answer: &[u8],
    ) {
        if let Some(receipt) = self.returns.on_answer(io, number, answer) {
            self.acknowledgments.schedule(receipt, io.now());
        }
    }

    /// Handles the reply of a BLMOVE's transaction. It has no receipt, so it is never repeated.
    pub(super) fn on_move_reply(&mut self, io: &mut MessagingIo<'_>, index: usize, reply: &[u8]) {
        if let Some(OpenTake { wait, .. }) = self.waiters[index].take.take() {
            io.cancel(wait);
        }
        if value::bulk(reply).is_some() || ReplyErrorKind::of(reply).is_some() {
            self.reply(io, index, reply, false);
        }
        self.advance(io, index);
    }

    /// Closes the open take, whose outcome is known, and replies if that ends the command.
    fn resolve_take(&mut self, io: &mut MessagingIo<'_>, index: usize, answer: &[u8]) {
        let waiter = &mut self.waiters[index];
        let Some(OpenTake { run, .. }) = waiter.take.take() else { return };
        let (has_others, reads_streams) = (waiter.runs.len() > 1, waiter.blocking.reads_streams());
        match TakeAnswer::parse(answer) {
            TakeAnswer::Found { reply, .. } if has_others && reads_streams => {
                let header = reply.iter().position(|byte| *byte == b'\n').map_or(0, |at| at + 1);
                let count = piccolo_resp::number::parse_u64(reply[1..header].trim_ascii_end());
                waiter.streams.0 += count.unwrap_or(0) as usize;
                waiter.streams.1.extend_from_slice(&reply[header..]);
            }
            TakeAnswer::Found { expiry, reply } => {
                let slot = waiter.runs[run].slot;
                let popped = Popped::new(&waiter.blocking, slot, waiter.database, expiry, reply);
                match waiter.client {
                    Some(client) => {
                        self.reply(io, index, reply, false);
                        Returns::keep_until_sent(io.connections, client.connection_id, popped);
                    }
                    None => self.returns.queue(popped),
                }
            }
            TakeAnswer::Empty(ids) => waiter.resolve_last_ids(ids),
            // Entries that a group was given must reach the client. Its next read finds the error.
            TakeAnswer::Error(_) if waiter.streams.0 > 0 && waiter.command.is_write() => {}
            // The client reconnects after a close, but would pass an error on to its user.
            TakeAnswer::Error(error)
                if io.env.context.pops_paused_at.is_some()
                    && ReplyErrorKind::of(error) == Some(ReplyErrorKind::ClusterDown) =>
            {
                waiter.end = Some(EndOfWait::Shutdown);
            }
            // A slot without a leader does not stop the client's other queues.
            TakeAnswer::Error(error)
                if has_others
                    && !reads_streams
                    && ReplyErrorKind::of(error) == Some(ReplyErrorKind::ClusterDown) => {}
            TakeAnswer::Error(error) => self.reply(io, index, error, false),
        }
    }

    /// Sends the command's reply, unless the client has gone. `was_ended`: the reply is that of
    /// the [`EndOfWait`].
    fn reply(&mut self, io: &mut MessagingIo<'_>, index: usize, reply: &[u8], was_ended: bool) {
        let waiter = &mut self.waiters[index];
        for unblocker in waiter.unblockers.drain(..) {
            io.env.reply(unblocker, if was_ended { b":1\r\n" } else { b":0\r\n" });
        }
        let Some(client) = waiter.client.take() else { return };
        self.waiting_count -= usize::from(waiter.has_waited);
        io.env.context.counters.calls.count(waiter.command.number, CallResult::from_reply(reply));
        if let Some(connection) = io.connections.get_mut(client.connection_id) {
            (connection.session.blocked, connection.is_blocked) = (None, false);
        }
        if reply.is_empty() {
            io.connections.close_after_replies(client.connection_id);
        }
        io.reply(client, reply);
    }

    /// Drops the waiter at `index` without a reply, and cancels its WAIT requests.
    fn remove(&mut self, io: &mut MessagingIo<'_>, index: usize) {
        let waiter = self.waiters.remove(index);
        self.waiters_with_lost_wait.remove(&index);
        self.pops_in_doubt.remove(&index);
        waiter.deadline().map(|deadline| self.deadlines.remove(&(deadline, index)));
        self.returns.queue(waiter.earlier_pops);
        for unblocker in waiter.unblockers {
            io.env.reply(unblocker, b":0\r\n");
        }
        for run in waiter.runs {
            if let WaitState::Sent(id) | WaitState::Woken(id) = run.wait {
                io.cancel(id);
            }
        }
    }

    /// Handles a leader's notice that an awaited key has elements, or the loss of that WAIT
    /// request.
    pub(super) fn on_wait_answer(
        &mut self,
        io: &mut MessagingIo<'_>,
        owner_id: u64,
        request: u64,
        is_woken: bool,
    ) {
        let (index, run) = (owner_id as u32 as usize, (owner_id >> 32) as usize);
        let run = self.waiters.get_mut(index).and_then(|waiter| waiter.runs.get_mut(run));
        let Some(run) = run.filter(|run| run.wait == WaitState::Sent(request)) else { return };
        if is_woken {
            run.wait = WaitState::Woken(request);
            self.advance(io, index);
        } else {
            run.wait = WaitState::Lost;
            self.waiters_with_lost_wait.insert(index);
        }
    }

    /// Undoes the pops of a client that has gone. If its `waiter` is popping from the same slot,
    /// that later pop is undone first, so that a list regains its order.
    pub(super) fn return_unsent(&mut self, unsent: UnsentPops, waiter: Option<usize>) {
        let mut pops: Vec<Popped> = unsent.into_latest_first().collect();
        if let Some(waiter) = waiter.map(|index| &mut self.waiters[index]).filter(|it| it.pops())
            && let Some(take) = waiter.take
        {
            let slot = waiter.runs[take.run].slot;
            waiter.earlier_pops.extend(pops.extract_if(.., |popped| popped.slot == slot));
        }
        self.returns.queue(pops);
    }

    /// The waiter's client has gone. Returns the position of the reply that it will not get.
    pub(super) fn abandon(&mut self, index: usize) -> Option<ReplyTo> {
        let waiter = &mut self.waiters[index];
        let client = waiter.client.take()?;
        self.waiting_count -= usize::from(waiter.has_waited);
        self.abandoned.push(index);
        Some(client)
    }

    /// CLIENT UNBLOCK. `requester` learns whether it ended the command.
    pub(super) fn unblock(
        &mut self,
        io: &mut MessagingIo<'_>,
        index: usize,
        end: EndOfWait,
        requester: Requester,
    ) {
        self.waiters[index].unblockers.push(requester);
        self.end_wait(io, index, end);
    }

    /// Makes every blocked client stop waiting, once its take in flight is answered.
    pub(super) fn end_all_waits(&mut self, io: &mut MessagingIo<'_>, end: EndOfWait) {
        for index in self.waiters.iter().map(|(index, _)| index).collect::<Vec<_>>() {
            self.end_wait(io, index, end);
        }
    }

    /// Closes the clients that wait to pop, each once its take in flight is answered.
    pub(super) fn end_waits_to_pop(&mut self, io: &mut MessagingIo<'_>) {
        let popping = self.waiters.iter().filter(|(_, waiter)| waiter.pops());
        for index in popping.map(|(index, _)| index).collect::<Vec<_>>() {
            self.end_wait(io, index, EndOfWait::Shutdown);
        }
    }

    /// Replies NOPERM to the clients whose user may no longer run their command.
    pub(super) fn end_denied_waits(&mut self, io: &mut MessagingIo<'_>) {
        let denied = self.waiters.iter().filter_map(|(index, waiter)| {
            let session = &io.connections.get(waiter.client?.connection_id)?.session;
            let user = session.login.user.as_ref()?;
            let denial = user.check(waiter.command, &waiter.args.args()).err()?;
            io.env.context.own_shared_counters().calls.count_rejected(waiter.command.number);
            Some((index, deny(&io.env.context, session, denial)))
        });
        for (index, error) in denied.collect::<Vec<_>>() {
            self.waiters[index].denial_error = Some(error.into());
            self.end_wait(io, index, EndOfWait::Denied);
        }
    }

    /// Makes a blocked client stop waiting, once any take in flight is answered.
    fn end_wait(&mut self, io: &mut MessagingIo<'_>, index: usize, end: EndOfWait) {
        self.waiters[index].end.get_or_insert(end);
        self.advance(io, index);
    }

    /// Ends the waits that have timed out or whose client has gone, and puts back the elements that
    /// were popped for such clients.
    pub(super) fn run(&mut self, io: &mut MessagingIo<'_>) {
        while let Some(index) = self.abandoned.pop() {
            self.advance(io, index);
        }
        while let Some(&(deadline, index)) = self.deadlines.first()
            && deadline <= io.now()
        {
            self.deadlines.pop_first();
            self.end_wait(io, index, EndOfWait::Timeout);
        }
        self.returns.send_queued(io);
    }

    /// When [`Self::run`] has something to do.
    pub(super) fn deadline(&self) -> Moment {
        if !self.abandoned.is_empty() || self.returns.has_queued() {
            return Moment(0);
        }
        self.deadlines.first().map_or(Moment::NEVER, |(deadline, _)| *deadline)
    }

    /// Sends the requests that were dropped or refused again: WAITs, takes, and those that put
    /// elements back.
    pub(super) fn tick(&mut self, io: &mut MessagingIo<'_>) {
        for index in std::mem::take(&mut self.waiters_with_lost_wait) {
            let lost = self.waiters[index].runs.iter_mut().filter(|it| it.wait == WaitState::Lost);
            lost.for_each(|run| run.wait = WaitState::NotSent);
            self.advance(io, index);
        }
        for index in std::mem::take(&mut self.waiters_with_refused_take) {
            forward_take(io, index, &self.waiters[index]);
        }
        self.returns.tick(io);
        self.acknowledgments.tick(io);
        if self.waiters.capacity() > 4 * self.waiters.len().max(1024) {
            self.waiters.shrink_to_fit();
        }
    }

    /// The index of the waiter of the client with this CLIENT ID, if that client is blocked.
    pub(super) fn find(&self, io: &MessagingIo<'_>, client_id: u64) -> Option<usize> {
        let has_id = |id: ConnectionId| {
            io.connections.get(id).is_some_and(|client| client.session.info.id == client_id)
        };
        let is_it = |waiter: &Waiter| waiter.client.is_some_and(|to| has_id(to.connection_id));
        self.waiters.iter().find(|(_, waiter)| is_it(waiter)).map(|(index, _)| index)
    }
}
