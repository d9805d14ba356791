//! Models of objects that all clients change concurrently, and the workload that drives them.

pub(super) mod bank;
pub(super) mod counter;
pub(super) mod queue;

use std::net::SocketAddr;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use super::commands::Commands;
use super::findings::{Anomaly, Findings};
use super::workload::{Encode, InFlight, Workload, is_unknown_reply};
use crate::protocol::Answer;

/// The replies that one object in the store may give, after the requests so far.
pub(super) trait Model: Default {
    type Operation: Copy + std::fmt::Debug;

    /// Begins a write or a read, as chosen by `random`.
    fn begin(&mut self, random: u32) -> Self::Operation;

    fn begin_read(&mut self) -> Self::Operation;

    fn is_write(operation: Self::Operation) -> bool;

    /// Appends the operation's commands. Each of their keys starts with `name`.
    fn encode(operation: Self::Operation, name: &str, out: &mut Vec<u8>);

    /// Ends an operation on the object `name`. Fails if no correct store gives this outcome.
    fn complete(
        &mut self,
        operation: Self::Operation,
        name: &str,
        outcome: Outcome<'_>,
    ) -> Result<(), Violation>;

    /// Whether the final read must go on after this reply.
    fn has_more_to_read(_reply: &[u8]) -> bool {
        false
    }

    /// Adds what only the whole run shows.
    fn finish(&self, _name: &str, _findings: &mut Findings) {}
}

/// How an operation ended.
#[derive(Clone, Copy, Debug)]
pub(super) enum Outcome<'a> {
    /// It was executed, with this reply in RESP.
    Reply(&'a [u8]),
    /// It was not executed, and never will be.
    Refused,
    /// It may be executed once, at any time, or never.
    Unknown,
    /// It was executed once, or never will be.
    StrictUnknown,
}

/// A reply that no correct store gives.
#[derive(Debug)]
pub(super) struct Violation {
    anomaly: Anomaly,
    detail: String,
}

impl Violation {
    fn unexpected_reply() -> Self {
        Self { anomaly: Anomaly::Corrupt, detail: "a value that this run did not write".to_owned() }
    }
}

/// The objects of one worker, each with its model.
#[derive(Debug)]
pub(super) struct Objects<M> {
    names: Vec<String>,
    models: Vec<M>,
    random: Xoshiro256PlusPlus,
    findings: Findings,
    is_reading_back: bool,
    /// The value of `--strict-unknown`.
    pub(super) is_unknown_strict: bool,
}

impl<M: Model> Objects<M> {
    pub(super) fn new(names: Vec<String>, seed: u64) -> Self {
        Self {
            models: names.iter().map(|_| M::default()).collect(),
            names,
            // The worker chooses keys with `seed` itself, and the two choices must be independent.
            random: Xoshiro256PlusPlus::seed_from_u64(!seed),
            findings: Findings::default(),
            is_reading_back: false,
            is_unknown_strict: false,
        }
    }
}

impl<M: Model> Workload for Objects<M> {
    type Kind = M::Operation;

    // Each unknown outcome would excuse one violation.
    const ANSWER_IF_UNSENT: Answer<'static> = Answer::Refused(b"not connected");

    fn key_name(&self, key: usize) -> &[u8] {
        self.names[key].as_bytes()
    }

    fn begin(&mut self, key: usize, _client: usize) -> M::Operation {
        if self.is_reading_back {
            return self.models[key].begin_read();
        }
        let operation = self.models[key].begin(self.random.random());
        self.findings.attempted += u64::from(M::is_write(operation));
        operation
    }

    fn check_and_count_answer(
        &mut self,
        request: &InFlight<M::Operation>,
        _client: usize,
        address: SocketAddr,
        answer: Answer<'_>,
    ) {
        let (findings, name) = (&mut self.findings, &self.names[request.key]);
        let outcome = match answer {
            Answer::Value(reply) => Outcome::Reply(reply),
            Answer::Refused(_) => Outcome::Refused,
            _ if self.is_unknown_strict && is_unknown_reply(answer) => Outcome::StrictUnknown,
            _ => Outcome::Unknown,
        };
        let is_write = M::is_write(request.kind);
        match (is_write, outcome) {
            (true, Outcome::Reply(_)) => findings.acknowledged += 1,
            (true, Outcome::Refused) => findings.refused += 1,
            (true, Outcome::Unknown | Outcome::StrictUnknown) => findings.unknown += 1,
            (false, Outcome::Reply(_)) => {
                findings.reads += 1;
                findings.read_back += u64::from(self.is_reading_back);
            }
            (false, _) => {}
        }
        findings.record_error_reply(address, answer, is_write);
        if let Err(Violation { anomaly, detail }) =
            self.models[request.key].complete(request.kind, name, outcome)
        {
            findings.record_anomaly(anomaly, 1, &format!("{name} at {address}: {detail}"));
        }
    }

    fn start_read_back(&mut self) {
        self.is_reading_back = true;
    }

    fn has_more_to_read(reply: &[u8]) -> bool {
        M::has_more_to_read(reply)
    }

    fn findings(&mut self) -> &mut Findings {
        &mut self.findings
    }

    fn finish(mut self) -> Findings {
        for (model, name) in self.models.iter().zip(&self.names) {
            model.finish(name, &mut self.findings);
        }
        self.findings
    }
}

impl<M: Model> Encode<Commands> for Objects<M> {
    fn encode(
        &mut self,
        request: &InFlight<M::Operation>,
        protocol: &mut Commands,
        out: &mut Vec<u8>,
    ) {
        let start = out.len();
        M::encode(request.kind, &self.names[request.key], out);
        protocol.expect_replies_to(&out[start..]);
    }
}

#[cfg(test)]
mod tests;
