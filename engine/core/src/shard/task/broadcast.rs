//! Merges the answers of all shards of this node: CLIENT LIST, CONFIG SET, SLOWLOG and others.

use piccolo_resp::{Reply, value};

/// A request to every shard of this node, collecting the answers.
#[derive(Debug)]
pub(crate) struct Broadcast {
    outstanding: usize,
    /// How the answers are merged.
    pub(crate) format: ReplyFormat,
    sum: i64,
    text: Vec<u8>,
    /// Slow log entries as (time, id, encoded entry).
    slowlog_entries: Vec<(i64, i64, Vec<u8>)>,
}

/// How the shards' answers become one reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReplyFormat {
    Text,
    /// The answers unchanged, concatenated.
    Frames,
    Count,
    /// At most this many of the latest entries of all slow logs.
    LatestSlowlogEntries(usize),
    Ok,
    /// OK if the sum is at least one, else the error "No such client".
    OkIfAnyClient,
}

impl Broadcast {
    pub(crate) fn new(shards: usize, format: ReplyFormat) -> Self {
        Self { outstanding: shards, format, sum: 0, text: Vec::new(), slowlog_entries: Vec::new() }
    }

    pub(super) fn on_answer(&mut self, answer: &[u8]) {
        self.outstanding -= 1;
        if self.format == ReplyFormat::Frames {
            return self.text.extend_from_slice(answer);
        }
        self.sum += value::integer(answer).unwrap_or(0);
        self.text.extend_from_slice(value::bulk(answer).unwrap_or_default());
        for entry in value::array_items(answer).into_iter().flatten() {
            let mut numbers = value::array_items(entry).into_iter().flatten();
            let mut number = || numbers.next().and_then(value::integer).unwrap_or(0);
            let (id, at) = (number(), number());
            self.slowlog_entries.push((at, id, entry.to_vec()));
        }
        self.slowlog_entries.sort_unstable_by(|a, b| b.cmp(a));
    }

    pub(super) fn is_done(&self) -> bool {
        self.outstanding == 0
    }

    pub(super) fn write(&self, reply: &mut Reply<'_>) {
        match self.format {
            ReplyFormat::Text => match std::str::from_utf8(&self.text) {
                Ok(text) => reply.verbatim(*b"txt", text),
                Err(_) => reply.bulk(&self.text),
            },
            ReplyFormat::Frames => reply.raw(&self.text),
            ReplyFormat::Count => reply.integer(self.sum),
            ReplyFormat::Ok => reply.ok(),
            ReplyFormat::LatestSlowlogEntries(count) => {
                reply.array(self.slowlog_entries.len().min(count));
                self.slowlog_entries.iter().take(count).for_each(|(.., entry)| reply.raw(entry));
            }
            ReplyFormat::OkIfAnyClient if self.sum > 0 => reply.ok(),
            ReplyFormat::OkIfAnyClient => reply.error("ERR No such client"),
        }
    }
}
