//! The gets, sets, increments and deletes of `--ratio`, in any protocol.

use std::marker::PhantomData;

use rand::Rng as _;

use super::{Generator, InFlight, Plan, Sampler};
use crate::keys::KeyFormatter;
use crate::mix::{Op, OperationMix};
use crate::protocol::{Action, Answer, Protocol, Request};

#[derive(Debug)]
pub(crate) struct KeyValueGenerator<P> {
    mix: OperationMix,
    sampler: Sampler,
    /// The key formats for values and for counters.
    key_formatters: [KeyFormatter; 2],
    ttl_seconds: u32,
    protocol: PhantomData<P>,
}

impl<P> KeyValueGenerator<P> {
    pub(crate) fn new(plan: &Plan, mix: &OperationMix, worker: usize) -> Result<Self, String> {
        Ok(Self {
            mix: mix.clone(),
            sampler: Sampler::new(plan, worker),
            key_formatters: plan.key_formatters()?,
            ttl_seconds: plan.ttl_seconds,
            protocol: PhantomData,
        })
    }
}

impl<P: Protocol> Generator for KeyValueGenerator<P> {
    type Protocol = P;

    #[inline]
    fn next_operation(&mut self) -> (u8, u64) {
        (self.mix.pick(self.sampler.random.next_u64()) as u8, self.sampler.key_number())
    }

    #[inline]
    fn routing_key(&mut self, request: &InFlight) -> &[u8] {
        key_of(request, &mut self.key_formatters)
    }

    #[inline]
    fn encode(&mut self, request: &InFlight, protocol: &mut P, out: &mut Vec<u8>) {
        let action = match op_of(request) {
            Op::Get => Action::Get,
            Op::Increment => Action::Increment,
            Op::Delete => Action::Delete,
            Op::Set => Action::Set { value: self.sampler.value(), ttl_seconds: self.ttl_seconds },
        };
        protocol.encode(&Request { key: key_of(request, &mut self.key_formatters), action }, out);
    }

    #[inline]
    fn on_answer<'a>(&mut self, request: &mut InFlight, answer: Answer<'a>) -> Option<Answer<'a>> {
        Some(result_of(op_of(request), answer))
    }
}

#[inline]
fn op_of(request: &InFlight) -> Op {
    Op::ALL[usize::from(request.op)]
}

#[inline]
fn key_of<'a>(request: &InFlight, formatters: &'a mut [KeyFormatter; 2]) -> &'a [u8] {
    formatters[usize::from(op_of(request) == Op::Increment)].render(request.key)
}

/// Counts a set or increment that got "not found", such as HTTP 404, as an error, not a miss.
#[inline]
fn result_of(op: Op, answer: Answer<'_>) -> Answer<'_> {
    match (answer, op) {
        (Answer::Absent, Op::Set | Op::Increment) => {
            Answer::Refused(b"a write was answered with 'not found': is this the REST port?")
        }
        _ => answer,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_that_finds_nothing_was_not_stored() {
        assert!(matches!(result_of(Op::Set, Answer::Absent), Answer::Refused(_)));
        assert_eq!(result_of(Op::Get, Answer::Absent), Answer::Absent);
    }
}
