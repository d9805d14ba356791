//! One worker thread of `loadgen verify`: its keys, its clients, and its event loop.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mio::Events;
use piccolo_resp::client::ServerError;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use super::findings::Findings;
use super::workload::{Encode, InFlight, Workload};
use crate::clock::{self, MILLISECOND, SECOND};
use crate::link::LinkError;
use crate::pool::{EVENTS_PER_POLL_MAX, LinkEventHandler, LinkPool, RECONNECT_DELAY_NANOS};
use crate::protocol::{Answer, HandshakeSettings, Protocol};
use crate::series::Recorder;
use crate::slot_map::SlotMap;

/// The parameters of a verify run. A worker's copy has only its share of the clients and keys.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(super) handshake: HandshakeSettings,
    /// Whether requests are routed by slot. Otherwise each client stays with one target.
    pub(super) routes_by_slot: bool,
    /// The addresses of the targets, or in a cluster the nodes and the leader of each slot.
    pub(super) slots: SlotMap,
    pub(super) client_count: usize,
    pub(super) key_count: u64,
    pub(super) pipeline_depth: usize,
    pub(super) value_bytes: usize,
    pub(super) run_id: u64,
    pub(super) seed: u64,
    /// The value of `--strict-unknown`.
    pub(super) is_unknown_strict: bool,
    /// When writing starts, in monotonic nanoseconds.
    pub(super) started_at: u64,
    /// When writing stops, in monotonic nanoseconds.
    pub(super) writes_end_at: u64,
    /// Set to stop writing early.
    pub(super) stop_writing_flag: Arc<AtomicBool>,
    /// Nanoseconds that an answer may take.
    pub(super) answer_timeout_nanos: u64,
    /// Nanoseconds that reading everything back may take.
    pub(super) read_back_timeout_nanos: u64,
}

/// One thread of a verify run: its clients, their links, and the checker of its keys.
#[derive(Debug)]
pub(super) struct Worker<P, W: Workload> {
    plan: Plan,
    pool: LinkPool<P, InFlight<W::Kind>>,
    /// For each link, the earliest time to reconnect.
    reconnect_at: Vec<u64>,
    clients: Vec<Client>,
    checker: W,
    random: Xoshiro256PlusPlus,
    /// Present until the read-back, whose load is not comparable.
    series: Option<Recorder>,
    answer_count: u64,
    is_reading_back: bool,
    /// Whether the first reply demanded a password, so that retries cannot help.
    lacks_password: bool,
}

/// One simulated client of a worker, with its requests in flight and its keys to check.
#[derive(Debug, Default)]
struct Client {
    /// The client's current target, unless requests are routed by slot.
    target_node_index: usize,
    /// The number of its requests without an answer, over all its links.
    in_flight: usize,
    /// Keys that the client still has to read back.
    keys_to_read_back: Vec<usize>,
    /// Keys whose read-back failed, and is retried at the next tick.
    read_back_retry_keys: Vec<usize>,
}

impl Client {
    /// Read-back reads that are not yet complete.
    fn pending_read_backs(&self) -> usize {
        self.keys_to_read_back.len() + self.read_back_retry_keys.len() + self.in_flight
    }
}

impl<P: Protocol, W: Encode<P>> Worker<P, W> {
    /// Creates worker `number`, which has its own keys.
    pub(super) fn new(plan: Plan, number: usize, checker: W) -> Result<Self, String> {
        let pool = LinkPool::new(plan.client_count, plan.slots.clone(), plan.handshake.clone())?;
        let targets = plan.slots.nodes().len();
        let client =
            |at| Client { target_node_index: (at + number) % targets, ..Client::default() };
        Ok(Self {
            pool,
            reconnect_at: Vec::new(),
            clients: (0..plan.client_count).map(client).collect(),
            checker,
            random: Xoshiro256PlusPlus::seed_from_u64(plan.seed.wrapping_add(number as u64)),
            series: None,
            answer_count: 0,
            is_reading_back: false,
            lacks_password: false,
            plan,
        })
    }

    /// Writes and reads until the planned end, waits for the requests in flight, and then reads
    /// every key back from several clients.
    pub(super) fn run(mut self, series: Option<Recorder>) -> Result<Findings, String> {
        self.series = series;
        let start = self.plan.started_at;
        self.run_until(|worker, now| {
            if worker.answer_count == 0 && now > start + FIRST_ANSWER_TIMEOUT_NANOS {
                return Err("no target replied within 10 s: are they running?".to_owned());
            }
            Ok(worker.is_write_phase_over(now) && worker.in_flight() == 0)
        })?;
        self.series = None;
        self.is_reading_back = true;
        self.checker.start_read_back();
        self.assign_read_back_keys();
        let until = clock::monotonic_nanos() + self.plan.read_back_timeout_nanos;
        self.run_until(|worker, now| {
            Ok(now > until || worker.lacks_password || worker.pending_read_backs() == 0)
        })?;
        self.checker.findings().unread = self.pending_read_backs() as u64;
        Ok(self.checker.finish())
    }

    fn pending_read_backs(&self) -> usize {
        self.clients.iter().map(Client::pending_read_backs).sum()
    }

    /// Whether the planned end of writing has passed, or the run ends early.
    fn is_write_phase_over(&self, now: u64) -> bool {
        now >= self.plan.writes_end_at
            || self.lacks_password
            || self.plan.stop_writing_flag.load(Ordering::Relaxed)
    }

    fn in_flight(&self) -> usize {
        self.clients.iter().map(|client| client.in_flight).sum()
    }

    /// Assigns each key to as many clients as there are targets, plus two, or to all if fewer.
    fn assign_read_back_keys(&mut self) {
        let count = self.clients.len();
        let readers = (self.pool.slots.nodes().len() + 2).min(count);
        for key in 0..self.plan.key_count as usize {
            for reader in 0..readers {
                self.clients[(key + reader) % count].keys_to_read_back.push(key);
            }
        }
    }

    /// Runs the event loop until `is_done` or an error. At each tick it also checks timeouts and
    /// refills the pipelines.
    fn run_until(
        &mut self,
        mut is_done: impl FnMut(&Self, u64) -> Result<bool, String>,
    ) -> Result<(), String> {
        let mut events = Events::with_capacity(EVENTS_PER_POLL_MAX);
        let mut next_tick = 0;
        loop {
            let now = clock::monotonic_nanos();
            if let Some(series) = &mut self.series {
                series.advance(now);
            }
            if is_done(self, now)? {
                return Ok(());
            }
            if now >= next_tick {
                next_tick = now + TIMEOUT_CHECK_INTERVAL_NANOS;
                self.check_timeouts_and_refill(now)?;
            }
            self.pool.wait(&mut events, TIMEOUT_CHECK_INTERVAL_NANOS)?;
            self.handle_events(events.iter())?;
        }
    }

    /// Closes the connections that have timed out, requeues the failed read-backs, and refills the
    /// clients' pipelines.
    fn check_timeouts_and_refill(&mut self, now: u64) -> Result<(), String> {
        for link in 0..self.pool.links.len() {
            let oldest = self.pool.links[link].in_flight().front();
            if oldest.is_some_and(|request| now > request.sent_at + self.plan.answer_timeout_nanos)
            {
                let late = std::io::Error::from(std::io::ErrorKind::TimedOut);
                self.on_link_error(link, &late.into())?;
            }
        }
        for client in 0..self.clients.len() {
            let Client { keys_to_read_back, read_back_retry_keys, .. } = &mut self.clients[client];
            keys_to_read_back.append(read_back_retry_keys);
            self.fill_pipeline(client, now);
        }
        Ok(())
    }

    /// Applies each MOVED redirect to the slot map and resends its request. Without slot routing or
    /// a link to the new leader, the request counts as refused.
    fn follow_redirects(&mut self, client: usize, from: SocketAddr) {
        for (request, to) in std::mem::take(&mut self.pool.redirected_requests) {
            self.checker.findings().moved += 1;
            let is_redirected =
                self.plan.routes_by_slot && self.pool.slots.apply_moved(&to).is_some();
            let link = is_redirected
                .then(|| self.link_for(client, request.key, clock::monotonic_nanos()))
                .flatten();
            if let Some(link) = link {
                self.send(link, request);
                continue;
            }
            let text = [b"MOVED ", &to[..]].concat();
            record(self.series.as_mut(), request.sent_at, Answer::Refused(&text));
            self.checker.check_and_count_answer(&request, client, from, Answer::Refused(&text));
            self.clients[client].in_flight -= 1;
            if self.is_reading_back {
                self.clients[client].read_back_retry_keys.push(request.key);
            }
        }
    }

    /// Sends until the client's pipeline is full, or no key or link is available.
    fn fill_pipeline(&mut self, client: usize, now: u64) {
        while self.clients[client].in_flight < self.plan.pipeline_depth {
            let Some(key) = self.next_key(client, now) else { break };
            let Some(link) = self.link_for(client, key, now) else {
                if self.is_reading_back {
                    self.clients[client].read_back_retry_keys.push(key);
                }
                break;
            };
            let kind = self.checker.begin(key, client);
            self.clients[client].in_flight += 1;
            self.send(link, InFlight { key, kind, sent_at: now });
        }
        // A write error is ignored here; the next read finds the link broken.
        self.pool.flush_client(client).unwrap_or_default();
    }

    /// A random key, half the time from those that the client writes; `None` once writing is over.
    /// In the read-back it pops the client's next key to read instead.
    fn next_key(&mut self, client: usize, now: u64) -> Option<usize> {
        if self.is_reading_back {
            return self.clients[client].keys_to_read_back.pop();
        }
        if self.is_write_phase_over(now) {
            return None;
        }
        let (count, keys) = (self.clients.len(), self.plan.key_count as usize);
        let own = (keys + count - 1 - client) / count;
        if own == 0 || self.random.random_bool(0.5) {
            return Some(self.random.random_range(0..keys));
        }
        Some(client + count * self.random.random_range(0..own))
    }

    /// Queues the request on the link without flushing.
    fn send(&mut self, link: usize, request: InFlight<W::Kind>) {
        self.pool.links[link]
            .enqueue_with(request, |protocol, out| self.checker.encode(&request, protocol, out));
    }

    /// The client's link to the node for `key`, which it creates and starts connecting if needed.
    /// `None` during the reconnect delay, or if connecting fails at once.
    fn link_for(&mut self, client: usize, key: usize, now: u64) -> Option<usize> {
        let node = if self.plan.routes_by_slot {
            self.pool.slots.leader_of(self.checker.key_name(key))
        } else {
            self.clients[client].target_node_index
        };
        let link = self.pool.find_link(client, node).unwrap_or_else(|| {
            self.reconnect_at.push(0);
            self.pool.add_link(client, node)
        });
        if self.pool.links[link].is_open_or_connecting() {
            return Some(link);
        }
        if now < self.reconnect_at[link] {
            return None;
        }
        self.reconnect_at[link] = now + RECONNECT_DELAY_NANOS;
        self.pool.connect(link).ok().map(|()| link)
    }
}

impl<P: Protocol, W: Encode<P>> LinkEventHandler for Worker<P, W> {
    fn on_writable(&mut self, link: usize) -> Result<(), LinkError> {
        self.pool.links[link].on_writable()
    }

    /// Checks the link's answers, follows redirects, and refills the client's pipeline. A failed
    /// read-back is queued for a retry.
    fn on_readable(&mut self, link: usize) -> Result<(), LinkError> {
        let client = self.pool.client_of(link);
        let Self { pool, checker, clients, series, is_reading_back, .. } = self;
        let address = pool.links[link].address;
        let Client { keys_to_read_back, read_back_retry_keys, .. } = &mut clients[client];
        let mut completed = 0;
        let done = pool.read(link, |request, answer| {
            if self.answer_count == 0 && completed == 0 {
                self.lacks_password = matches!(answer, Answer::Refused(text)
                    if ServerError::of(text) == ServerError::NoAuth);
            }
            completed += 1;
            if *is_reading_back {
                match answer {
                    Answer::Value(value) if W::has_more_to_read(value) => {
                        keys_to_read_back.push(request.key);
                    }
                    Answer::Value(_) | Answer::Absent => {}
                    _ => read_back_retry_keys.push(request.key),
                }
            }
            record(series.as_mut(), request.sent_at, answer);
            checker.check_and_count_answer(&request, client, address, answer);
        });
        self.answer_count += completed as u64;
        self.clients[client].in_flight -= completed;
        self.follow_redirects(client, address);
        if done.is_ok() {
            self.fill_pipeline(client, clock::monotonic_nanos());
        }
        // A step of a handshake brings no answer, and may need a reply.
        done.and_then(|()| if completed == 0 { self.pool.links[link].flush() } else { Ok(()) })
    }

    /// Closes a broken link. Its writes in flight become unknown, and the client fails over. A
    /// permanent error aborts the run instead.
    fn on_link_error(&mut self, link: usize, broken: &LinkError) -> Result<(), String> {
        let (address, client) = (self.pool.links[link].address, self.pool.client_of(link));
        if self.pool.record_error(link, broken) {
            return Err(format!("{address}: {broken}"));
        }
        if let Some(guard) = &self.plan.handshake.guard
            && let Some(new) = guard.replacement()
        {
            return Err(format!(
                "cluster {new} has replaced cluster {}, whose writes cannot be read back: it was \
                 restarted without its data, or its addresses were reused",
                guard.cluster()
            ));
        }
        let now = clock::monotonic_nanos();
        let (was_open, in_flight) =
            (self.pool.links[link].is_open(), self.pool.links[link].in_flight().len());
        let findings = self.checker.findings();
        match (was_open, in_flight) {
            (true, 0) => findings.closed += 1,
            (true, _) => {
                findings.cut += 1;
                findings.add_error_message(format!("{address}: {broken}, with requests in flight"));
            }
            _ => findings.add_error_message(format!("{address}: {broken}")),
        }
        let Self { pool, checker, clients, series, is_reading_back, .. } = self;
        pool.close(link, |request, answer| {
            if *is_reading_back {
                clients[client].read_back_retry_keys.push(request.key);
            }
            clients[client].in_flight -= 1;
            let answer = if was_open { answer } else { W::ANSWER_IF_UNSENT };
            record(series.as_mut(), request.sent_at, answer);
            checker.check_and_count_answer(&request, client, address, answer);
        });
        self.reconnect_at[link] = now + RECONNECT_DELAY_NANOS;
        if self.plan.routes_by_slot {
            self.pool.refresh_slot_map(address, now);
        } else {
            let targets = self.pool.slots.nodes().len();
            self.clients[client].target_node_index =
                (self.clients[client].target_node_index + 1) % targets;
        }
        Ok(())
    }
}

/// Adds an answer that has just arrived to the time series.
fn record(series: Option<&mut Recorder>, sent_at: u64, answer: Answer<'_>) {
    let Some(series) = series else { return };
    let now = clock::monotonic_nanos();
    if answer.is_success() {
        series.record(now, (now - sent_at) / 1000, 1);
    } else {
        series.record_error(now);
    }
}

/// The interval between timeout checks, in nanoseconds.
const TIMEOUT_CHECK_INTERVAL_NANOS: u64 = 20 * MILLISECOND;
/// How long a worker waits for its first answer before it fails the run, in nanoseconds.
const FIRST_ANSWER_TIMEOUT_NANOS: u64 = 10 * SECOND;
/// How long reading everything back may take, in nanoseconds.
pub(super) const READ_BACK_TIMEOUT_NANOS: u64 = 60 * SECOND;

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;
    use std::sync::atomic::AtomicUsize;
    use std::thread;

    use super::*;
    use crate::protocol::Resp;
    use crate::verify::checker::Checker;

    /// Reads back 5 keys with one client, for at most `limit` nanoseconds, from a server that
    /// refuses `refusals` reads and then reports every key as missing.
    fn read_back(refusals: usize, limit: u64) -> Findings {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let left = Arc::new(AtomicUsize::new(refusals));
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let left = Arc::clone(&left);
                thread::spawn(move || {
                    for line in BufReader::new(&stream).lines().map_while(Result::ok) {
                        if line != "GET" {
                            continue;
                        }
                        let refused =
                            left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| {
                                left.checked_sub(1)
                            });
                        let reply: &[u8] =
                            if refused.is_ok() { b"-ERR no\r\n" } else { b"$-1\r\n" };
                        (&stream).write_all(reply).unwrap();
                    }
                });
            }
        });
        let plan = Plan {
            is_unknown_strict: false,
            handshake: HandshakeSettings::default(),
            routes_by_slot: false,
            slots: SlotMap::with_first_node_as_leader(vec![address]),
            client_count: 1,
            key_count: 5,
            pipeline_depth: 1,
            value_bytes: 100,
            run_id: 1,
            seed: 1,
            started_at: clock::monotonic_nanos(),
            writes_end_at: 0,
            stop_writing_flag: Arc::default(),
            answer_timeout_nanos: READ_BACK_TIMEOUT_NANOS,
            read_back_timeout_nanos: limit,
        };
        Worker::<Resp, _>::new(plan, 0, Checker::new(1, 0, 5, 1, 100)).unwrap().run(None).unwrap()
    }

    #[test]
    fn a_read_that_is_refused_at_the_end_is_tried_again() {
        let findings = read_back(3, READ_BACK_TIMEOUT_NANOS);
        assert_eq!((findings.read_back, findings.unread, findings.errors), (5, 0, 3));
    }

    #[test]
    fn a_read_that_is_always_refused_is_unread() {
        let findings = read_back(usize::MAX, SECOND);
        assert_eq!((findings.read_back, findings.unread), (0, 5));
    }
}
