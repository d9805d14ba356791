//! What happens to the cluster during a run: joins, leaves, crashes and failovers, and what each
//! costs the clients.
//!
//! A [`Watch`] asks a node for the members five times a second. The [`Tracker`] turns the changes
//! into events, and gives each event the replies that have arrived meanwhile.

mod members;
mod source;
mod tracker;
mod watch;

use serde::Serialize;

use crate::bench::report::LatencyPercentiles;
use crate::units::{micros, seconds};
pub(crate) use tracker::Tracker;
pub(crate) use watch::{Watch, WatchedCluster};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    /// Lasts until the new node has stopped gaining slots.
    Join,
    Leave,
    /// A node has handed over its slots and stopped, but is still a member.
    Stop,
    /// A node has stopped answering. Lasts until all its slots have new leaders.
    Crash,
    /// The part of a crash in which the slots get their new leaders.
    Failover,
    /// A node was suspected of a crash, but has answered before any failover.
    Suspicion,
    /// A crashed or stopped node is back.
    Return,
    /// Slots have changed their leaders for another reason, such as a resharding.
    SlotMap,
}

/// One event, with the requests that were answered during it and just after it.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Event {
    pub(crate) kind: Kind,
    /// Empty for [`Kind::SlotMap`].
    pub(crate) node: String,
    /// From the start of the measurement.
    pub(crate) start_seconds: f64,
    pub(crate) seconds: f64,
    /// Requests that succeeded.
    pub(crate) operations: u64,
    pub(crate) errors: u64,
    /// `None` if no request succeeded.
    pub(crate) latency_us: Option<LatencyPercentiles>,
}

impl Event {
    pub(crate) const HEADINGS: [&str; 6] =
        ["event", "start", "duration", "errors", "p99", "longest"];

    /// For example, `crash of node-2`.
    pub(crate) fn name(&self) -> String {
        let kind = match self.kind {
            Kind::Join => "join",
            Kind::Leave => "leave",
            Kind::Stop => "stop",
            Kind::Crash => "crash",
            Kind::Failover => "failover",
            Kind::Suspicion => "suspicion",
            Kind::Return => "return",
            Kind::SlotMap => return "change of the slot map".to_owned(),
        };
        format!("{kind} of {}", self.node)
    }

    /// Its row in a table with the [`Self::HEADINGS`].
    pub(crate) fn cells(&self) -> [String; 6] {
        let latency = |of: fn(&LatencyPercentiles) -> u64| {
            self.latency_us.as_ref().map_or("-".to_owned(), |us| micros(of(us) as f64))
        };
        let tenths = |value: f64| seconds((value * 10.0).round() / 10.0);
        let (start, length) = (tenths(self.start_seconds), tenths(self.seconds));
        let (p99, max) = (latency(|us| us.p99), latency(|us| us.max));
        [self.name(), start, length, self.errors.to_string(), p99, max]
    }
}
