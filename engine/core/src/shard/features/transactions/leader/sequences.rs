//! Keeps the order of pipelined scripts, any of which may have to start again as a transaction
//! across slots: once a step of a sequence is not executed, neither are the later ones.

use std::collections::BTreeMap;

use piccolo_schema::time::Moment;

use crate::shard::protocol::step::{AttemptId, SequencePosition};

/// Forgetting a sequence is safe: its sender repeats the steps that were skipped.
const SEQUENCES_MAX: usize = 16 << 10;

/// The index of the next step, and the expiry, of each unfinished sequence in a shard.
#[derive(Debug, Default)]
pub(crate) struct Sequences(BTreeMap<AttemptId, (u32, Moment)>);

impl Sequences {
    pub(crate) fn is_next(&self, position: SequencePosition) -> bool {
        position.index == self.0.get(&position.id).map_or(0, |(next, _)| *next)
    }

    /// All steps have the same `deadline`. Halfway to it the sequence expires, so that the steps
    /// behind slow ones are skipped, and come again with a new deadline.
    pub(crate) fn on_executed(
        &mut self,
        position: SequencePosition,
        now: Moment,
        deadline: Moment,
    ) {
        debug_assert!(self.is_next(position), "the steps of a sequence run in order");
        let SequencePosition { id, index, count } = position;
        if index + 1 < count && self.0.len() < SEQUENCES_MAX {
            self.0.entry(id).or_insert((0, now + deadline.since(now) / 2)).0 = index + 1;
        } else {
            self.0.remove(&id);
        }
    }

    pub(crate) fn remove_expired(&mut self, now: Moment) {
        self.0.retain(|_, (_, expires_at)| now < *expires_at);
    }
}
