//! The thread of a replay: reads commands as they become due, and sends each for its client.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use mio::Events;
use piccolo_resp::client::encode;

use super::accounts::{Accounts, Sent};
use super::codec::ReplayCodec;
use super::command::Role;
use super::file::{Recorded, Recording};
use super::{ReplaySummary, Speed};
use crate::bench::plan::Plan;
use crate::bench::tally::{InFlight, MeasurementWindow, Tally};
use crate::bench::threads::{RunState, Start, Task};
use crate::bench::timer::{TIMER_TOKEN, Timer, link_events};
use crate::clock::{self, MILLISECOND};
use crate::link::LinkError;
use crate::pool::{EVENTS_PER_POLL_MAX, LinkEventHandler, LinkPool, RECONNECT_DELAY_NANOS};
use crate::protocol::{Answer, ProtocolError};
use crate::slot_map::SlotMap;
use crate::spread::Spread;

/// A blocking command may wait so much longer than it did in the recording. Redis checks the
/// timeouts of blocked clients every 100 ms.
const BLOCKING_GRACE_NANOS: u64 = 250 * MILLISECOND;

pub(super) struct Player<'a> {
    plan: &'a Plan,
    speed: Speed,
    recording: &'a mut Recording,
    accounts: Accounts<'a>,
    /// The next command of the file; `None` at its end.
    next: Option<Recorded>,
    /// The time of the first command, in the recording and here.
    origin: (u64, u64),
    pool: LinkPool<ReplayCodec, Sent>,
    spread: Spread,
    timer: Timer,
    clients: Vec<Client>,
    client_by_address: BTreeMap<Vec<u8>, usize>,
    /// The clients that have commands to send, or that are blocked.
    busy_clients: BTreeSet<usize>,
}

/// A recorded client.
#[derive(Debug, Default)]
struct Client {
    address: Vec<u8>,
    /// `None` while it has no connection.
    link: Option<usize>,
    connect_at: u64,
    /// The database that its connection has selected.
    database: u32,
    is_in_transaction: bool,
    is_subscriber: bool,
    /// Commands that are due, each with its due time.
    unsent: VecDeque<(Recorded, u64)>,
    /// Its last command blocks, so the next ones wait.
    is_blocked: bool,
    /// Since when the recorded client had not been blocked any more.
    overdue_since: Option<u64>,
    last_used_at: u64,
}

impl<'a> Player<'a> {
    /// Fails unless every target accepts the login.
    pub(super) fn connect(
        plan: &'a Plan,
        slots: SlotMap,
        speed: Speed,
        recording: &'a mut Recording,
        summary: &'a mut ReplaySummary,
    ) -> Result<Self, String> {
        for target in slots.nodes() {
            plan.check_reachable(*target)?;
        }
        let spread = Spread::new(slots.nodes().len());
        let pool = LinkPool::new(plan.client_count, slots, plan.handshake.clone())?;
        Ok(Self {
            plan,
            speed,
            recording,
            accounts: Accounts::new(Tally::of(plan, MeasurementWindow::NEVER), summary),
            next: None,
            origin: (0, 0),
            timer: Timer::new(pool.registry(), TIMER_TOKEN).map_err(|error| error.to_string())?,
            pool,
            spread,
            clients: Vec::new(),
            client_by_address: BTreeMap::new(),
            busy_clients: BTreeSet::new(),
        })
    }

    pub(super) fn starting_with(self, first: Option<Recorded>) -> Self {
        Self { next: first, ..self }
    }

    /// Queues the commands that are due. Returns when the next is, unless replies must come first.
    fn read_due_commands(&mut self, now: u64) -> Option<u64> {
        while self.accounts.has_room() {
            let next = self.next.as_ref()?;
            let recorded_nanos = next.unix_micros.saturating_sub(self.origin.0) as f64 * 1000.0;
            let after_origin =
                |factor| self.origin.1.saturating_add((recorded_nanos / factor) as u64);
            let due = self.speed.0.map_or(now, after_origin);
            if due > now {
                return Some(due);
            }
            let client = self.find_or_add_client(&next.client.clone())?;
            let following = self.recording.next().unwrap_or_else(|error| {
                self.accounts.summary.read_error = Some(error);
                None
            });
            let recorded = std::mem::replace(&mut self.next, following)?;
            self.accounts.add(&recorded);
            self.clients[client].unsent.push_back((recorded, due));
            self.clients[client].last_used_at = now;
            self.busy_clients.insert(client);
        }
        None
    }

    /// Beyond `--connections`, a new client replaces the one that has been idle for longest. `None`
    /// while all await replies.
    fn find_or_add_client(&mut self, address: &[u8]) -> Option<usize> {
        if let Some(known) = self.client_by_address.get(address) {
            return Some(*known);
        }
        let mut number = self.clients.len();
        if number == self.plan.client_count {
            let is_idle = |number: &usize| {
                let Client { unsent, link, is_blocked, .. } = &self.clients[*number];
                let sent_count = link.map_or(0, |link| self.pool.links[link].in_flight().len());
                unsent.is_empty() && sent_count <= usize::from(*is_blocked)
            };
            number = (0..number).filter(is_idle).min_by_key(|number| {
                let client = &self.clients[*number];
                (
                    client.is_in_transaction,
                    client.is_subscriber || client.is_blocked,
                    client.last_used_at,
                )
            })?;
            self.disconnect(number, None);
            self.client_by_address.remove(&self.clients[number].address);
        } else {
            self.clients.push(Client::default());
        }
        self.accounts.summary.clients += 1;
        self.clients[number] = Client { address: address.to_vec(), ..Client::default() };
        self.client_by_address.insert(address.to_vec(), number);
        Some(number)
    }

    /// Sends what a client can send now. Returns whether it is still busy.
    fn serve(&mut self, number: usize, now: u64) -> Result<bool, String> {
        self.interrupt_if_overdue(number, now);
        let client = &self.clients[number];
        if client.unsent.is_empty() || client.is_blocked || now < client.connect_at {
            return Ok(!client.unsent.is_empty() || client.is_blocked);
        }
        let link = client.link.unwrap_or_else(|| {
            let target = self.spread.choose(number, now).0;
            self.pool
                .find_link(number, target)
                .unwrap_or_else(|| self.pool.add_link(number, target))
        });
        let is_new = self.clients[number].link.replace(link).is_none();
        // A link's buffer would grow if it got more before it has sent everything.
        if is_new || self.pool.links[link].release_sent_output() {
            self.enqueue_unsent(number, link, now);
            let sent = if is_new {
                self.pool.connect(link).map_err(LinkError::from)
            } else {
                self.pool.links[link].flush()
            };
            if let Err(error) = sent {
                self.on_link_error(link, &error)?;
            }
        }
        Ok(true)
    }

    /// Moves a client's commands to its link, up to the first that blocks.
    fn enqueue_unsent(&mut self, number: usize, link: usize, now: u64) {
        while !self.clients[number].is_blocked
            && let Some((recorded, due)) = self.clients[number].unsent.pop_front()
        {
            let op = self.accounts.operation_named(&recorded.name);
            let (client, link) = (&mut self.clients[number], &mut self.pool.links[link]);
            let mut enqueue = |sent: Sent, bytes: &[u8]| {
                let is_subscription = sent.role == Role::Subscription;
                link.enqueue_with(sent, |codec, out| {
                    codec.are_subscriptions.push_back(is_subscription);
                    codec.has_subscribed |= is_subscription;
                    out.extend_from_slice(bytes);
                });
            };
            let role = match recorded.role {
                Role::Blocking if client.is_in_transaction => Role::Plain,
                role => role,
            };
            match role {
                Role::Select(database) => client.database = database,
                // The recording may have begun after the client's SELECT.
                _ if client.database != recorded.database => {
                    let mut select = Vec::new();
                    encode(&["SELECT", &recorded.database.to_string()], &mut select);
                    enqueue(
                        Sent { request: None, role: Role::Plain, bytes: 0, script: None },
                        &select,
                    );
                    client.database = recorded.database;
                }
                _ => {}
            }
            client.is_blocked = role == Role::Blocking;
            client.is_subscriber |= role == Role::Subscription;
            client.is_in_transaction = role == Role::BeginTransaction
                || client.is_in_transaction && role != Role::EndTransaction;
            let request =
                InFlight { scheduled_at: due, sent_at: now, key: 0, op, is_follow_up: false };
            let Recorded { bytes, script, .. } = recorded;
            enqueue(Sent { request: Some(request), role, bytes: bytes.len(), script }, &bytes);
            self.accounts.summary.sent += 1;
        }
    }

    /// The recorded client has gone on, or the recording has ended, but here its command is still
    /// blocked: another worker has got the job, or its timeout is too long for the speed.
    fn interrupt_if_overdue(&mut self, number: usize, now: u64) {
        let client = &mut self.clients[number];
        let is_oldest = |link: usize| {
            self.pool.links[link].is_open() && self.pool.links[link].in_flight().len() == 1
        };
        if client.is_blocked
            && (!client.unsent.is_empty() || self.next.is_none())
            && client.link.is_some_and(is_oldest)
            && now >= *client.overdue_since.get_or_insert(now) + BLOCKING_GRACE_NANOS
        {
            self.disconnect(number, None);
            self.clients[number].unblock(now);
        }
    }

    /// Closes a client's connection. Without an `answer`, its blocking command is no failure.
    fn disconnect(&mut self, number: usize, answer: Option<Answer<'_>>) {
        let (client, mut unanswered) = (&mut self.clients[number], Vec::new());
        let Some(link) = client.link.take() else { return };
        (client.database, client.is_blocked, client.overdue_since) = (0, false, None);
        self.pool.close(link, |sent, _| unanswered.push(sent));
        for sent in unanswered {
            self.accounts.summary.interrupted += u64::from(answer.is_none());
            self.accounts.settle(&sent, answer, clock::monotonic_nanos());
        }
    }

    /// Gives up on a target that has stopped replying.
    fn time_out(&mut self, now: u64) {
        self.accounts.tally.keep_first_error("the target stopped replying");
        for link in 0..self.pool.links.len() {
            let on_timeout = |sent: Sent, _: Answer<'_>| {
                sent.request
                    .iter()
                    .for_each(|request| self.accounts.tally.record_timeout(request, now));
            };
            self.pool.close(link, on_timeout);
        }
        self.accounts.tally.errors.unsent =
            self.clients.iter().map(|it| it.unsent.len() as u64).sum();
    }
}

impl Client {
    /// The wait for a blocking command is no latency of the commands behind it.
    fn unblock(&mut self, now: u64) {
        (self.is_blocked, self.overdue_since) = (false, None);
        self.unsent.iter_mut().for_each(|(_, due)| *due = now);
    }
}

impl Task for Player<'_> {
    fn run(mut self, start: Start, _: &RunState) -> Result<Tally, String> {
        self.accounts.tally = Tally::of(self.plan, start.window);
        self.accounts.tally.series = Some(start.recorder);
        self.origin = (self.next.as_ref().map_or(0, |first| first.unix_micros), start.at);
        let mut events = Events::with_capacity(EVENTS_PER_POLL_MAX);
        let (mut progress, mut progress_at, mut armed_for) = (0, start.at, None::<u64>);
        self.accounts.tally.open_connections = 1;
        while self.next.is_some() || self.accounts.pending_count > 0 {
            let now = clock::monotonic_nanos();
            self.accounts.tally.in_series(|series| series.advance(now));
            if let Some(due) = armed_for.filter(|due| *due <= now) {
                self.accounts.tally.send_lag.saturating_record(((now - due) / 1000).max(1));
            }
            armed_for = self.read_due_commands(now);
            armed_for.map_or(Ok(()), |due| self.timer.arm(due)).map_err(|it| it.to_string())?;
            for number in std::mem::take(&mut self.busy_clients) {
                if self.serve(number, now)? {
                    self.busy_clients.insert(number);
                }
            }

            // A pause in the recording, or a wait of blocked clients, is no silence of the target.
            let blocked = self.busy_clients.iter().filter(|it| self.clients[**it].is_blocked);
            let replies = self.accounts.tally.answer_count - self.accounts.tally.errors.lost
                + self.accounts.summary.interrupted;
            let is_quiet = self.accounts.pending_count == blocked.count()
                && self.accounts.tally.errors.lost == 0;
            if std::mem::replace(&mut progress, replies) != replies || is_quiet {
                progress_at = now;
            } else if now > progress_at + self.plan.answer_timeout_nanos
                && self.accounts.pending_count > 0
            {
                self.time_out(now);
                self.accounts.tally.open_connections = 0;
                break;
            }
            self.pool.wait(&mut events, self.timer.poll_timeout_nanos(20 * MILLISECOND))?;
            self.handle_events(link_events(&events))?;
        }
        self.accounts.tally.series = None;
        Ok(self.accounts.tally)
    }
}

impl LinkEventHandler for Player<'_> {
    fn on_writable(&mut self, link: usize) -> Result<(), LinkError> {
        self.pool.links[link].on_writable()
    }

    fn on_readable(&mut self, link: usize) -> Result<(), LinkError> {
        const MOVED: &[u8] = b"MOVED: a replay needs a port that serves every key";
        let (number, now) = (self.pool.client_of(link), clock::monotonic_nanos());
        let (client, mut rejection) = (&mut self.clients[number], None);
        let result = self.pool.read(link, |sent, answer| {
            if let (None, Answer::Refused(text)) = (&sent.request, answer) {
                rejection = Some(format!("SELECT: {}", String::from_utf8_lossy(text)));
            }
            self.accounts.settle(&sent, Some(answer), now);
            if sent.role == Role::Blocking {
                client.unblock(now);
            }
        });
        for (sent, _) in self.pool.redirected_requests.drain(..) {
            self.accounts.settle(&sent, Some(Answer::Refused(MOVED)), now);
            client.is_blocked &= sent.role != Role::Blocking;
        }
        // Otherwise the client's commands would go on in another database.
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
