//! A list that all clients push to and pop from: no element is lost, duplicated, invented or
//! reordered.
//!
//! The count of acknowledged pushes serves as a logical clock. A pop that returns an element proves
//! that all elements acknowledged before its push was sent have left the queue. An empty pop proves
//! the same for those acknowledged before the pop was sent.

use std::collections::BTreeMap;

use piccolo_resp::number::parse_u64;
use piccolo_resp::value::{Token, bulk, tokens};

use super::{Anomaly, Findings, Model, Outcome, Violation};
use crate::protocol::encode_command;

/// A queue is kept about this long, so that a failure finds elements to lose or reorder.
const LENGTH_MIN: u64 = 8;
const LENGTH_MAX: u64 = 32;
/// A queue with this many elements that no pop has returned gets no more pushes.
const UNDELIVERED_MAX: usize = 4096;

/// The elements that a queue may hold.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    /// By number, the elements that were neither refused nor returned.
    undelivered: BTreeMap<u64, Element>,
    pushes_sent: u64,
    pushes_in_flight: u64,
    /// The logical clock.
    pushes_acknowledged: u64,
    /// The elements that were acknowledged before this time have left the queue.
    removed_before: u64,
    pops_in_flight: u64,
    /// Each of these may have removed one element.
    pops_unknown: u64,
    /// The most missing elements that pops could not account for at any time. A pop does not
    /// excuse a loss that was evident before it was sent.
    lost: u64,
}

/// The logical times of an element's push. An unacknowledged element may be anywhere in the queue.
#[derive(Debug)]
struct Element {
    sent_at: u64,
    acknowledged_at: Option<u64>,
}

/// An `RPUSH` or an `LPOP`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Operation {
    Push { number: u64 },
    Pop { sent_at: u64, removed_before: u64 },
}

impl Queue {
    /// The acknowledged elements that have left the queue, but that no pop has returned.
    fn missing(&self) -> impl Iterator<Item = u64> {
        let all = self.undelivered.iter();
        all.filter(|(_, element)| element.was_acknowledged_before(self.removed_before))
            .map(|(number, _)| *number)
    }

    /// The length once the operations in flight have ended, apart from unknown outcomes.
    fn expected_length(&self) -> u64 {
        let is_stored = |element: &&Element| element.acknowledged_at >= Some(self.removed_before);
        let stored = self.undelivered.values().filter(is_stored).count() as u64;
        (stored + self.pushes_in_flight).saturating_sub(self.pops_in_flight)
    }

    fn end_push(&mut self, number: u64, outcome: Outcome<'_>) -> Result<(), Violation> {
        self.pushes_in_flight -= 1;
        match outcome {
            Outcome::Reply(_) => {
                // The reply to a pop on another connection may have arrived first.
                if let Some(element) = self.undelivered.get_mut(&number) {
                    element.acknowledged_at = Some(self.pushes_acknowledged);
                }
                self.pushes_acknowledged += 1;
            }
            Outcome::Refused if self.undelivered.remove(&number).is_none() => {
                let detail = format!("element {number} was delivered, but its push was refused");
                return Err(Violation { anomaly: Anomaly::Corrupt, detail });
            }
            Outcome::Refused | Outcome::Unknown | Outcome::StrictUnknown => {}
        }
        Ok(())
    }

    /// Checks an element from a pop that was sent when `self.removed_before` was `removed_before`.
    fn deliver(&mut self, number: Option<u64>, removed_before: u64) -> Result<(), Violation> {
        let number = number.filter(|number| *number < self.pushes_sent);
        let number = number.ok_or_else(Violation::unexpected_reply)?;
        let Some(element) = self.undelivered.remove(&number) else {
            let detail = format!("element {number} was already delivered, or its push was refused");
            return Err(Violation { anomaly: Anomaly::Duplicated, detail });
        };
        self.removed_before = self.removed_before.max(element.sent_at);
        if element.was_acknowledged_before(removed_before) {
            self.lost = self.lost.saturating_sub(1);
            let detail = format!("element {number} came after a later element or an empty pop");
            return Err(Violation { anomaly: Anomaly::Reordered, detail });
        }
        Ok(())
    }
}

impl Element {
    fn was_acknowledged_before(&self, time: u64) -> bool {
        self.acknowledged_at.is_some_and(|at| at < time)
    }
}

impl Model for Queue {
    type Operation = Operation;

    fn begin(&mut self, random: u32) -> Operation {
        let length_wanted = LENGTH_MIN + u64::from(random) % (LENGTH_MAX - LENGTH_MIN);
        // A quarter are pops at any length, so that a short run has pops too.
        let is_pop = random > u32::MAX / 4 * 3 || self.expected_length() >= length_wanted;
        if is_pop || self.undelivered.len() >= UNDELIVERED_MAX {
            return self.begin_read();
        }
        let number = self.pushes_sent;
        let element = Element { sent_at: self.pushes_acknowledged, acknowledged_at: None };
        self.undelivered.insert(number, element);
        self.pushes_sent += 1;
        self.pushes_in_flight += 1;
        Operation::Push { number }
    }

    fn begin_read(&mut self) -> Operation {
        self.pops_in_flight += 1;
        Operation::Pop { sent_at: self.pushes_acknowledged, removed_before: self.removed_before }
    }

    fn is_write(operation: Operation) -> bool {
        matches!(operation, Operation::Push { .. })
    }

    fn encode(operation: Operation, name: &str, out: &mut Vec<u8>) {
        match operation {
            Operation::Push { number } => {
                let element = format!("{name}={number}");
                encode_command(&[b"RPUSH", name.as_bytes(), element.as_bytes()], out);
            }
            Operation::Pop { .. } => encode_command(&[b"LPOP", name.as_bytes()], out),
        }
    }

    fn complete(
        &mut self,
        operation: Operation,
        name: &str,
        outcome: Outcome<'_>,
    ) -> Result<(), Violation> {
        let (sent_at, removed_before) = match operation {
            Operation::Push { number } => return self.end_push(number, outcome),
            Operation::Pop { sent_at, removed_before } => (sent_at, removed_before),
        };
        self.pops_in_flight -= 1;
        let mut checked = Ok(());
        match outcome {
            Outcome::Reply(reply) if Self::has_more_to_read(reply) => {
                checked = self.deliver(parse_element(name, reply), removed_before);
            }
            Outcome::Reply(_) => self.removed_before = self.removed_before.max(sent_at),
            Outcome::Unknown | Outcome::StrictUnknown => self.pops_unknown += 1,
            Outcome::Refused => {}
        }
        let excused = self.pops_in_flight + self.pops_unknown;
        self.lost = self.lost.max((self.missing().count() as u64).saturating_sub(excused));
        checked
    }

    fn has_more_to_read(reply: &[u8]) -> bool {
        tokens(reply).next() != Some(Token::Null)
    }

    fn finish(&self, name: &str, findings: &mut Findings) {
        let (missing, unknown) = (self.missing().count() as u64, self.pops_unknown);
        findings.unchecked += missing.saturating_sub(self.lost);
        if self.lost > 0 {
            let detail = format!(
                "{name}: {missing} acknowledged elements were never delivered; {unknown} pops had \
                 an unknown outcome"
            );
            findings.record_anomaly(Anomaly::Lost, self.lost, &detail);
        }
    }
}

/// The number of the element in `reply`, if it belongs to the queue `name`.
fn parse_element(name: &str, reply: &[u8]) -> Option<u64> {
    parse_u64(bulk(reply)?.strip_prefix(name.as_bytes())?.strip_prefix(b"=")?)
}
