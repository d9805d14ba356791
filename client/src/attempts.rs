//! Which calls of a batch are tried again. No I/O.

use std::collections::BTreeSet;

use piccolo_schema::kv::Reason;

use crate::call::{Call, Outcome};
use crate::error::Error;

/// The progress of one batch.
pub(crate) struct Attempts<'a> {
    pub(crate) calls: &'a [Call<'a>],
    /// The indexes of the calls that the current attempt sends.
    pub(crate) todo: Vec<usize>,
    /// An attempt leaves `None` for the calls that may be retried.
    pub(crate) results: Vec<Option<Result<Outcome, Error>>>,
    /// The last connection error, which the calls without a result get in the end.
    pub(crate) failure: Option<Error>,
    /// The current attempt goes to the first seed instead of the leaders.
    pub(crate) is_at_first_seed: bool,
    remaining: u32,
    started: u32,
}

impl<'a> Attempts<'a> {
    pub(crate) fn new(calls: &'a [Call<'a>], attempts_max: u32) -> Self {
        let (todo, results) = ((0..calls.len()).collect(), vec![None; calls.len()]);
        Self {
            calls,
            todo,
            results,
            failure: None,
            is_at_first_seed: false,
            remaining: attempts_max.max(1),
            started: 0,
        }
    }

    /// Selects the calls of the next attempt. Returns whether there is one.
    pub(crate) fn advance(&mut self) -> bool {
        self.fail_calls_after_unknown_write();
        if std::mem::take(&mut self.is_at_first_seed) && self.remaining > 0 {
            self.retry_unserved_calls();
        }
        self.todo.retain(|index| self.results[*index].is_none());
        let has_next = self.remaining > 0 && !self.todo.is_empty();
        self.remaining -= u32::from(has_next);
        self.started += u32::from(has_next);
        has_next
    }

    pub(crate) fn is_retry(&self) -> bool {
        self.started > 1
    }

    pub(crate) fn into_results(self) -> Vec<Result<Outcome, Error>> {
        let failure = || Err(self.failure.clone().unwrap_or_else(Error::no_address));
        self.results.into_iter().map(|result| result.unwrap_or_else(failure)).collect()
    }

    /// A seed that is cut off from the cluster refuses reads that the leaders can serve.
    fn retry_unserved_calls(&mut self) {
        for result in &mut self.results {
            result.take_if(|it| {
                matches!(
                    it,
                    Err(Error::Refused { reason: Reason::NotServed | Reason::Leaving, .. })
                )
            });
        }
    }

    /// Fails the calls whose retry might overtake a write on the same key with an unknown outcome.
    fn fail_calls_after_unknown_write(&mut self) {
        let Self { calls, todo, results, .. } = self;
        let unknown = |index: &&usize| matches!(results[**index], Some(Err(Error::Unknown { .. })));
        let keys: BTreeSet<&[u8]> = todo.iter().filter(unknown).map(|at| calls[*at].key).collect();
        for index in todo {
            let call = &calls[*index];
            if results[*index].is_none() && call.is_keyed() && keys.contains(call.key) {
                let detail = "the outcome of another write on this key in the batch is unknown";
                results[*index] = Some(Err(Error::Unreachable { detail: detail.to_owned() }));
            }
        }
    }
}
