//! One worker thread of a benchmark: its clients, their links, and its event loop.

mod connections;

use std::sync::atomic::Ordering;

use mio::Events;

use connections::client_number;

use super::generator::Generator;
use super::plan::{Plan, RunLength};
use super::tally::{InFlight, MeasurementWindow, Tally};
use super::threads::{RunState, Start, Task};
use super::timer::{TIMER_TOKEN, Timer, link_events};
use crate::clock::{self, MILLISECOND, SECOND};
use crate::link::LinkError;
use crate::pool::{EVENTS_PER_POLL_MAX, LinkEventHandler, LinkPool, RECONNECT_DELAY_NANOS};
use crate::protocol::Answer;
use crate::schedule::OpenLoopSchedule;
use crate::slot_map::SlotMap;
use crate::spread::Spread;
use crate::target::ProtocolKind;
use crate::workload::{WorkloadKind, describe_mistake};

/// Everything that one thread owns.
pub(super) struct Worker<'a, G: Generator> {
    plan: &'a Plan,
    thread_index: usize,
    /// This thread's connections, one per client and node, with their poll and the slot map.
    pool: LinkPool<G::Protocol, InFlight>,
    /// Wakes the poll when an open loop's next request is due.
    timer: Timer,
    /// Requests without an answer, for each client. A client has its own pipeline.
    client_in_flight: Vec<u32>,
    /// The requests that each client may still send before it reconnects.
    client_requests_left: Vec<u64>,
    /// The target that each client uses, unless it routes by slot.
    client_targets: Vec<usize>,
    spread: Spread,
    generator: G,
    /// The next requests of the operations that one read has advanced.
    follow_ups: Vec<InFlight>,
    /// An error reply that shows a wrong workload, and ends the run.
    mistake: Option<String>,
    tally: Tally,
    /// When this thread's requests are due in an open loop; `None` in a closed loop.
    schedule: Option<OpenLoopSchedule>,
    /// Requests that may still be sent in the measurement window.
    requests_left: u64,
    /// Requests without an answer, of all clients.
    in_flight: usize,
    /// The round-robin position among the clients, in an open loop.
    next_client: usize,
    /// Since when some pipeline has had room, in nanoseconds; `None` while all are full.
    has_room_since: Option<u64>,
    /// Clients with scheduled requests to flush.
    clients_to_flush: Vec<usize>,
    /// Clients whose connections have had all their requests.
    clients_to_reconnect: Vec<usize>,
    /// When to reconnect, and which link.
    pending_reconnects: Vec<(u64, usize)>,
}

impl<'a, G: Generator> Worker<'a, G> {
    /// Creates the clients and waits until all their links are open.
    pub(super) fn connect(
        plan: &'a Plan,
        thread_index: usize,
        slots: SlotMap,
        generator: G,
    ) -> Result<Self, String> {
        let share = (plan.client_count + thread_index) / plan.thread_count;
        let spread = Spread::new(slots.nodes().len());
        let target_of = |client| spread.choose(client_number(plan, thread_index, client), 0).0;
        let pool = LinkPool::new(share, slots, plan.handshake.clone())?;
        let timer = Timer::new(pool.registry(), TIMER_TOKEN).map_err(|error| error.to_string())?;

        let mut worker = Self {
            plan,
            thread_index,
            pool,
            timer,
            client_in_flight: vec![0; share],
            client_requests_left: vec![plan.requests_per_connection.unwrap_or(u64::MAX); share],
            client_targets: (0..share).map(target_of).collect(),
            spread,
            generator,
            follow_ups: Vec::new(),
            mistake: None,
            tally: Tally::of(plan, MeasurementWindow::NEVER),
            schedule: None,
            requests_left: 0,
            in_flight: 0,
            next_client: 0,
            has_room_since: Some(0),
            clients_to_flush: Vec::new(),
            clients_to_reconnect: Vec::new(),
            pending_reconnects: Vec::new(),
        };
        for client in 0..share {
            for node in worker.nodes_of(client) {
                worker.find_or_connect_link(client, node);
            }
        }
        worker.wait_until_links_open()?;
        Ok(worker)
    }

    /// Polls until every link is open. Fails at the first link error, or after 10 s.
    fn wait_until_links_open(&mut self) -> Result<(), String> {
        let until = clock::monotonic_nanos() + CONNECT_TIMEOUT_NANOS;
        let mut events = Events::with_capacity(EVENTS_PER_POLL_MAX);
        while self.pool.links.iter().any(|link| !link.is_open()) {
            let failed =
                |what: &str| format!("cannot connect to {what}; is the target running there?");
            if !self.pending_reconnects.is_empty() {
                // The recorded error includes the link's address.
                return Err(failed(self.tally.errors.first.as_deref().unwrap_or("it")));
            }
            if clock::monotonic_nanos() > until {
                let address = self.pool.links[0].address;
                let what = if self.plan.target.is_tls { "TLS handshake" } else { "answer" };
                return Err(failed(&format!("{address}: no {what} within 10 s")));
            }
            self.pool.wait(&mut events, 100 * MILLISECOND)?;
            self.handle_events(link_events(&events))?;
        }
        Ok(())
    }

    /// Sets up the measurement, and sends the first requests.
    fn begin(&mut self, Start { at: start, window, recorder }: Start) {
        let workers = self.plan.thread_count as u64;

        self.tally = Tally::of(self.plan, window);
        self.tally.series = Some(recorder);
        let schedule = |rate| OpenLoopSchedule::new(rate, start, self.thread_index as u64, workers);
        self.schedule = self.plan.requests_per_second.map(schedule);
        self.requests_left = match self.plan.run_length {
            RunLength::Time(_) => u64::MAX,
            // Split like the keys of a sequential run, so that each key is used once.
            RunLength::Requests(all) => (all + workers - 1 - self.thread_index as u64) / workers,
        };
        self.start_sending();
    }

    fn run_event_loop(&mut self, state: &RunState) -> Result<(), String> {
        let mut events = Events::with_capacity(EVENTS_PER_POLL_MAX);
        let (mut last_answer_at, mut next_stall_check_at) = (clock::monotonic_nanos(), 0);
        while !state.has_failed.load(Ordering::Relaxed) {
            let now = clock::monotonic_nanos();
            self.tally.in_series(|series| series.advance(now));
            if !self.has_more_to_send(now) && self.in_flight == 0 {
                let up = self.pool.links.iter().filter(|link| link.is_open());
                self.tally.open_connections = up.count() as u64;
                break;
            }
            if now >= next_stall_check_at {
                next_stall_check_at = now + RECONNECT_DELAY_NANOS;
                self.leave_stalled_targets(now)?;
            }
            if self.has_timed_out(now, last_answer_at) {
                self.tally.keep_first_error("the target stopped replying");
                break;
            }
            if self.has_more_to_send(now) {
                self.renew_connections(now);
                self.send_scheduled_requests(now)?;
            }
            self.reconnect(now)?;
            let nanos_max = self.tally.window.end.saturating_sub(now).clamp(1, 20 * MILLISECOND);
            self.pool.wait(&mut events, self.timer.poll_timeout_nanos(nanos_max))?;
            let before = self.tally.answer_count;
            self.handle_events(link_events(&events))?;
            self.mistake.take().map_or(Ok(()), Err)?;
            if self.tally.answer_count != before || self.in_flight == 0 {
                last_answer_at = clock::monotonic_nanos();
            }
        }
        Ok(())
    }

    /// Whether to stop waiting for answers; the last one arrived at `last_answer_at`. Within the
    /// window of a timed run, a stall is measured and never times out. A `--requests` run has no
    /// end time, so it would wait forever.
    fn has_timed_out(&self, now: u64, last_answer_at: u64) -> bool {
        let from = match self.plan.run_length {
            RunLength::Time(_) => last_answer_at.max(self.tally.window.end),
            RunLength::Requests(_) => last_answer_at,
        };
        self.in_flight > 0 && now > from.saturating_add(self.plan.answer_timeout_nanos)
    }

    /// Starts sending. In a closed loop, every client fills its pipeline.
    fn start_sending(&mut self) {
        if self.schedule.is_none() {
            let now = clock::monotonic_nanos();
            (0..self.client_in_flight.len()).for_each(|client| self.fill_pipeline(client, now));
        }
        (0..self.pool.links.len()).for_each(|link| self.flush_link(link));
    }

    /// Takes `count` requests out of the in-flight counts, and notes when full pipelines became
    /// free.
    fn on_requests_completed(&mut self, client: usize, count: u32, now: u64) {
        self.client_in_flight[client] -= count;
        self.in_flight -= count as usize;
        if count > 0 {
            self.has_room_since.get_or_insert(now);
            if self.client_requests_left[client] == 0 && self.client_in_flight[client] == 0 {
                self.clients_to_reconnect.push(client);
            }
        }
    }

    /// Applies MOVED replies to the slot map, and queues their requests again. A request counts as
    /// refused instead if the target is no cluster or the redirect cannot be applied.
    fn follow_redirects(&mut self, client: usize) {
        for (mut request, to) in std::mem::take(&mut self.pool.redirected_requests) {
            self.tally.moved_redirects += 1;
            let node = self.pool.slots.apply_moved(&to);
            let text = || String::from_utf8_lossy(&to).into_owned();
            if node.is_none() || self.plan.target.protocol != ProtocolKind::RespCluster {
                let text = format!("MOVED {}; use resp+cluster:// for a cluster", text());
                let refusal = Answer::Refused(text.as_bytes());
                self.generator.on_answer(&mut request, refusal);
                self.tally.record(&request, refusal, request.scheduled_at);
                self.on_requests_completed(client, 1, request.scheduled_at);
                continue;
            }
            self.enqueue_to_key_leader(client, request);
        }
    }

    /// Closed loop: queues requests, without flushing, until the pipeline is full or the run is
    /// over.
    fn fill_pipeline(&mut self, client: usize, now: u64) {
        while self.has_room(client) && self.is_within_run_limits(now) {
            self.queue_next_request(client, now, now);
        }
    }

    /// Whether anything remains to be sent. An open loop that fell behind its schedule catches up
    /// after the window, but for no longer than the window lasted.
    fn has_more_to_send(&self, now: u64) -> bool {
        let end = match &self.schedule {
            Some(schedule) if schedule.next_send_at_nanos() >= self.tally.window.end => {
                return false;
            }
            Some(_) => {
                let MeasurementWindow { start, end } = self.tally.window;
                end.saturating_add((end - start).min(self.plan.answer_timeout_nanos))
            }
            None => self.tally.window.end,
        };
        now < end && self.requests_left > 0
    }

    /// Whether a request due at `due` may be sent: during the warm-up, or before the end of the
    /// window while requests are left.
    #[inline]
    fn is_within_run_limits(&self, due: u64) -> bool {
        due < self.tally.window.end && (self.requests_left > 0 || due < self.tally.window.start)
    }

    /// Generates a request, counts it as in flight, and queues it for its key's leader. Unless it
    /// is part of the warm-up, it uses up one of `requests_left`.
    #[inline]
    fn queue_next_request(&mut self, client: usize, scheduled_at: u64, sent_at: u64) {
        if scheduled_at >= self.tally.window.start {
            self.requests_left -= 1;
        }
        let (op, key) = self.generator.next_operation();
        self.client_in_flight[client] += 1;
        self.client_requests_left[client] -= 1;
        self.in_flight += 1;
        self.enqueue_to_key_leader(
            client,
            InFlight { scheduled_at, sent_at, key, op, is_follow_up: false },
        );
    }

    /// Queues a request on the link to the leader of its key.
    #[inline]
    fn enqueue_to_key_leader(&mut self, client: usize, request: InFlight) {
        let node = match self.plan.target.protocol {
            ProtocolKind::RespCluster => {
                self.pool.slots.leader_of(self.generator.routing_key(&request))
            }
            _ => self.client_targets[client],
        };
        let link = self.find_or_connect_link(client, node);
        self.pool.links[link]
            .enqueue_with(request, |protocol, out| self.generator.encode(&request, protocol, out));
    }

    /// The client's link to a node, which is created on first use.
    #[inline]
    fn find_or_connect_link(&mut self, client: usize, node: usize) -> usize {
        self.pool.find_link(client, node).unwrap_or_else(|| self.new_link(client, node))
    }

    /// Adds a link, starts connecting it, and returns its index. On failure, records the error and
    /// schedules a reconnect.
    #[cold]
    fn new_link(&mut self, client: usize, node: usize) -> usize {
        let link = self.pool.add_link(client, node);
        if let Err(error) = self.pool.connect(link) {
            self.tally.keep_first_error(&error.to_string());
            self.pending_reconnects.push((clock::monotonic_nanos() + RECONNECT_DELAY_NANOS, link));
        }
        link
    }

    /// Open loop: sends the requests that are due while a pipeline has room, records their lag, and
    /// arms the timer for the next. Does nothing in a closed loop.
    fn send_scheduled_requests(&mut self, now: u64) -> Result<(), String> {
        let Some(mut schedule) = self.schedule.take() else { return Ok(()) };
        let mut due = schedule.next_send_at_nanos();
        while due <= now && self.is_within_run_limits(due) {
            let Some(client) = self.next_free_client() else {
                self.has_room_since = None;
                break;
            };
            let Some(free) = self.has_room_since else { break };
            if self.tally.is_in_measurement_window(due) {
                let lag = now.saturating_sub(due.max(free)) / 1000;
                self.tally.send_lag.saturating_record(lag.max(1));
                self.tally.sends_delayed_by_full_pipelines += u64::from(free > due);
            }
            self.queue_next_request(client, due, now);
            self.clients_to_flush.push(client);
            schedule.advance();
            due = schedule.next_send_at_nanos();
        }
        while let Some(client) = self.clients_to_flush.pop() {
            self.flush_client(client);
        }
        self.schedule = Some(schedule);
        if self.has_room_since.is_some() && self.is_within_run_limits(due) {
            self.timer.arm(due).map_err(|error| format!("timer: {error}"))?;
        }
        Ok(())
    }

    #[inline]
    fn has_room(&self, client: usize) -> bool {
        self.client_in_flight[client] < self.plan.pipeline_depth
            && self.client_requests_left[client] > 0
    }

    /// The next client, round-robin, whose pipeline is not full.
    fn next_free_client(&mut self) -> Option<usize> {
        let count = self.client_in_flight.len();
        let has_capacity = self.in_flight < count * self.plan.pipeline_depth as usize;
        let turns = (0..count).map(|step| (self.next_client + step) % count);
        let found = turns.filter(|_| has_capacity).find(|client| self.has_room(*client))?;
        self.next_client = (found + 1) % count;
        Some(found)
    }

    /// Writes the queued requests of all of a client's links. An error is only recorded.
    fn flush_client(&mut self, client: usize) {
        if let Err(error) = self.pool.flush_client(client) {
            self.tally.keep_first_error(&error.to_string());
        }
    }

    /// Writes a link's queued requests to its socket.
    /// A write error is only recorded here; the next read finds the link broken.
    #[inline]
    fn flush_link(&mut self, link: usize) {
        if let Err(error) = self.pool.links[link].flush() {
            self.tally.keep_first_error(&error.to_string());
        }
    }

    /// Ends the run: closes all links, records their pending requests as timed out, and counts the
    /// requests that were never sent.
    fn count_unanswered_and_unsent(&mut self) {
        let now = clock::monotonic_nanos();
        for link in 0..self.pool.links.len() {
            self.pool.close(link, |request, _| self.tally.record_timeout(&request, now));
        }
        if matches!(self.plan.run_length, RunLength::Requests(_)) {
            self.tally.errors.unsent = self.requests_left;
        }
        if let (Some(schedule), RunLength::Time(_)) = (&self.schedule, &self.plan.run_length) {
            let MeasurementWindow { start, end } = self.tally.window;
            self.tally.errors.unsent =
                schedule.count_scheduled_before(end) - schedule.count_scheduled_before(start);
        }
    }
}

impl<G: Generator> Task for Worker<'_, G> {
    fn run(mut self, start: Start, state: &RunState) -> Result<Tally, String> {
        self.begin(start);
        self.run_event_loop(state)?;
        self.count_unanswered_and_unsent();
        state.end_worker(self.tally.successful_requests());
        self.tally.series = None;
        Ok(self.tally)
    }
}

impl<G: Generator> LinkEventHandler for Worker<'_, G> {
    fn on_writable(&mut self, link: usize) -> Result<(), LinkError> {
        if !self.pool.links[link].is_open() {
            return self.pool.links[link].on_writable();
        }
        self.flush_link(link);
        Ok(())
    }

    /// Reads a link's answers, and refills its client's pipeline.
    fn on_readable(&mut self, link: usize) -> Result<(), LinkError> {
        let mut now = 0;
        let mut completed = 0;
        let done = self.pool.read(link, |mut request, answer| {
            // One clock reading for all answers of a read.
            if now == 0 {
                now = clock::monotonic_nanos();
            }
            let Some(answer) = self.generator.on_answer(&mut request, answer) else {
                self.tally.answer_count += 1;
                return self.follow_ups.push(request);
            };
            if let (Answer::Refused(error), None) = (answer, &self.mistake) {
                self.mistake = find_mistake(self.plan, request.op, error);
            }
            completed += 1;
            self.tally.record(&request, answer, now);
        });
        self.tally.flush_answers_to_histograms(now);
        let client = self.pool.client_of(link);
        self.on_requests_completed(client, completed, now);
        while let Some(request) = self.follow_ups.pop() {
            self.enqueue_to_key_leader(client, request);
        }
        if !self.pool.redirected_requests.is_empty() {
            now = clock::monotonic_nanos();
            self.follow_redirects(client);
        }
        if self.schedule.is_none() && now > 0 {
            self.fill_pipeline(client, now);
        }
        self.flush_client(client);
        done
    }

    /// Closes a broken link, fails its pending requests, schedules its reconnect, and refreshes a
    /// cluster's slot map. A permanent error ends the run instead.
    #[cold]
    fn on_link_error(&mut self, link: usize, broken: &LinkError) -> Result<(), String> {
        let address = self.pool.links[link].address;
        self.tally.record_disconnect(address, broken, self.pool.record_error(link, broken))?;
        let now = clock::monotonic_nanos();
        let mut completed = 0;
        self.pool.close(link, |mut request, answer| {
            self.generator.on_answer(&mut request, answer);
            self.tally.record(&request, answer, now);
            completed += 1;
        });
        self.on_requests_completed(self.pool.client_of(link), completed, now);
        if self.plan.target.protocol == ProtocolKind::RespCluster {
            self.pending_reconnects.push((now + RECONNECT_DELAY_NANOS, link));
            self.pool.refresh_slot_map(address, now);
        } else {
            self.spread.on_failure(self.pool.node_of(link), now);
            self.move_client(self.pool.client_of(link), now, RECONNECT_DELAY_NANOS);
        }
        Ok(())
    }
}

/// With `--ratio`, every error reply is only counted.
#[cold]
fn find_mistake(plan: &Plan, op: u8, error: &[u8]) -> Option<String> {
    if matches!(plan.workload.kind, WorkloadKind::KeyValue(_)) {
        return None;
    }
    let (name, _) = &plan.workload.operations[usize::from(op)];
    Some(format!("{}: {}", plan.target, describe_mistake(name, error)?))
}

/// How long connecting may take, in nanoseconds.
pub(super) const CONNECT_TIMEOUT_NANOS: u64 = 10 * SECOND;
