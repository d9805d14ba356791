//! Generates the requests of one worker, with a generator for each kind of workload.

pub(super) mod commands;
pub(super) mod json;
pub(super) mod key_value;
pub(super) mod look_aside;
pub(super) mod producer;
pub(super) mod ycsb;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng as _, SeedableRng as _};

use super::plan::Plan;
use super::tally::InFlight;
use crate::keys::KeyPicker;
use crate::mix::pick_from;
use crate::protocol::{Answer, Protocol};
use crate::values::ValuePool;

/// A source of operations. An operation is one request, or several in sequence.
pub(super) trait Generator {
    type Protocol: Protocol;

    /// The next operation's index and its key number.
    fn next_operation(&mut self) -> (u8, u64);

    /// The key by which a cluster routes `request`. [`Self::encode`] follows for the same request.
    fn routing_key(&mut self, request: &InFlight) -> &[u8];

    fn encode(&mut self, request: &InFlight, protocol: &mut Self::Protocol, out: &mut Vec<u8>);

    /// Returns the operation's result, or `None` after changing `request` to the operation's next
    /// request. A failure always ends the operation.
    #[inline]
    fn on_answer<'a>(&mut self, _request: &mut InFlight, answer: Answer<'a>) -> Option<Answer<'a>> {
        Some(answer)
    }
}

/// Draws operations, keys and values; the same seed gives the same sequence.
#[derive(Debug)]
struct Sampler {
    operations: Vec<u8>,
    keys: KeyPicker,
    values: ValuePool,
    random: Xoshiro256PlusPlus,
}

impl Sampler {
    fn new(plan: &Plan, worker: usize) -> Self {
        let (worker, workers) = (worker as u64, plan.thread_count as u64);
        let seed = plan.seed.wrapping_add(worker);
        Self {
            operations: plan.workload.sample_table(),
            keys: KeyPicker::new(plan.key_distribution, plan.key_count, worker, workers),
            values: ValuePool::new(plan.value_size, seed),
            random: Xoshiro256PlusPlus::seed_from_u64(seed),
        }
    }

    #[inline]
    fn operation(&mut self) -> u8 {
        pick_from(&self.operations, self.random.next_u64())
    }

    #[inline]
    fn key_number(&mut self) -> u64 {
        self.keys.pick_key_number(&mut self.random)
    }

    #[inline]
    fn value(&mut self) -> &[u8] {
        self.values.pick(self.random.next_u64())
    }
}
