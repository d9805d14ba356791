//! What a replay has read, and how each command has ended. No I/O.

use piccolo_resp::client::split_code;
use piccolo_resp::value::{Token, tokens};

use super::ReplaySummary;
use super::command::Role;
use super::file::Recorded;
use crate::bench::tally::{InFlight, Tally};
use crate::protocol::Answer;
use crate::workload::OPERATIONS_MAX;

/// The file is read no further while so many commands, or so many bytes, have no reply.
const PENDING_COMMANDS_MAX: usize = 4096;
const PENDING_BYTES_MAX: usize = 8 << 20;
const UNKNOWN_SCRIPTS_MAX: usize = 20;

/// A command without a reply.
#[derive(Debug)]
pub(super) struct Sent {
    /// `None` for a `SELECT` that is not in the file.
    pub(super) request: Option<InFlight>,
    pub(super) role: Role,
    pub(super) bytes: usize,
    pub(super) script: Option<String>,
}

impl Sent {
    pub(super) fn of(recorded: &Recorded, op: u8, scheduled_at: u64, sent_at: u64) -> Self {
        let request = Some(InFlight { scheduled_at, sent_at, key: 0, op, is_follow_up: false });
        let Recorded { role, bytes, script, .. } = recorded;
        Self { request, role: *role, bytes: bytes.len(), script: script.clone() }
    }
}

pub(super) struct Accounts<'a> {
    pub(super) tally: Tally,
    pub(super) summary: &'a mut ReplaySummary,
    /// The commands that are read but not answered.
    pub(super) pending_count: usize,
    pending_bytes: usize,
    /// Those that load scripts.
    pending_loads: usize,
}

impl<'a> Accounts<'a> {
    pub(super) fn new(tally: Tally, summary: &'a mut ReplaySummary) -> Self {
        Self { tally, summary, pending_count: 0, pending_bytes: 0, pending_loads: 0 }
    }

    /// Whether another command may be read. It might need a script that is still being loaded.
    /// Blocked commands do not count, since only later lines can end their wait.
    pub(super) fn has_room(&self, blocked_count: usize) -> bool {
        self.pending_count < PENDING_COMMANDS_MAX + blocked_count
            && self.pending_bytes < PENDING_BYTES_MAX
            && self.pending_loads == 0
    }

    pub(super) fn add(&mut self, recorded: &Recorded) {
        self.pending_count += 1;
        self.pending_bytes += recorded.bytes.len();
        self.pending_loads += usize::from(recorded.role == Role::Load);
    }

    /// Accounts for a command that is not sent: `QUIT`, or with `answer` the rest of a transaction.
    pub(super) fn settle_unsent(
        &mut self,
        recorded: &Recorded,
        answer: Option<Answer<'_>>,
        now: u64,
    ) {
        let op = answer.map_or(0, |_| self.operation_named(&recorded.name));
        self.settle(&Sent::of(recorded, op, now, now), answer, now);
    }

    /// Accounts for a command that will get no further answer.
    pub(super) fn settle(&mut self, sent: &Sent, answer: Option<Answer<'_>>, now: u64) {
        let Some(request) = &sent.request else { return };
        self.pending_count -= 1;
        self.pending_bytes -= sent.bytes;
        self.pending_loads -= usize::from(sent.role == Role::Load);
        let Some(mut answer) = answer else { return };
        if let (Answer::Value(reply), Role::EndTransaction) = (answer, sent.role)
            && let Some(Token::Error(text)) = tokens(reply).find(|it| matches!(it, Token::Error(_)))
        {
            answer = Answer::Refused(text);
        }
        let scripts = &mut self.summary.unknown_scripts;
        if let (Answer::Refused(text), Some(script)) = (answer, &sent.script)
            && split_code(text).0 == b"NOSCRIPT"
            && (scripts.len() < UNKNOWN_SCRIPTS_MAX || scripts.contains_key(script))
        {
            *scripts.entry(script.clone()).or_default() += 1;
        }
        if sent.role == Role::Blocking {
            self.tally.record_blocking(request, answer, now);
        } else {
            self.tally.record(request, answer, now);
        }
    }

    /// The index of a command's histograms. The commands that appear latest share the last.
    pub(super) fn operation_named(&mut self, name: &str) -> u8 {
        let names = &mut self.summary.operations;
        let known = names.iter().position(|known| known == name);
        if known.is_none() && names.len() < OPERATIONS_MAX {
            names.push(if names.len() + 1 == OPERATIONS_MAX { "others" } else { name }.to_owned());
        }
        known.unwrap_or(names.len() - 1) as u8
    }
}
