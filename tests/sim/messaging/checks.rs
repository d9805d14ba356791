//! The checks of the promises. They see only what clients send and receive, and when nodes exit.

pub(super) mod elements;
pub(super) mod messages;
pub(super) mod staleness;

use std::collections::BTreeMap;

use crate::local_reads::ReadCounts;
use crate::reply::Value;
use crate::shared_keys::is_refusal;

/// The results of one seed.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Findings {
    /// The broken promises. Each text begins with the promise's name.
    pub violations: Vec<String>,
    /// How often each event happened.
    pub counts: BTreeMap<String, u64>,
    /// Where reads were executed.
    pub reads: ReadCounts,
    /// The faults and the log lines of all nodes, if there is a violation.
    pub log: Vec<String>,
}

impl Findings {
    pub(crate) fn count(&mut self, event: &str, count: u64) {
        match self.counts.get_mut(event) {
            Some(total) => *total += count,
            None => _ = self.counts.insert(event.to_owned(), count),
        }
    }

    /// Records a violation unless `holds`.
    pub(crate) fn require(&mut self, holds: bool, violation: impl FnOnce() -> String) {
        if !holds {
            self.violations.push(violation());
        }
    }

    /// The names of the broken promises.
    #[cfg(test)]
    pub(crate) fn broken(&self) -> Vec<&str> {
        self.violations.iter().filter_map(|text| text.split(':').next()).collect()
    }
}

/// What a client knows about the effect of a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Fate {
    /// The reply is `UNKNOWN`, or has not arrived.
    #[default]
    Unknown,
    Acknowledged,
    Refused,
}

impl Fate {
    /// Classifies a reply. Any error that a fault does not explain is a violation.
    pub(crate) fn of(reply: &Value, findings: &mut Findings) -> Self {
        match reply {
            Value::Error(text) if is_refusal(text) || text.starts_with("EXECABORT ") => {
                Self::Refused
            }
            Value::Error(text) => {
                findings.require(text.starts_with("UNKNOWN "), || format!("error: {text}"));
                Self::Unknown
            }
            _ => Self::Acknowledged,
        }
    }
}
