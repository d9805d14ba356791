//! A counter that all clients increment: no increment is lost or applied twice.

use std::collections::BTreeSet;

use piccolo_resp::number::parse_i64;
use piccolo_resp::value::{Token, tokens};

use super::{Anomaly, Model, Outcome, Violation};
use crate::protocol::encode_command;

/// How many results of overlapping increments are kept, to find two that are equal.
const RECENT_RESULTS_MAX: usize = 1024;

/// The bounds on a counter's value.
#[derive(Debug, Default)]
pub(crate) struct Counter {
    acknowledged: i64,
    highest_seen: i64,
    /// Increments that were sent and not refused.
    possible: i64,
    /// Increments that ended in [`Outcome::StrictUnknown`].
    strict_unknown: i64,
    /// At least so many of those were missing in a later result, so they must never be executed.
    never_executed: i64,
    increments_in_flight: u64,
    recent_results: BTreeSet<i64>,
}

/// An `INCR` or a `GET`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Operation {
    is_increment: bool,
    /// The lowest correct result, given the replies before the operation was sent.
    result_min: i64,
    /// The increments that had ended when the operation was sent, and cannot follow it.
    ended: i64,
}

impl Counter {
    pub(super) fn begin_increment(&mut self) -> Operation {
        self.possible += 1;
        self.increments_in_flight += 1;
        let read = self.begin_read();
        Operation { is_increment: true, result_min: read.result_min + 1, ..read }
    }

    fn check_result(&mut self, operation: Operation, value: i64) -> Result<(), Violation> {
        let Operation { is_increment, result_min, ended } = operation;
        let result_max = self.possible - self.never_executed;
        if value > result_max {
            let detail = format!("the count is {value} after at most {result_max} writes");
            return Err(Violation { anomaly: Anomaly::Duplicated, detail });
        }
        if value < result_min {
            let detail = format!("the count is {value} after at least {result_min} writes");
            return Err(Violation { anomaly: Anomaly::Lost, detail });
        }
        self.highest_seen = self.highest_seen.max(value);
        self.never_executed = self.never_executed.max(ended + i64::from(is_increment) - value);
        if is_increment && !self.recent_results.insert(value) {
            let detail = format!("two increments returned {value}");
            return Err(Violation { anomaly: Anomaly::Lost, detail });
        }
        Ok(())
    }

    fn end_increment(&mut self, outcome: Outcome<'_>) {
        match outcome {
            Outcome::Reply(_) => self.acknowledged += 1,
            Outcome::Refused => self.possible -= 1,
            Outcome::StrictUnknown => self.strict_unknown += 1,
            Outcome::Unknown => {}
        }
        self.increments_in_flight -= 1;
        if self.increments_in_flight == 0 {
            self.recent_results.clear();
        } else if self.recent_results.len() > RECENT_RESULTS_MAX {
            self.recent_results.pop_first();
        }
    }
}

impl Model for Counter {
    type Operation = Operation;

    fn begin(&mut self, random: u32) -> Operation {
        if random.is_multiple_of(2) { self.begin_increment() } else { self.begin_read() }
    }

    fn begin_read(&mut self) -> Operation {
        Operation {
            is_increment: false,
            result_min: self.acknowledged.max(self.highest_seen),
            ended: self.acknowledged + self.strict_unknown,
        }
    }

    fn is_write(operation: Operation) -> bool {
        operation.is_increment
    }

    fn encode(operation: Operation, name: &str, out: &mut Vec<u8>) {
        let command: &[u8] = if operation.is_increment { b"INCR" } else { b"GET" };
        encode_command(&[command, name.as_bytes()], out);
    }

    fn complete(
        &mut self,
        operation: Operation,
        _name: &str,
        outcome: Outcome<'_>,
    ) -> Result<(), Violation> {
        let checked = match outcome {
            Outcome::Reply(reply) => {
                parse_number(reply).and_then(|value| self.check_result(operation, value))
            }
            Outcome::Refused | Outcome::Unknown | Outcome::StrictUnknown => Ok(()),
        };
        if operation.is_increment {
            self.end_increment(outcome);
        }
        checked
    }
}

/// The number in a reply to `INCR` or `GET`. A missing key counts as 0.
pub(super) fn parse_number(reply: &[u8]) -> Result<i64, Violation> {
    let number = match tokens(reply).next() {
        Some(Token::Integer(number)) => Some(number),
        Some(Token::Bulk(digits)) => parse_i64(digits),
        Some(Token::Null) => Some(0),
        _ => None,
    };
    number.ok_or_else(Violation::unexpected_reply)
}
