//! The counters and the report of `loadgen verify`.

use std::io::{self, Write};

use serde::Serialize;

/// What `loadgen verify` has counted, in one worker or merged over all workers.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Findings {
    /// Reads older than the last acknowledged write.
    pub(crate) lost: u64,
    /// Reads older than what the same reader had seen.
    pub(crate) stale: u64,
    /// Values that are damaged, belong to another key, or come from a write that was refused or not
    /// yet attempted.
    pub(crate) corrupt: u64,
    /// Error replies.
    pub(crate) errors: u64,
    /// The number of writes that were sent, whether acknowledged, refused or of unknown outcome.
    pub(crate) attempted: u64,
    /// Writes that the target has acknowledged.
    pub(crate) acknowledged: u64,
    /// Writes that were refused, and so must never be read.
    pub(crate) refused: u64,
    /// Writes without an answer, or whose outcome the target reported as unknown.
    pub(crate) unknown: u64,
    /// Reads that returned a value or a miss, and so were checked.
    pub(crate) reads: u64,
    /// Reads at the end, after all writes; part of `reads`.
    pub(crate) read_back: u64,
    /// Reads of the final read-back that never succeeded.
    pub(crate) unread: u64,
    /// Connections that closed with requests in flight.
    pub(crate) cut: u64,
    /// Connections that closed while no request was in flight.
    pub(crate) closed: u64,
    /// MOVED redirects received.
    pub(crate) moved: u64,
    /// Descriptions of the first violations.
    pub(crate) faults: Vec<String>,
    /// Descriptions of the first errors of targets and connections.
    pub(crate) notes: Vec<String>,
}

impl Findings {
    /// Whether any read was lost, stale or corrupt.
    pub(crate) fn has_violations(&self) -> bool {
        self.lost + self.stale + self.corrupt > 0
    }

    /// Keeps the description, unless it is a duplicate or the list is full. Changes no counter.
    pub(crate) fn add_violation(&mut self, text: String) {
        push_bounded(&mut self.faults, text);
    }

    /// Keeps the message, unless it is a duplicate or the list is full. Changes no counter.
    pub(crate) fn add_error_message(&mut self, text: String) {
        push_bounded(&mut self.notes, text);
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.lost += other.lost;
        self.stale += other.stale;
        self.corrupt += other.corrupt;
        self.errors += other.errors;
        self.attempted += other.attempted;
        self.acknowledged += other.acknowledged;
        self.refused += other.refused;
        self.unknown += other.unknown;
        self.reads += other.reads;
        self.read_back += other.read_back;
        self.unread += other.unread;
        self.cut += other.cut;
        self.closed += other.closed;
        self.moved += other.moved;
        other.faults.into_iter().for_each(|text| self.add_violation(text));
        other.notes.into_iter().for_each(|text| self.add_error_message(text));
    }

    /// The counts of lost, stale and corrupt values, as one line of text.
    pub(crate) fn violation_summary(&self) -> String {
        format!("{} lost, {} stale, {} corrupt", self.lost, self.stale, self.corrupt)
    }

    pub(crate) fn print(&self, out: &mut dyn Write) -> io::Result<()> {
        let Self { attempted, acknowledged, refused, unknown, reads, read_back, .. } = self;
        writeln!(out, "verdict   {}, {} errors", self.violation_summary(), self.errors)?;
        writeln!(
            out,
            "writes    {attempted} sent: {acknowledged} acknowledged, {refused} refused, \
             {unknown} unknown"
        )?;
        writeln!(out, "reads     {reads}, {read_back} of them at the end, {} failed", self.unread)?;
        writeln!(
            out,
            "links     {} closed with requests in flight, {} while idle; {} requests redirected",
            self.cut, self.closed, self.moved
        )?;
        self.faults.iter().try_for_each(|text| writeln!(out, "fault     {text}"))?;
        self.notes.iter().try_for_each(|text| writeln!(out, "note      {text}"))
    }
}

/// Appends `text`, unless it is a duplicate or the list is full.
fn push_bounded(texts: &mut Vec<String>, text: String) {
    if texts.len() < MESSAGES_PER_KIND_MAX && !texts.contains(&text) {
        texts.push(text);
    }
}

/// Maximum messages kept of each kind.
const MESSAGES_PER_KIND_MAX: usize = 20;
