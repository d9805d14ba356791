//! Generates the requests of one worker.

use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng as _, SeedableRng as _};

use super::plan::Plan;
use crate::keys::{KeyFormatter, KeyPicker};
use crate::mix::{Op, OperationMix};
use crate::protocol::{Action, Request};
use crate::values::ValuePool;

/// Picks operations, keys and values at random; the same seed gives the same sequence.
#[derive(Debug)]
pub(super) struct RequestGenerator {
    mix: OperationMix,
    key_picker: KeyPicker,
    /// The source of the values that sets write.
    values: ValuePool,
    random: Xoshiro256PlusPlus,
    /// The key formats for values and for counters.
    key_formatters: [KeyFormatter; 2],
    ttl_seconds: u32,
}

impl RequestGenerator {
    pub(super) fn new(plan: &Plan, worker: usize) -> Result<Self, String> {
        let seed = plan.seed.wrapping_add(worker as u64);
        Ok(Self {
            mix: plan.mix.clone(),
            key_picker: KeyPicker::new(
                plan.key_distribution,
                plan.key_count,
                worker as u64,
                plan.thread_count as u64,
            ),
            values: ValuePool::new(plan.value_size, seed),
            random: Xoshiro256PlusPlus::seed_from_u64(seed),
            key_formatters: plan.key_formatters()?,
            ttl_seconds: plan.ttl_seconds,
        })
    }

    /// The next operation and its key number.
    #[inline]
    pub(super) fn next_op_and_key_number(&mut self) -> (Op, u64) {
        let op = self.mix.pick(self.random.next_u64());
        (op, self.key_picker.pick_key_number(&mut self.random))
    }

    /// The text of the key with this number. An increment gets a key with the counters' prefix.
    #[inline]
    pub(super) fn format_key(&mut self, op: Op, key: u64) -> &[u8] {
        self.key_formatters[usize::from(op == Op::Increment)].render(key)
    }

    /// The request; a set gets a new value each time.
    #[inline]
    pub(super) fn build_request(&mut self, op: Op, key: u64) -> Request<'_> {
        let action = match op {
            Op::Get => Action::Get,
            Op::Increment => Action::Increment,
            Op::Delete => Action::Delete,
            Op::Set => Action::Set {
                value: self.values.pick(self.random.next_u64()),
                ttl_seconds: self.ttl_seconds,
            },
        };
        Request { key: self.key_formatters[usize::from(op == Op::Increment)].render(key), action }
    }
}
