//! The lookups of an application with a look-aside cache: a get, and a set after each miss.

use super::key_value::KeyValueGenerator;
use super::{Generator, InFlight, Plan};
use crate::mix::{Op, OperationMix};
use crate::protocol::{Answer, Protocol};

#[derive(Debug)]
pub(crate) struct LookAsideGenerator<P>(KeyValueGenerator<P>);

impl<P> LookAsideGenerator<P> {
    pub(crate) fn new(plan: &Plan, worker: usize) -> Result<Self, String> {
        KeyValueGenerator::new(plan, &OperationMix::only(Op::Get), worker).map(Self)
    }
}

impl<P: Protocol> Generator for LookAsideGenerator<P> {
    type Protocol = P;

    fn next_operation(&mut self) -> (u8, u64) {
        let (_, key) = self.0.next_operation();
        (0, key)
    }

    fn routing_key(&mut self, request: &InFlight) -> &[u8] {
        self.0.routing_key(&get_or_set(request))
    }

    fn encode(&mut self, request: &InFlight, protocol: &mut P, out: &mut Vec<u8>) {
        self.0.encode(&get_or_set(request), protocol, out);
    }

    fn on_answer<'a>(&mut self, request: &mut InFlight, answer: Answer<'a>) -> Option<Answer<'a>> {
        match self.0.on_answer(&mut get_or_set(request), answer)? {
            Answer::Absent => {
                request.is_follow_up = true;
                None
            }
            Answer::Done | Answer::Value(_) if request.is_follow_up => Some(Answer::Absent),
            answer => Some(answer),
        }
    }
}

fn get_or_set(lookup: &InFlight) -> InFlight {
    let op = if lookup.is_follow_up { Op::Set } else { Op::Get };
    InFlight { op: op as u8, ..*lookup }
}
