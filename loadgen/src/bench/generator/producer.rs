//! The messages of the queue and Pub/Sub workloads.

use std::io::Write as _;

use super::{Generator, InFlight, Plan, Sampler};
use crate::protocol::{NestedResp, encode_command};
use crate::workload::{Messaging, TIMESTAMP_BYTES};

/// The queues or channels of one run.
#[derive(Debug)]
pub(crate) struct Topics {
    pub(crate) messaging: Messaging,
    pub(crate) names: Vec<Vec<u8>>,
}

impl Topics {
    /// `run_id` keeps out the messages of other runs. The hash tag gives each run the same slots.
    pub(crate) fn new(plan: &Plan, messaging: Messaging, run_id: u64) -> Self {
        let prefix = plan.key_prefix.as_deref().unwrap_or_default();
        let name = |number| format!("{prefix}loadgen:{{{number}}}:{run_id:x}").into_bytes();
        Self { messaging, names: (0..plan.key_count).map(name).collect() }
    }
}

/// When a message was scheduled.
pub(crate) fn timestamp_of(message: &[u8]) -> Option<u64> {
    u64::from_str_radix(str::from_utf8(message.get(..TIMESTAMP_BYTES)?).ok()?, 16).ok()
}

#[derive(Debug)]
pub(crate) struct Producer<'a> {
    topics: &'a Topics,
    sampler: Sampler,
    message: Vec<u8>,
}

impl<'a> Producer<'a> {
    pub(crate) fn new(plan: &Plan, topics: &'a Topics, worker: usize) -> Self {
        Self { topics, sampler: Sampler::new(plan, worker), message: Vec::new() }
    }
}

impl Generator for Producer<'_> {
    type Protocol = NestedResp;

    fn next_operation(&mut self) -> (u8, u64) {
        (0, self.sampler.key_number())
    }

    fn routing_key(&mut self, request: &InFlight) -> &[u8] {
        &self.topics.names[request.key as usize]
    }

    fn encode(&mut self, request: &InFlight, _: &mut NestedResp, out: &mut Vec<u8>) {
        self.message.clear();
        // Writing into a vector cannot fail.
        drop(write!(self.message, "{:0TIMESTAMP_BYTES$x}", request.scheduled_at));
        self.message.extend_from_slice(&self.sampler.value()[TIMESTAMP_BYTES..]);
        let command = self.topics.messaging.producer_command().as_bytes();
        encode_command(&[command, &self.topics.names[request.key as usize], &self.message], out);
    }
}
