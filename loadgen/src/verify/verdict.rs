//! The result of `loadgen verify` over all its models.

use std::collections::BTreeMap;
use std::io::{self, Write};

use clap::ValueEnum;
use serde::Serialize;

use super::findings::Findings;
use crate::error::LoadgenError;
use crate::series::TimeSeries;

/// A value of `--model`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ModelKind {
    /// SET and GET: no write is lost, and no read is stale
    Register,
    /// INCR and GET: no increment is lost or applied twice
    Counter,
    /// RPUSH and LPOP: no element is lost, duplicated, invented or reordered
    Queue,
    /// MULTI across slots: each transfer is applied once, and atomically
    Transfer,
    /// SET and GET: a read misses, or is no older than the last acknowledged write
    Cache,
}

impl ModelKind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Register => "register",
            Self::Counter => "counter",
            Self::Queue => "queue",
            Self::Transfer => "transfer",
            Self::Cache => "cache",
        }
    }
}

/// The findings of each model, and their sum.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Verdict {
    #[serde(flatten)]
    pub(crate) total: Findings,
    pub(crate) models: BTreeMap<ModelKind, Findings>,
    #[serde(skip)]
    pub(crate) targets: Vec<String>,
    /// All models together, until the read-back.
    #[serde(skip)]
    pub(crate) series: TimeSeries,
}

impl Verdict {
    /// Adds the findings of one worker.
    pub(super) fn add(&mut self, model: ModelKind, findings: Findings) {
        self.total.merge(findings.clone());
        self.models.entry(model).or_default().merge(findings);
    }

    /// Decides the exit code. A run without violations still fails if any model is inconclusive.
    pub(crate) fn check_passed(&self) -> Result<(), LoadgenError> {
        if self.total.has_violations() {
            return Err(LoadgenError::Inconsistent(self.total.violation_summary()));
        }
        for (model, findings) in &self.models {
            if let Some(reason) = findings.reason_if_inconclusive() {
                let text = format!("inconclusive: {reason} ({} model)", model.name());
                return Err(LoadgenError::Runtime(text));
            }
        }
        Ok(())
    }

    pub(super) fn print(&self, out: &mut dyn Write) -> io::Result<()> {
        self.total.print(out)?;
        if self.models.len() > 1 {
            for (model, findings @ Findings { acknowledged, reads, .. }) in &self.models {
                let (name, summary) = (model.name(), findings.violation_summary());
                writeln!(out, "{name:9} {summary} in {acknowledged} writes and {reads} reads")?;
            }
        }
        Ok(())
    }
}
