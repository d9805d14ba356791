//! The load that `--local-reads` adds to a random scenario, in order to expose a stale read.
//!
//! A few keys are read at all nodes, and written rarely enough to have permits. As soon as a client
//! learns of a write, from its reply or from a read, the key is read at every node.

mod auctions;
mod counts;
mod registers;

use std::ops::RangeInclusive;

pub use auctions::AuctionStep;
use auctions::Auctions;
pub use counts::ReadCounts;
use piccolo_schema::time::Moment;
pub use registers::CallId;
use registers::{REGISTER_COUNT, Registers};

use crate::client::Expected;
use crate::reply::Value;
use crate::timeline::Event;
use crate::world::World;

/// Several writes must fall into the one lease that follows a fault.
const THINK_MICROS: RangeInclusive<u64> = 1000..=120_000;
const WRITE_CHANCE: f64 = 0.25;
const AUCTION_CHANCE: f64 = 0.2;

/// The reads that race with each write, and the time between them.
const RACING_READS: usize = 3;
const RACING_MICROS: RangeInclusive<u64> = 50..=1500;

/// The connections to one host. Random operations leave some to the reads that follow a write,
/// because a node that is cut off answers no forwarded command.
const CONNECTIONS_MAX: usize = 7;
const RANDOM_CONNECTIONS_MAX: usize = 2;

/// How long the setting stays on and off in the seeds that switch it: less and more than a lease.
const ON_MICROS: RangeInclusive<u64> = 500_000..=8_000_000;
const OFF_MICROS: RangeInclusive<u64> = 0..=2_000_000;

/// The clients of the load, and their histories.
#[derive(Debug, Default)]
pub(crate) struct Load {
    pub(crate) registers: Registers,
    /// The counters of the processes that have ended.
    pub(crate) past_counts: ReadCounts,
    auctions: Auctions,
    is_active: bool,
    /// The clients at each host.
    clients: Vec<Vec<usize>>,
    /// The registers of the next reads.
    racing_reads: Vec<usize>,
    /// The setting that all hosts are to get, and when it changes.
    is_on: bool,
    switch_at: Moment,
}

impl World {
    /// Turns the setting on, and starts the load. One seed in three keeps switching the setting.
    pub(crate) fn start_local_reads(&mut self) {
        let may_evict = self.hosts[0].memory.1.evicts();
        let switch_at = self.time.now + self.time.random_micros(ON_MICROS);
        self.local_reads = Load {
            registers: Registers::new(&mut self.time, may_evict),
            is_active: true,
            clients: vec![Vec::new(); self.hosts.len()],
            is_on: true,
            switch_at: if self.time.chance(1.0 / 3.0) { switch_at } else { Moment::NEVER },
            ..Load::default()
        };
        (0..self.hosts.len()).for_each(|host| self.set_local_reads(host, true));
        self.time.schedule(self.time.now, Event::LocalReads);
    }

    /// Stops the load, if it runs, and leaves the setting on.
    pub(crate) fn stop_local_reads(&mut self) {
        if std::mem::take(&mut self.local_reads.is_active) {
            (0..self.hosts.len()).for_each(|host| self.set_local_reads(host, true));
        }
    }

    fn set_local_reads(&mut self, host: usize, is_on: bool) {
        if std::mem::replace(&mut self.hosts[host].has_local_reads, is_on) == is_on {
            return;
        }
        let Some(instance) = &mut self.hosts[host].instance else { return };
        instance.change_setting("local-reads", if is_on { "yes" } else { "no" });
        let id = instance.id;
        (0..instance.shards.len()).for_each(|shard| self.schedule_turn(id, shard));
    }

    /// The hosts follow a change one by one, so that they differ for a while.
    fn switch_local_reads(&mut self) {
        let (load, now) = (&mut self.local_reads, self.time.now);
        if load.switch_at <= now {
            load.is_on = !load.is_on;
            let span = if load.is_on { ON_MICROS } else { OFF_MICROS };
            load.switch_at = now + self.time.random_micros(span);
            self.log_lines.push((0, format!("(simulator, {now:?}) local-reads: {}", load.is_on)));
        }
        let host = self.time.random_below(self.hosts.len());
        self.set_local_reads(host, self.local_reads.is_on);
    }

    /// Sends one random operation.
    pub(crate) fn wake_local_reads(&mut self) {
        if !self.local_reads.is_active {
            return;
        }
        self.switch_local_reads();
        // Auctions leave their keys behind, and cannot tell an eviction from a stale read.
        let may_bid = self.hosts[0].memory.0 == 0 && self.local_reads.racing_reads.is_empty();
        if let Some(number) = self.local_reads.auctions.to_close.take() {
            self.close_auction(number);
        } else if may_bid && self.time.chance(AUCTION_CHANCE) {
            self.start_auction();
        } else {
            self.use_register();
        }
        let Load { racing_reads, auctions, .. } = &self.local_reads;
        let is_racing = !racing_reads.is_empty() || auctions.to_close.is_some();
        let pause = self.time.random_micros(if is_racing { RACING_MICROS } else { THINK_MICROS });
        self.time.schedule_in(pause, Event::LocalReads);
    }

    fn use_register(&mut self) {
        let host = self.time.random_below(self.hosts.len());
        let racing = self.local_reads.racing_reads.pop();
        if let Some(client) = self.idle_client(host, RANDOM_CONNECTIONS_MAX) {
            let (Load { registers, racing_reads, .. }, time) =
                (&mut self.local_reads, &mut self.time);
            registers.clock_error_millis = self.shared_keys.clock_error_millis;
            let register = racing.unwrap_or_else(|| time.random_below(REGISTER_COUNT));
            let commands = if racing.is_none() && time.chance(WRITE_CHANCE) {
                racing_reads.extend([register; RACING_READS]);
                registers.write_among_reads(time, client, register)
            } else {
                vec![registers.read(time, client, register)]
            };
            self.send_pipeline_now(client, commands);
        }
    }

    /// A client that waits for no reply, among the first `limit` at a host that accepts clients.
    fn idle_client(&mut self, host: usize, limit: usize) -> Option<usize> {
        self.hosts[host].instance.as_ref().filter(|it| it.stopping_since.is_none())?;
        let clients = &self.local_reads.clients[host];
        let idle = clients.iter().take(limit).find(|it| self.clients[**it].in_flight() == 0);
        if idle.is_some() || clients.len() >= limit {
            return idle.copied();
        }
        let client = self.add_scripted_client(host);
        self.local_reads.clients[host].push(client);
        Some(client)
    }

    /// Records the reply to an [`Expected::Calls`]. Returns a message if it is invalid.
    pub(crate) fn on_calls_answered(&mut self, calls: &[CallId], reply: &Value) -> Option<String> {
        let (registers, now) = (&mut self.local_reads.registers, self.time.now);
        let Some(changed) = registers.record_reply(calls, reply, now) else {
            return Some(format!("{reply:?} in reply to {:?}", Expected::Calls(calls.to_vec())));
        };
        for register in changed {
            for host in 0..self.hosts.len() {
                if let Some(client) = self.idle_client(host, CONNECTIONS_MAX) {
                    let read = self.local_reads.registers.read(&mut self.time, client, register);
                    self.send_pipeline_now(client, vec![read]);
                }
            }
        }
        None
    }
}
