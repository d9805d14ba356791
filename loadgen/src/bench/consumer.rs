//! A thread of queue consumers or subscribers, which measures end-to-end latency.

use std::sync::atomic::Ordering;

use mio::Events;
use piccolo_resp::value::{array_items, bulk};

use super::generator::producer::{Topics, timestamp_of};
use super::plan::Plan;
use super::tally::{MeasurementWindow, Tally};
use super::threads::{RunState, Start, Task};
use super::worker::CONNECT_TIMEOUT_NANOS;
use crate::clock::{self, MILLISECOND};
use crate::keys::scramble;
use crate::link::LinkError;
use crate::pool::{EVENTS_PER_POLL_MAX, LinkEventHandler, LinkPool, RECONNECT_DELAY_NANOS};
use crate::protocol::{Answer, NestedResp, encode_command};
use crate::slot_map::SlotMap;
use crate::spread::Spread;
use crate::target::ProtocolKind;
use crate::workload::describe_mistake;

/// The consumers of one thread. Each has one open link at a time.
#[derive(Debug)]
pub(super) struct Consumers<'a> {
    plan: &'a Plan,
    topics: &'a Topics,
    /// For each client of the pool, its number among the consumers of all threads.
    numbers: Vec<usize>,
    pool: LinkPool<NestedResp, ()>,
    spread: Spread,
    tally: Tally,
    confirmed_subscriptions: usize,
    /// When to connect, and which client.
    pending_connects: Vec<(u64, usize)>,
}

impl<'a> Consumers<'a> {
    /// Returns once every consumer is connected and subscribed, so that none misses a message.
    pub(super) fn connect(
        plan: &'a Plan,
        topics: &'a Topics,
        thread: usize,
        slots: SlotMap,
    ) -> Result<Self, String> {
        let total = topics.names.len() * topics.messaging.consumers_per_key as usize;
        let numbers: Vec<_> = (thread..total).step_by(plan.thread_count).collect();
        let mut consumers = Self {
            plan,
            topics,
            spread: Spread::new(slots.nodes().len()),
            pool: LinkPool::new(numbers.len(), slots, plan.handshake.clone())?,
            tally: Tally::of(plan, MeasurementWindow::NEVER),
            confirmed_subscriptions: 0,
            pending_connects: (0..numbers.len()).map(|client| (0, client)).collect(),
            numbers,
        };
        let deadline = clock::monotonic_nanos() + CONNECT_TIMEOUT_NANOS;
        let mut events = Events::with_capacity(EVENTS_PER_POLL_MAX);
        while consumers.ready_count() < consumers.numbers.len() {
            consumers.turn(&mut events)?;
            let timeout = (clock::monotonic_nanos() > deadline).then_some("no answer within 10 s");
            if let Some(why) = consumers.tally.errors.first.as_deref().or(timeout) {
                return Err(format!(
                    "cannot start a consumer: {why}; is the target running there?"
                ));
            }
        }
        Ok(consumers)
    }

    fn ready_count(&self) -> usize {
        if self.topics.messaging.is_pubsub {
            return self.confirmed_subscriptions;
        }
        self.pool.links.iter().filter(|link| link.is_open()).count()
    }

    fn turn(&mut self, events: &mut Events) -> Result<(), String> {
        let now = clock::monotonic_nanos();
        while let Some(at) = self.pending_connects.iter().position(|(due, _)| *due <= now) {
            let (_, client) = self.pending_connects.swap_remove(at);
            self.connect_client(client)?;
        }
        self.pool.wait(events, 10 * MILLISECOND)?;
        // A subscriber never writes, so only a second read finds the end after a last message.
        let closed = events.iter().filter(|event| event.is_read_closed());
        self.handle_events(events.iter().chain(closed))
    }

    fn topic_of(&self, client: usize) -> &'a [u8] {
        &self.topics.names[self.numbers[client] % self.topics.names.len()]
    }

    fn connect_client(&mut self, client: usize) -> Result<(), String> {
        // Any node serves a subscriber, so subscribers are spread over the nodes.
        let number = scramble(self.numbers[client] as u64).to_le_bytes();
        let key = if self.topics.messaging.is_pubsub { &number } else { self.topic_of(client) };
        let node = match self.plan.target.protocol {
            ProtocolKind::RespCluster => self.pool.slots.leader_of(key),
            _ => self.spread.choose(self.numbers[client], clock::monotonic_nanos()).0,
        };
        let known = self.pool.find_link(client, node);
        let link = known.unwrap_or_else(|| self.pool.add_link(client, node));
        self.request_messages(link);
        self.pool.connect(link).or_else(|error| self.on_link_error(link, &error.into()))
    }

    fn request_messages(&mut self, link: usize) {
        let topic = self.topic_of(self.pool.client_of(link));
        let link = &mut self.pool.links[link];
        if self.topics.messaging.is_pubsub {
            link.accept_pushes(|| ());
            link.enqueue_with((), |_, out| encode_command(&[b"SUBSCRIBE", topic], out));
        } else {
            link.enqueue_with((), |_, out| encode_command(&[b"BRPOP", topic, b"0"], out));
        }
    }

    fn reconnect_at(&mut self, link: usize, due: u64) {
        self.pool.close(link, |(), _| ());
        self.pending_connects.push((due, self.pool.client_of(link)));
    }
}

impl Task for Consumers<'_> {
    /// Runs until the producers have ended, and all their messages have arrived or none has for the
    /// answer timeout.
    fn run(mut self, start: Start, state: &RunState) -> Result<Tally, String> {
        self.tally = Tally::of(self.plan, start.window);
        self.tally.series = Some(start.recorder);
        let mut events = Events::with_capacity(EVENTS_PER_POLL_MAX);
        let mut last_activity_at = start.at;
        while !state.has_failed.load(Ordering::Relaxed) {
            let (counted, received) = (self.tally.delivery_latency.len(), self.tally.answer_count);
            self.turn(&mut events)?;
            let now = clock::monotonic_nanos();
            self.tally.in_series(|series| series.advance(now));
            let fresh = self.tally.delivery_latency.len() - counted;
            let delivered = state.delivered.fetch_add(fresh, Ordering::Relaxed) + fresh;
            let produced = state.final_request_count();
            if produced.is_none() || self.tally.answer_count > received {
                last_activity_at = now;
            }
            if produced.is_some_and(|count| delivered >= count * self.topics.messaging.fan_out())
                || now > last_activity_at + self.plan.answer_timeout_nanos
            {
                break;
            }
        }
        self.tally.series = None;
        Ok(self.tally)
    }
}

impl LinkEventHandler for Consumers<'_> {
    fn on_writable(&mut self, link: usize) -> Result<(), LinkError> {
        self.pool.links[link].on_writable()
    }

    fn on_readable(&mut self, link: usize) -> Result<(), LinkError> {
        let (mut now, mut refusal) = (None, None);
        self.pool.read(link, |(), answer| {
            let now = *now.get_or_insert_with(clock::monotonic_nanos);
            match answer {
                // A message is the last item of its reply; a confirmation ends with a number.
                Answer::Value(reply) => {
                    let message = array_items(reply).and_then(Iterator::last).and_then(bulk);
                    self.confirmed_subscriptions += usize::from(message.is_none());
                    if let Some(scheduled_at) = message.and_then(timestamp_of) {
                        self.tally.record_delivery(scheduled_at, now);
                    }
                }
                Answer::Refused(text) | Answer::Unknown(text) => refusal = Some(text.to_vec()),
                _ => {}
            }
        })?;
        if let Some(((), to)) = self.pool.redirected_requests.pop() {
            self.tally.moved_redirects += 1;
            let is_cluster = self.plan.target.protocol == ProtocolKind::RespCluster;
            if is_cluster && self.pool.slots.apply_moved(&to).is_some() {
                self.reconnect_at(link, 0);
                return Ok(());
            }
            refusal = Some([b"MOVED ", &to[..]].concat());
        }
        if let Some(text) = refusal {
            return Err(std::io::Error::other(String::from_utf8_lossy(&text)).into());
        }
        if now.is_some() && !self.topics.messaging.is_pubsub {
            self.request_messages(link);
        }
        self.pool.links[link].flush()
    }

    fn on_link_error(&mut self, link: usize, error: &LinkError) -> Result<(), String> {
        if let Some(mistake) = describe_mistake("a consumer", error.to_string().as_bytes()) {
            return Err(mistake);
        }
        let (address, now) = (self.pool.links[link].address, clock::monotonic_nanos());
        self.tally.record_disconnect(address, error, self.pool.record_error(link, error))?;
        self.reconnect_at(link, now + RECONNECT_DELAY_NANOS);
        if self.plan.target.protocol == ProtocolKind::RespCluster {
            self.pool.refresh_slot_map(address, now);
        } else {
            self.spread.on_failure(self.pool.node_of(link), now);
        }
        Ok(())
    }
}
