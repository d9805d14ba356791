//! The virtual clock, the event queue and the seeded random number generator.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use piccolo_schema::time::Moment;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

/// Identifies one run of a node's process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct InstanceId {
    /// The index of the host.
    pub host: usize,
    /// Counts the instances on that host, starting at 1.
    pub number: u64,
}

/// A scheduled event.
#[derive(Debug)]
pub enum Event {
    /// A datagram arrives.
    Datagram {
        /// Its sender.
        from: SocketAddr,
        /// Its receiver.
        to: SocketAddr,
        /// Its content.
        bytes: Vec<u8>,
    },
    /// The node's oldest control message to this shard arrives.
    Control(InstanceId, u16),
    /// The oldest batch from the first shard to the second arrives.
    Mesh(InstanceId, u16, u16),
    /// A connection request reaches its target host.
    Opening(u64),
    /// The oldest segment toward this end of a connection arrives. End 0 opened the connection.
    Arrival(u64, usize),
    /// A client wakes up to connect or send.
    Client(usize),
    /// The load of [`crate::local_reads`] sends an operation.
    LocalReads,
    /// A stopping process checks whether it can exit.
    Stopping(InstanceId),
}

/// The source of all time and randomness in a simulation.
#[derive(Debug)]
pub struct Timeline {
    /// The current virtual time, in microseconds.
    pub now: Moment,
    /// Makes every random choice.
    pub rng: Xoshiro256PlusPlus,
    /// Turns off the random helpers below: delays are their longest, nothing happens by chance, and
    /// the first choice is taken. A transcript then changes only if the protocol does.
    pub(crate) is_fixed: bool,
    events: BTreeMap<(Moment, u64), Event>,
    last_sequence: u64,
}

impl Timeline {
    /// Creates a timeline without events.
    pub fn new(seed: u64) -> Self {
        let rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        Self {
            now: Moment(1_000_000),
            rng,
            is_fixed: false,
            events: BTreeMap::new(),
            last_sequence: 0,
        }
    }

    /// Schedules an event. Events with the same time happen in the order scheduled.
    pub fn schedule(&mut self, at: Moment, event: Event) {
        self.last_sequence += 1;
        self.events.insert((at.max(self.now), self.last_sequence), event);
    }

    /// Schedules an event after a delay.
    pub fn schedule_in(&mut self, delay: Duration, event: Event) {
        self.schedule(self.now + delay, event);
    }

    /// When the next event happens.
    pub fn next_at(&self) -> Moment {
        self.events.keys().next().map_or(Moment::NEVER, |(at, _)| *at)
    }

    /// Takes the next event.
    pub fn pop(&mut self) -> Option<Event> {
        self.events.pop_first().map(|(_, event)| event)
    }

    /// A random duration from a range of microseconds.
    pub fn random_micros(&mut self, range: std::ops::RangeInclusive<u64>) -> Duration {
        Duration::from_micros(if self.is_fixed {
            *range.end()
        } else {
            self.rng.random_range(range)
        })
    }

    /// True with this probability.
    pub fn chance(&mut self, probability: f64) -> bool {
        !self.is_fixed && self.rng.random_bool(probability)
    }

    /// A random number below `end`, which must not be 0.
    pub fn random_below(&mut self, end: usize) -> usize {
        if self.is_fixed { 0 } else { self.rng.random_range(0..end) }
    }
}
