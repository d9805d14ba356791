//! The audit log: who changed what, and who was refused. Its records are lines of the ordinary log
//! at every log level.
//!
//! ```text
//! 2026-01-05T09:30:00.000Z INFO  audit event=flushall user="ops" client="10.0.0.7:51234" detail=""
//! ```
//!
//! Callers must pass no password, token or value. A program that has not called
//! [`start_nonblocking`](crate::logger::start_nonblocking) gets [`tracing`] events with the target
//! `audit` instead: changes at level info, and refusals at level debug without a rate limit.
#![expect(clippy::disallowed_methods, reason = "the rate limit of the log runs on real time")]

use std::fmt::Display;
use std::time::Instant;

use tracing::Level;

use crate::logger::{self, AuditRecord};

/// Records a change. Never blocks. `event` is a lower-case name such as `acl-setuser`.
pub fn record(event: &'static str, user: &[u8], client: impl Display, detail: &[u8]) {
    let record = AuditRecord::new(event, user, client, detail);
    if let Some(queue) = logger::global_queue() {
        queue.push_audited_change(queue.format.format_audit_line(Level::INFO, &record));
    } else {
        tracing::info!(target: "audit", "{record}");
    }
}

/// Records a failed login or a refused request. Never blocks. Each `event` has its own rate limit,
/// and a record with the event `suppressed` counts the refusals above it.
pub fn record_refusal(event: &'static str, user: &[u8], client: impl Display, detail: &[u8]) {
    let record = || AuditRecord::new(event, user, &client, detail);
    match logger::global_queue() {
        Some(queue) if queue.admit_refusal(event, Instant::now()) => {
            queue.push(queue.format.format_audit_line(Level::WARN, &record()));
        }
        Some(_) => {}
        None => tracing::debug!(target: "audit", "{}", record()),
    }
}
