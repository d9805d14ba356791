//! The counters and the report of `loadgen verify`.

use std::io::{self, Write};
use std::net::SocketAddr;

use piccolo_program::text::escaped;
use serde::Serialize;

use crate::protocol::Answer;

/// A kind of violation. Each has a counter of its name in [`Findings`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Anomaly {
    Lost,
    Stale,
    Corrupt,
    Duplicated,
    Reordered,
    Unbalanced,
}

/// What `loadgen verify` has counted, in one worker or merged over all workers.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Findings {
    /// Reads older than the last acknowledged write, and elements that a queue never delivered.
    pub(crate) lost: u64,
    /// Reads older than what the same reader had seen, and all outdated values of a cache.
    pub(crate) stale: u64,
    /// Values that are damaged, belong to another key, or come from a write that was refused or not
    /// yet attempted.
    pub(crate) corrupt: u64,
    /// Counts above the number of increments or transfers, and elements delivered again.
    pub(crate) duplicated: u64,
    /// Elements that a queue delivered out of order.
    pub(crate) reordered: u64,
    /// Reads of balances that no set of whole transfers explains.
    pub(crate) unbalanced: u64,
    /// Undelivered elements that pops with an unknown outcome may have removed.
    pub(crate) unchecked: u64,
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
    /// Reads of the cache model that found no value; part of `reads`.
    pub(crate) misses: u64,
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
    pub(crate) fn has_violations(&self) -> bool {
        self.anomaly_counts().iter().any(|(_, count)| *count > 0)
    }

    /// The name and the count of each kind of violation.
    pub(crate) fn anomaly_counts(&self) -> [(&'static str, u64); 6] {
        [
            ("lost", self.lost),
            ("stale", self.stale),
            ("corrupt", self.corrupt),
            ("duplicated", self.duplicated),
            ("reordered", self.reordered),
            ("unbalanced", self.unbalanced),
        ]
    }

    /// Counts violations, and keeps their description unless the list is full.
    pub(super) fn record_anomaly(&mut self, anomaly: Anomaly, count: u64, detail: &str) {
        let (name, counter) = match anomaly {
            Anomaly::Lost => ("lost", &mut self.lost),
            Anomaly::Stale => ("stale", &mut self.stale),
            Anomaly::Corrupt => ("corrupt", &mut self.corrupt),
            Anomaly::Duplicated => ("duplicated", &mut self.duplicated),
            Anomaly::Reordered => ("reordered", &mut self.reordered),
            Anomaly::Unbalanced => ("unbalanced", &mut self.unbalanced),
        };
        *counter += count;
        push_bounded(&mut self.faults, format!("{name}: {detail}"));
    }

    /// Notes and counts `answer` if it is an error reply.
    pub(super) fn record_error_reply(
        &mut self,
        address: SocketAddr,
        answer: Answer<'_>,
        is_write: bool,
    ) {
        if let Answer::Refused(text) | Answer::Unknown(text) | Answer::Moved(text) = answer {
            // An unknown outcome is a legitimate answer to a write, not an error.
            self.errors += u64::from(!(is_write && matches!(answer, Answer::Unknown(_))));
            let text = String::from_utf8_lossy(&text[..text.len().min(MESSAGE_BYTES_MAX)]);
            self.add_error_message(format!("{address}: {}", text.trim()));
        }
    }

    /// Why the run proves nothing, if no write was checked or a final read failed.
    pub(super) fn reason_if_inconclusive(&self) -> Option<String> {
        let Self { acknowledged, unchecked, unread, .. } = *self;
        let note = self.notes.first().map_or("no error was reported", String::as_str);
        if acknowledged <= unchecked || unread > 0 {
            return Some(format!(
                "{acknowledged} writes acknowledged, {unread} final reads failed; {note}"
            ));
        }
        (self.misses > 0 && self.misses == self.reads).then(|| "every read was a miss".into())
    }

    /// Keeps the message, unless it is a duplicate or the list is full. Changes no counter.
    pub(crate) fn add_error_message(&mut self, text: String) {
        push_bounded(&mut self.notes, text);
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.lost += other.lost;
        self.stale += other.stale;
        self.corrupt += other.corrupt;
        self.duplicated += other.duplicated;
        self.reordered += other.reordered;
        self.unbalanced += other.unbalanced;
        self.unchecked += other.unchecked;
        self.errors += other.errors;
        self.attempted += other.attempted;
        self.acknowledged += other.acknowledged;
        self.refused += other.refused;
        self.unknown += other.unknown;
        self.reads += other.reads;
        self.misses += other.misses;
        self.read_back += other.read_back;
        self.unread += other.unread;
        self.cut += other.cut;
        self.closed += other.closed;
        self.moved += other.moved;
        other.faults.into_iter().for_each(|text| push_bounded(&mut self.faults, text));
        other.notes.into_iter().for_each(|text| self.add_error_message(text));
    }

    /// The counts of lost, stale and corrupt values, and of any other violations, as one line.
    pub(crate) fn violation_summary(&self) -> String {
        let [lost, stale, corrupt, others @ ..] = self.anomaly_counts();
        let others = others.into_iter().filter(|(_, count)| *count > 0);
        let shown = [lost, stale, corrupt].into_iter().chain(others);
        shown.map(|(name, count)| format!("{count} {name}")).collect::<Vec<_>>().join(", ")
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
        if self.misses > 0 {
            writeln!(out, "misses    {} reads of the cache found no value", self.misses)?;
        }
        writeln!(
            out,
            "links     {} closed with requests in flight, {} while idle; {} requests redirected",
            self.cut, self.closed, self.moved
        )?;
        if self.unchecked > 0 {
            writeln!(out, "unchecked {} elements that failed pops may have taken", self.unchecked)?;
        }
        self.faults.iter().try_for_each(|text| writeln!(out, "fault     {}", escaped(text)))?;
        self.notes.iter().try_for_each(|text| writeln!(out, "note      {}", escaped(text)))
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
/// Maximum bytes kept of an error reply.
const MESSAGE_BYTES_MAX: usize = 200;
