//! Asks which keys of a command have elements. Such a *peek* goes to each shard, and then to the
//! slots that their shards decline. There it waits for the locks of a transaction, like a take.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use piccolo_schema::shard_message::Question;

use super::call::BlockingCall;
use crate::shard::protocol::SlotRequest;
use crate::shard::protocol::failure::ReplyResult;
use crate::shard::protocol::fields::TakeMode;
use crate::shard::runtime::call;
use crate::shard::runtime::shard_query::ShardQuery;
use crate::shard::runtime::task_runner::with_shard;

/// The peeks at some runs of a command. Methods take an index in `runs`.
pub(super) struct Peeks {
    /// Each run, and the positions of its keys in the query.
    pub(super) runs: Vec<(usize, Range<usize>)>,
    pub(super) query: ShardQuery,
    slot_answers: BTreeMap<usize, Arc<OnceLock<ReplyResult>>>,
}

impl Peeks {
    pub(super) fn send(call: &BlockingCall, runs: impl Iterator<Item = usize>) -> Self {
        let count = call.blocking.keys.len();
        let (mut keys, mut slots) = (Vec::with_capacity(count), Vec::with_capacity(count));
        let add = |run: usize| {
            let start = keys.len();
            keys.extend(call.runs[run].keys.clone());
            slots.resize(keys.len(), call.runs[run].slot);
            (run, start..keys.len())
        };
        let mut peeked = Vec::with_capacity(call.runs.len());
        peeked.extend(runs.map(add));
        let query = ShardQuery::send(Question::Peek, call.database, &slots, |positions| {
            call.encode_with_keys(positions.iter().map(|at| keys[*at]))
        });
        Self { runs: peeked, query, slot_answers: BTreeMap::new() }
    }

    pub(super) fn is_pending(&self, index: usize) -> bool {
        self.query.is_pending(self.runs[index].1.start)
    }

    /// What the run's shard has counted; `None` if it has declined or not answered yet.
    pub(super) fn count(&self, index: usize) -> Option<usize> {
        self.runs[index].1.clone().map(|at| Some(self.query.count(at)? as usize)).sum()
    }

    /// The answer of a declined run's slot, once it has arrived: whether one of the keys exists.
    pub(super) fn slot_answer(
        &mut self,
        call: &BlockingCall,
        index: usize,
    ) -> Option<&ReplyResult> {
        if !self.slot_answers.contains_key(&index) {
            self.ask_slots(call, index);
        }
        self.slot_answers.get(&index)?.get()
    }

    /// Asks the declined slots from `first` up to the next run with elements. A task of its own
    /// sends the requests, so that the pop need not wait for the answers that no longer matter.
    fn ask_slots(&mut self, call: &BlockingCall, first: usize) {
        let (mut requests, mut answers) = (Vec::new(), Vec::new());
        for index in first..self.runs.len() {
            match self.count(index) {
                Some(1..) => break,
                None if !self.is_pending(index) && !self.slot_answers.contains_key(&index) => {
                    let request = call.take_request(self.runs[index].0, b"", 0, TakeMode::Peek, 0);
                    requests.push(SlotRequest { task_part_id: answers.len() as u32, ..request });
                    answers.push(self.slot_answers.entry(index).or_default().clone());
                }
                _ => {}
            }
        }
        let lost_time = self.query.lost_time();
        with_shard(|shard| {
            let deadline = shard.now() + shard.slots.leader_wait.saturating_sub(lost_time);
            let pop = shard.tasks().running;
            shard.tasks().spawn(move || async move {
                call::set_deadline(Some(deadline));
                call::send(requests);
                while let Some((part, answer)) = call::next_answer().await {
                    answers[part as usize].get_or_init(|| answer);
                    with_shard(|shard| shard.tasks().wake(pop));
                }
            });
        });
    }
}
