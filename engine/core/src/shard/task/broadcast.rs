//! Merges the answers of all shards of this node: CLIENT LIST, CONFIG SET, SLOWLOG and others.

use piccolo_resp::{Reply, value};

/// A request to every shard of this node, collecting the answers.
#[derive(Debug)]
pub(crate) struct Broadcast {
    outstanding_answer_count: usize,
    /// How the answers are merged.
    pub(crate) format: AnswerMergeFormat,
    /// The sum of the shards' integer answers so far.
    answer_sum: i64,
    concatenated_text: Vec<u8>,
    /// Slow log entries as (time, id, encoded entry).
    slowlog_entries: Vec<(i64, i64, Vec<u8>)>,
}

/// How the shards' answers become one reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AnswerMergeFormat {
    /// The shards' texts, concatenated.
    Text,
    /// The answers unchanged, concatenated.
    Frames,
    /// The sum of the shards' numbers.
    Count,
    /// At most this many of the latest entries of all slow logs.
    LatestSlowlogEntries(usize),
    /// OK once all shards have answered, whatever their answers are.
    Ok,
    /// OK if the sum is at least one, else the error "No such client".
    OkIfAnyClient,
}

impl Broadcast {
    pub(crate) fn new(shards: usize, format: AnswerMergeFormat) -> Self {
        Self {
            outstanding_answer_count: shards,
            format,
            answer_sum: 0,
            concatenated_text: Vec::new(),
            slowlog_entries: Vec::new(),
        }
    }

    /// Merges one shard's answer: sums integers, concatenates text or frames, and keeps slow log
    /// entries sorted newest first.
    pub(super) fn on_answer(&mut self, answer: &[u8]) {
        self.outstanding_answer_count -= 1;
        if self.format == AnswerMergeFormat::Frames {
            return self.concatenated_text.extend_from_slice(answer);
        }
        self.answer_sum += value::integer(answer).unwrap_or(0);
        self.concatenated_text.extend_from_slice(value::bulk(answer).unwrap_or_default());
        for entry in value::array_items(answer).into_iter().flatten() {
            let mut numbers = value::array_items(entry).into_iter().flatten();
            let mut number = || numbers.next().and_then(value::integer).unwrap_or(0);
            let (id, at) = (number(), number());
            self.slowlog_entries.push((at, id, entry.to_vec()));
        }
        self.slowlog_entries.sort_unstable_by(|a, b| b.cmp(a));
    }

    pub(super) fn is_done(&self) -> bool {
        self.outstanding_answer_count == 0
    }

    /// Writes the client's reply, merged from the shards' answers as `format` says.
    pub(super) fn write(&self, reply: &mut Reply<'_>) {
        match self.format {
            AnswerMergeFormat::Text => match std::str::from_utf8(&self.concatenated_text) {
                Ok(text) => reply.verbatim(*b"txt", text),
                Err(_) => reply.bulk(&self.concatenated_text),
            },
            AnswerMergeFormat::Frames => reply.raw(&self.concatenated_text),
            AnswerMergeFormat::Count => reply.integer(self.answer_sum),
            AnswerMergeFormat::Ok => reply.ok(),
            AnswerMergeFormat::LatestSlowlogEntries(count) => {
                reply.array(self.slowlog_entries.len().min(count));
                self.slowlog_entries.iter().take(count).for_each(|(.., entry)| reply.raw(entry));
            }
            AnswerMergeFormat::OkIfAnyClient if self.answer_sum > 0 => reply.ok(),
            AnswerMergeFormat::OkIfAnyClient => reply.error("ERR No such client"),
        }
    }
}
