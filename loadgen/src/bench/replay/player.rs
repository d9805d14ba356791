//! The event loop of a replay: gives each due command to its client, and connects the clients.

use std::collections::{BTreeMap, BTreeSet};

use mio::{Events, Waker};

use super::accounts::{Accounts, Sent};
use super::client::{Client, Transaction, Wait};
use super::codec::ReplayCodec;
use super::command::Role;
use super::schedule::Schedule;
use super::{ReplaySummary, Speed};
use crate::bench::plan::Plan;
use crate::bench::tally::{MeasurementWindow, Tally};
use crate::bench::threads::{RunState, Start, Task};
use crate::bench::timer::{TIMER_TOKEN, Timer, link_events};
use crate::clock::{self, MILLISECOND};
use crate::link::LinkError;
use crate::pool::{EVENTS_PER_POLL_MAX, LinkEventHandler, LinkPool, RECONNECT_DELAY_NANOS};
use crate::protocol::{Answer, ProtocolError};
use crate::slot_map::SlotMap;
use crate::spread::{STALL_NANOS_MAX, Spread};

/// At the recorded pace, a blocking command may wait so much longer than it did. Redis checks the
/// timeouts of blocked clients every 100 ms. A higher speed shortens it, down to one poll, as
/// far as the target's other replies show that a mere delay would be much shorter.
const BLOCKING_GRACE_NANOS: u64 = 250 * MILLISECOND;
const POLL_NANOS_MAX: u64 = 20 * MILLISECOND;

pub(super) struct Player<'a> {
    plan: &'a Plan,
    schedule: Schedule,
    accounts: Accounts<'a>,
    pool: LinkPool<ReplayCodec, Sent>,
    spread: Spread,
    timer: Timer,
    blocking_grace_nanos: u64,
    clients: Vec<Client>,
    client_by_address: BTreeMap<Vec<u8>, usize>,
    /// The clients that have commands to send, or that are blocked.
    busy_clients: BTreeSet<usize>,
    /// How many of them were blocked in the last turn.
    blocked_count: usize,
    /// For how long replies have been awaited since the last one came.
    silent_nanos: u64,
}

impl<'a> Player<'a> {
    /// Fails unless every target accepts the login.
    pub(super) fn connect(
        plan: &'a Plan,
        slots: SlotMap,
        speed: Speed,
        schedule: impl FnOnce(Waker) -> Schedule,
        summary: &'a mut ReplaySummary,
    ) -> Result<Self, String> {
        for target in slots.nodes() {
            plan.check_reachable(*target)?;
        }
        let spread = Spread::new(slots.nodes().len());
        let pool = LinkPool::new(plan.client_count, slots, plan.handshake.clone())?;
        let waker = Waker::new(pool.registry(), TIMER_TOKEN).map_err(|error| error.to_string())?;
        let grace = speed.0.map_or(0.0, |factor| BLOCKING_GRACE_NANOS as f64 / factor.max(1.0));
        Ok(Self {
            plan,
            schedule: schedule(waker),
            accounts: Accounts::new(Tally::of(plan, MeasurementWindow::NEVER), summary),
            timer: Timer::new(pool.registry(), TIMER_TOKEN).map_err(|error| error.to_string())?,
            pool,
            spread,
            blocking_grace_nanos: POLL_NANOS_MAX.max(grace as u64),
            clients: Vec::new(),
            client_by_address: BTreeMap::new(),
            busy_clients: BTreeSet::new(),
            blocked_count: 0,
            silent_nanos: 0,
        })
    }

    /// Queues the commands that are due. Returns when the next is, unless something else must
    /// happen first.
    fn take_due_commands(&mut self, now: u64) -> Option<u64> {
        while self.accounts.has_room(self.blocked_count) {
            let (next, due) = self.schedule.peek(now, self.accounts.summary)?;
            if due > now {
                return Some(due);
            }
            let address = next.client.clone();
            let known = self.client_by_address.get(&address).copied();
            let client = known.or_else(|| self.add_client(address))?;
            let recorded = self.schedule.take(due)?;
            self.accounts.add(&recorded);
            self.clients[client].unsent.push_back((recorded, due));
            self.clients[client].last_used_at = now;
            self.busy_clients.insert(client);
        }
        None
    }

    /// Beyond `--connections`, a new client replaces the one that has been idle for longest. `None`
    /// while all await replies or are in transactions.
    fn add_client(&mut self, address: Vec<u8>) -> Option<usize> {
        let mut number = self.clients.len();
        if number == self.plan.client_count {
            let is_idle = |number: &usize| {
                let client = &self.clients[*number];
                client.unsent.is_empty()
                    && client.transaction == Transaction::None
                    && self.unanswered_count(client) <= usize::from(client.is_blocked())
            };
            number = (0..number).filter(is_idle).min_by_key(|number| {
                let client = &self.clients[*number];
                (client.is_subscriber || client.is_blocked(), client.last_used_at)
            })?;
            self.disconnect(number, None);
            let replaced = std::mem::replace(&mut self.clients[number], Client::new(&address));
            self.client_by_address.remove(&replaced.address);
        } else {
            self.clients.push(Client::new(&address));
        }
        self.accounts.summary.clients += 1;
        self.client_by_address.insert(address, number);
        Some(number)
    }

    fn unanswered_count(&self, client: &Client) -> usize {
        client.link.map_or(0, |link| self.pool.links[link].in_flight().len())
    }

    /// Sends what a client can send now.
    fn serve(&mut self, number: usize, now: u64) -> Result<(), String> {
        self.interrupt_if_overdue(number, now);
        self.clients[number].drop_lost_transaction(&mut self.accounts, now);
        while self.unanswered_count(&self.clients[number]) == 0
            && let Some((quit, _)) =
                self.clients[number].unsent.pop_front_if(|(next, _)| next.role == Role::Close)
        {
            self.disconnect(number, None);
            self.clients[number].transaction = Transaction::None;
            self.accounts.settle_unsent(&quit, None, now);
        }
        let client = &mut self.clients[number];
        if !client.can_send() || now < client.connect_at {
            return Ok(());
        }
        let is_new = client.link.is_none();
        let link = *client.link.get_or_insert_with(|| {
            let target = self.spread.choose(number, now).0;
            self.pool
                .find_link(number, target)
                .unwrap_or_else(|| self.pool.add_link(number, target))
        });
        // A link's buffer would grow if it got more before it has sent everything.
        if !self.pool.links[link].release_sent_output() {
            return Ok(());
        }
        client.enqueue(&mut self.pool.links[link], &mut self.accounts, now);
        let sent = if is_new {
            self.pool.connect(link).map_err(LinkError::from)
        } else {
            self.pool.links[link].flush()
        };
        sent.or_else(|error| self.on_link_error(link, &error))
    }

    /// The recorded client has gone on, or the recording has ended, but here its command is still
    /// blocked: another worker has got the job, or its timeout is too long for the speed.
    fn interrupt_if_overdue(&mut self, number: usize, now: u64) {
        let client = &mut self.clients[number];
        let is_oldest = |link: usize| {
            self.pool.links[link].is_open() && self.pool.links[link].in_flight().len() == 1
        };
        if let Wait::Blocked(overdue_since) = &mut client.wait
            && (!client.unsent.is_empty() || self.schedule.has_ended())
            && client.link.is_some_and(is_oldest)
            && now >= *overdue_since.get_or_insert(now) + self.blocking_grace_nanos
        {
            self.disconnect(number, None);
            self.clients[number].unblock(now);
        }
    }

    /// Closes a client's connection. Without an `answer`, its blocking command is no failure.
    fn disconnect(&mut self, number: usize, answer: Option<Answer<'_>>) {
        let Some(link) = self.clients[number].link.take() else { return };
        self.clients[number].on_disconnected();
        self.pool.close(link, |sent, _| {
            self.accounts.summary.interrupted += u64::from(answer.is_none());
            self.accounts.settle(&sent, answer, clock::monotonic_nanos());
        });
    }

    /// A machine that is frozen or cut off does not close its connections.
    fn leave_stalled_targets(&mut self, now: u64) -> Result<(), String> {
        let is_stalled = |sent: &Sent| {
            sent.role != Role::Blocking
                && sent.request.is_some_and(|it| now > it.sent_at + STALL_NANOS_MAX)
        };
        for link in 0..self.pool.links.len() {
            if self.pool.slots.nodes().len() > 1
                && self.pool.links[link].in_flight().front().is_some_and(is_stalled)
            {
                self.on_link_error(link, &LinkError::Stalled)?;
            }
        }
        Ok(())
    }

    /// Why the replay cannot go on, if so.
    fn obstacle(&mut self, now: u64) -> Option<&'static str> {
        if self.silent_nanos > self.plan.answer_timeout_nanos {
            return Some("the target stopped replying");
        }
        let is_in_transaction = |client: &Client| client.transaction != Transaction::None;
        let are_all_taken = self.accounts.pending_count == 0
            && self.clients.len() == self.plan.client_count
            && self.clients.iter().all(is_in_transaction);
        let (next, _) = are_all_taken.then(|| self.schedule.peek(now, self.accounts.summary))??;
        let is_new = !self.client_by_address.contains_key(&next.client);
        is_new.then_some("every connection is in a transaction: raise -c")
    }

    /// Ends the replay before the end of the file.
    fn give_up(&mut self, why: &str, now: u64) {
        let Accounts { tally, summary, .. } = &mut self.accounts;
        tally.keep_first_error(why);
        for link in 0..self.pool.links.len() {
            self.pool.close(link, |sent, _| {
                sent.request.iter().for_each(|request| tally.record_timeout(request, now));
            });
        }
        tally.errors.unsent = self.clients.iter().map(|client| client.unsent.len() as u64).sum();
        let line = self.schedule.peek(now, summary).map(|(next, _)| next.line_number);
        let rest = line.map(|line| format!("; the file is not replayed from line {line} on"));
        summary.stop_reason = Some(format!("{why}{}", rest.unwrap_or_default()));
    }
}

impl Task for Player<'_> {
    fn run(mut self, start: Start, _: &RunState) -> Result<Tally, String> {
        self.accounts.tally = Tally::of(self.plan, start.window);
        self.accounts.tally.series = Some(start.recorder);
        let mut events = Events::with_capacity(EVENTS_PER_POLL_MAX);
        let (mut armed_for, mut next_stall_check_at) = (None::<u64>, 0);
        loop {
            self.accounts.tally.in_series(|series| series.advance(clock::monotonic_nanos()));
            let now = clock::monotonic_nanos();
            if let Some(due) = armed_for.filter(|due| *due <= now) {
                self.accounts.tally.send_lag.saturating_record(((now - due) / 1000).max(1));
            }
            if now >= next_stall_check_at {
                next_stall_check_at = now + RECONNECT_DELAY_NANOS;
                self.leave_stalled_targets(now)?;
            }
            armed_for = self.take_due_commands(now);
            armed_for.map_or(Ok(()), |due| self.timer.arm(due)).map_err(|it| it.to_string())?;
            self.blocked_count = 0;
            for number in std::mem::take(&mut self.busy_clients) {
                self.serve(number, now)?;
                let client = &self.clients[number];
                self.blocked_count += usize::from(client.is_blocked());
                self.busy_clients
                    .extend((client.is_blocked() || !client.unsent.is_empty()).then_some(number));
            }
            if self.schedule.has_ended() && self.accounts.pending_count == 0 {
                break;
            } else if let Some(why) = self.obstacle(now) {
                self.give_up(why, now);
                break;
            }

            // A pause in the recording, or a wait of blocked clients, is no silence of the target.
            let awaits_reply = self.accounts.pending_count > self.blocked_count;
            self.pool.wait(&mut events, self.timer.poll_timeout_nanos(POLL_NANOS_MAX))?;
            self.silent_nanos += u64::from(awaits_reply) * (clock::monotonic_nanos() - now);
            self.handle_events(link_events(&events))?;
        }
        self.accounts.tally.series = None;
        // `ReplaySummary::stop_reason` says if the target is gone.
        self.accounts.tally.open_connections = 1;
        Ok(self.accounts.tally)
    }
}

impl LinkEventHandler for Player<'_> {
    fn on_writable(&mut self, link: usize) -> Result<(), LinkError> {
        self.pool.links[link].on_writable()
    }

    fn on_readable(&mut self, link: usize) -> Result<(), LinkError> {
        const MOVED: Answer<'_> =
            Answer::Refused(b"MOVED: a replay needs a port that serves every key");
        let (number, now) = (self.pool.client_of(link), clock::monotonic_nanos());
        let (client, mut rejection) = (&mut self.clients[number], None);
        let mut on_answer = |sent: Sent, answer: Answer<'_>| {
            if let (None, Role::Select(database), Answer::Refused(text)) =
                (&sent.request, sent.role, answer)
            {
                rejection = Some(format!("SELECT {database}: {}", String::from_utf8_lossy(text)));
            }
            if let Some(request) = sent.request.filter(|_| sent.role != Role::Blocking) {
                let delay = (20 * now.saturating_sub(request.sent_at)).min(BLOCKING_GRACE_NANOS);
                self.blocking_grace_nanos = self.blocking_grace_nanos.max(delay);
            }
            self.silent_nanos = 0;
            self.accounts.settle(&sent, Some(answer), now);
            client.on_answer(sent.role, answer, now);
        };
        let result = self.pool.read(link, &mut on_answer);
        self.pool.redirected_requests.drain(..).for_each(|(sent, _)| on_answer(sent, MOVED));
        rejection.map_or(result, |why| Err(ProtocolError::HandshakeRejected(why).into()))
    }

    fn on_link_error(&mut self, link: usize, error: &LinkError) -> Result<(), String> {
        let (number, now) = (self.pool.client_of(link), clock::monotonic_nanos());
        let address = self.pool.links[link].address;
        self.accounts.tally.record_disconnect(address, error, error.is_permanent())?;
        self.disconnect(number, Some(Answer::Lost));
        self.spread.on_failure(self.pool.node_of(link), now);
        if !self.spread.choose(number, now).1 {
            self.clients[number].connect_at = now + RECONNECT_DELAY_NANOS;
        }
        Ok(())
    }
}
