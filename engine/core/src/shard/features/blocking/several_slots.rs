//! Chooses the runs that a command in several slots takes from, so that an empty key costs no
//! request of its own. A *run* is a [`KeyRun`]: consecutive keys of the command that share a slot.

use std::collections::BTreeSet;

use piccolo_resp::value;

use super::call::{BlockingCall, KeyRun};
use super::claims::ClaimId;
use super::peeks::Peeks;
use super::protocol::{close_claim, may_take, on_take_answer, take, take_together, until_closed};
use super::{rounds, waits};
use crate::shard::features::messaging::with_messaging;
use crate::shard::protocol::failure::{Cause, Reason, cause_of};
use crate::shard::runtime::task_runner::with_shard;
use crate::simulation::Path;

/// A pop gives up a run whose elements have gone to other clients so often, so that it ends.
const MISSES_PER_RUN_MAX: u8 = 2;

/// The most reads of streams in flight for one command.
const READS_AT_ONCE_MAX: usize = 256;

/// Pops from a run only if the earlier ones were found empty after that run had elements. Otherwise
/// it could return the later of two pushes, although the first was to an earlier key.
pub(super) async fn pop_by_priority(call: &mut BlockingCall) {
    let first_woken = |call: &BlockingCall| call.runs.iter().position(KeyRun::is_woken);
    // A pop begins with a take from its first run, which `try_pop` makes also without a round.
    if first_woken(call).is_none() && call.pops() && Box::pin(rounds::try_pop(call)).await {
        return;
    }
    Path::PopByPriority.count();
    let mut search = Search::new(call.runs.len());
    while may_take(call) {
        // Peek at the runs that precede the one from which the pop would take.
        let (woken, is_limited) = (first_woken(call), search.limit.is_some());
        let end = woken.or(search.limit.take()).unwrap_or(call.runs.len());
        let is_open = |run: &usize| search.is_open(*run) && !call.runs[*run].is_unreachable();
        let mut peeks = Peeks::send(call, (0..end).filter(is_open));
        let uses_claims = search.place.is_none() && woken.is_none();
        let (found, skipped) = first_filled(call, &mut peeks, uses_claims).await;
        peeks.query.close();
        let found_run = found.map(|index| peeks.runs[index].0);
        let is_lost = |candidate: &usize| found_run.is_none_or(|run| run > *candidate);
        if let Some(lost) = search.candidate.take().filter(is_lost) {
            search.misses[lost] += u8::from(skipped.is_empty());
        }
        if !may_take(call) {
            break;
        }

        // If they are all empty, the woken run has its turn.
        let Some((index, run)) = found.zip(found_run) else {
            match woken {
                _ if first_woken(call) != woken => continue,
                Some(run) => take(call, run, None).await,
                None if is_limited => continue,
                None => {}
            }
            break;
        };
        if call.runs[run].is_woken() {
            continue;
        }

        // Otherwise take from the first run with elements, unless another peek must confirm it.
        let is_confirmed = search.confirm(&peeks, index);
        if !skipped.is_empty() {
            // A push may reach a skipped run before the claimed takes, so it needs another peek.
            search.place = Some(claim(call, run));
            Path::PopBehindClaim.count();
            until_closed(call, &skipped).await;
        } else if is_confirmed {
            let claim = (peeks.count(index).is_some() || !call.pops()).then(|| claim(call, run));
            take(call, run, claim).await;
            search.misses[run] += 1;
        } else {
            let rivals = with_messaging(|messaging, _| messaging.blocked.waiters.len());
            search.candidate = Some(run);
            search.limit = (peeks.count(index) >= Some(rivals)).then_some(run + 1);
        }
    }
    close_claim(search.place, false);
}

/// What one peek of [`pop_by_priority`] passes on to the next. The numbers are indexes of runs.
#[derive(Default)]
struct Search {
    /// For each run, how often other clients have got its elements first.
    misses: Vec<u8>,
    /// The runs that had elements, in ascending order.
    filled: Vec<usize>,
    /// The first of them, from which the pop takes if the earlier runs stay empty.
    candidate: Option<usize>,
    /// The end of the runs to peek at, if the candidate has too many elements to be lost.
    limit: Option<usize>,
    /// The claim that keeps later clients behind this one, once it has waited for earlier ones.
    place: Option<ClaimId>,
}

impl Search {
    fn new(run_count: usize) -> Self {
        Self {
            misses: vec![0; run_count],
            filled: Vec::with_capacity(run_count),
            ..Self::default()
        }
    }

    fn is_open(&self, run: usize) -> bool {
        self.misses[run] < MISSES_PER_RUN_MAX
    }

    /// Takes peeks of which the first with elements has this `index`. Returns whether the earlier
    /// runs were empty while that run had elements, or afterward.
    fn confirm(&mut self, peeks: &Peeks, index: usize) -> bool {
        let (run, positions) = &peeks.runs[index];
        let is_confirmed = index == 0
            || self.filled.binary_search(run).is_ok()
            || peeks.query.is_atomic_up_to(positions.end);
        let has_elements = |at: &usize| *at == index || peeks.count(*at) > Some(0);
        let filled = (index..peeks.runs.len()).filter(has_elements).map(|at| peeks.runs[at].0);
        self.filled.clear();
        self.filled.extend(filled);
        is_confirmed
    }
}

/// The index of the first run that is woken or has unclaimed elements, and the claims on earlier
/// runs. Skips the runs whose leaders turn out unreachable.
async fn first_filled(
    call: &mut BlockingCall,
    peeks: &mut Peeks,
    uses_claims: bool,
) -> (Option<usize>, Vec<ClaimId>) {
    let first_claim = with_messaging(|messaging, _| messaging.blocked.claims.next_number);
    let (mut index, mut skipped) = (0, Vec::new());
    if !peeks.runs.is_empty() && call.runs.iter().any(KeyRun::is_woken) {
        // This shard may have left out elements that it has just reserved for this very client.
        with_shard(|shard| {
            let running = shard.tasks().running;
            shard.deliver_same_shard_answers();
            shard.tasks().wake(running);
        });
        peeks.query.wait().await;
        waits::read_answers(call);
    }
    while let Some(&(run, _)) = peeks.runs.get(index) {
        let is_filled = match peeks.count(index) {
            // The peek may be waiting for a younger client, whose take waits for this one.
            _ if call.runs[run].is_woken() => Some(true),
            Some(0) => Some(false),
            Some(_) if !uses_claims => Some(true),
            Some(count) => Some(!skip_if_claimed(call, run, count, first_claim, &mut skipped)),
            None if call.runs[run].is_unreachable() => Some(false),
            None if peeks.is_pending(index) => None,
            None => peeks.slot_answer(call, index).map(|answer| {
                // A move retries until its timeout.
                if !call.pops() && cause_of(answer) == Some(Cause::Refused(Reason::Busy)) {
                    return true;
                }
                let exists = answer.as_deref().ok().and_then(value::integer);
                if exists.is_none() {
                    on_take_answer(call, run, answer);
                }
                let count = exists.unwrap_or(0) as usize;
                count > 0
                    && (call.pops()
                        || !skip_if_claimed(call, run, count, first_claim, &mut skipped))
            }),
        };
        match is_filled {
            Some(true) => return (Some(index), skipped),
            Some(false) => index += 1,
            None if may_take(call) => {
                peeks.query.wait().await;
                waits::read_answers(call);
            }
            None => break,
        }
    }
    (None, skipped)
}

/// Whether the claims from number `first` on cover all `count` elements of a run. If so, adds them
/// to `skipped`.
fn skip_if_claimed(
    call: &BlockingCall,
    run: usize,
    count: usize,
    first: u64,
    skipped: &mut Vec<ClaimId>,
) -> bool {
    with_messaging(|messaging, shard| {
        let keys = call.hash_of_run(run, &shard.env.context.hasher);
        let claims = || messaging.blocked.claims.since((keys, first));
        // A peek follows the earlier pops on its link, but overtakes the transaction of a move.
        let moving =
            if call.pops() { 0 } else { messaging.blocked.claims.open_before((keys, first)) };
        let count = count.saturating_sub(moving);
        let is_claimed =
            claims().fold(count, |left, (_, claimed)| left.saturating_sub(claimed)) == 0;
        if is_claimed {
            skipped.extend(claims().map(|(id, _)| id));
        }
        is_claimed
    })
}

fn claim(call: &BlockingCall, run: usize) -> ClaimId {
    // A pop takes from only one key, which may have just one of the run's elements.
    let count = if call.runs[run].keys.len() == 1 { call.blocking.count } else { 1 };
    with_messaging(|messaging, shard| {
        messaging.blocked.claims.add(call.hash_of_run(run, &shard.env.context.hasher), count)
    })
}

/// Reads those of `runs` that may have entries. A run that may fail ends its batch, so that a
/// consumer group is given no entries of later streams.
pub(super) async fn read_streams(call: &mut BlockingCall, mut runs: Vec<usize>) {
    Path::StreamsInSeveralSlots.count();
    // Only a take checks the command's options.
    if !call.runs.iter().any(KeyRun::is_woken) && may_take(call) {
        take(call, runs.remove(0), None).await;
    }
    if !may_take(call) {
        return;
    }
    let mut peeks = Peeks::send(call, runs.into_iter());
    peeks.query = peeks.query.complete().await;
    waits::read_answers(call);
    let (mut batches, mut slots) = (Vec::<Vec<usize>>::new(), BTreeSet::new());
    for (index, (run, positions)) in peeks.runs.clone().into_iter().enumerate() {
        let (count, slot) = (peeks.count(index), call.runs[run].slot);
        if count == Some(0) && !call.runs[run].is_woken() {
            for (key, position) in call.runs[run].keys.clone().zip(positions) {
                call.record_last_id(key, &peeks.query.take_reply(position).unwrap_or_default());
            }
            continue;
        }
        match batches.last_mut() {
            Some(batch) if (1..READS_AT_ONCE_MAX).contains(&slots.len()) && slots.insert(slot) => {
                batch.push(run);
            }
            _ => {
                batches.push(vec![run]);
                slots = BTreeSet::from([slot]);
            }
        }
        if count.is_none() {
            slots.clear();
        }
    }
    for batch in batches {
        if may_take(call) {
            take_together(call, batch).await;
        }
    }
}
