//! The violations of a case, and the table that `sim pairs` prints.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use piccolo_schema::time::Moment;

use super::Case;
use crate::local_reads::ReadCounts;
use crate::table::{Row, row};

/// The characters of a violation's line. The journal has its whole text.
const SUMMARY_CHARS_MAX: usize = 240;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Phase {
    #[default]
    Healthy,
    OneFault,
    TwoFaults,
    OneHealed,
    Healed,
    Recovery,
}

/// What went wrong. The first six are commands that failed although their slots had to serve.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Read,
    Write,
    LargeWrite,
    Transaction,
    Queue,
    PubSub,
    Loss,
    LossLogged,
    History,
    VerdictTooGood,
    VerdictTooBad,
    FaultNotNamed,
    FalseAlarm,
    NotOk,
    NotIdle,
    Exit,
    Panic,
}

impl Kind {
    /// Whether a blocked link causes it, until the nodes have detected that link.
    pub(super) fn is_unavailability(self) -> bool {
        matches!(
            self,
            Self::Read
                | Self::Write
                | Self::LargeWrite
                | Self::Transaction
                | Self::Queue
                | Self::PubSub
                | Self::VerdictTooGood
        )
    }
}

/// A broken promise. It is displayed as one line.
#[derive(Debug)]
pub struct Violation {
    kind: Kind,
    phase: Phase,
    text: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = self.text.lines().next().unwrap_or_default();
        write!(f, "{:?} in {:?}: {line:.SUMMARY_CHARS_MAX$}", self.kind, self.phase)
    }
}

/// The results of one case.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The first violation of each kind in each phase.
    pub violations: Vec<Violation>,
    /// The injected events, the nodes' logs, the failed probes and the verdicts, with their times.
    pub journal: Vec<String>,
    /// Where reads were executed.
    pub reads: ReadCounts,
    pub(super) phase: Phase,
    counts: BTreeMap<String, usize>,
}

impl Outcome {
    pub(super) fn note(&mut self, now: Moment, text: &str) {
        self.journal.push(format!("{:7.2} {text}", now.0 as f64 / 1e6));
    }

    pub(super) fn add_violation(&mut self, kind: Kind, text: String) {
        if !self.violations.iter().any(|it| (it.kind, it.phase) == (kind, self.phase)) {
            self.violations.push(Violation { kind, phase: self.phase, text });
        }
    }

    pub(super) fn count(&mut self, event: &str, count: usize) {
        *self.counts.entry(event.to_owned()).or_default() += count;
    }
}

/// The totals, and the number of failed cases by kind of violation and by condition.
pub fn rows(outcomes: &[(Case, Outcome)]) -> Vec<Row> {
    let (mut totals, mut failures) = (Outcome::default(), Outcome::default());
    for (case, outcome) in outcomes {
        outcome.counts.iter().for_each(|(event, count)| totals.count(event, *count));
        let mut labels = BTreeSet::new();
        for violation in &outcome.violations {
            labels.insert(format!("failed by {:?}", violation.kind));
            labels.extend(case.conditions.map(|condition| format!("failed with {condition}")));
        }
        for label in labels {
            failures.count(&label, 1);
        }
    }
    let failed = outcomes.iter().filter(|(_, it)| !it.violations.is_empty()).count();
    let mut rows = vec![row("cases", outcomes.len().to_string())];
    rows.extend(totals.counts.iter().chain(&failures.counts).map(|it| row(it.0, it.1.to_string())));
    rows.push(row("cases with a violation", failed.to_string()));
    rows
}
