//! Sends the WAITs of a blocking command, and reads their answers.
//!
//! The runs that one shard leads share a WAIT. The client is then a single waiter there, for which
//! the elements of only one key are reserved.

use piccolo_schema::ids::NodeId;
use piccolo_schema::shard_message::{Question, ShardMessage, SlotQuery};

use super::call::{BlockingCall, KeyRun, WaitState};
use crate::shard::runtime::forwarding::direct::{Target, leader_of};
use crate::shard::runtime::inbox::DirectAnswer;
use crate::shard::runtime::shard_query::{self, group_by_shard};
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::wait::retry_time;
use crate::shard::runtime::{call, task};

/// The tag of a shared WAIT. That of any other is the index of its run.
const SHARED_TAG: u64 = u32::MAX as u64;

/// A WAIT for several runs.
#[derive(Debug)]
pub(super) struct SharedWait {
    request: u64,
    node: NodeId,
    runs: Vec<usize>,
}

/// Sends a WAIT for each run that needs one now.
pub(super) fn send_due(call: &mut BlockingCall) {
    if call.runs.len() > 1 {
        send_shared(call);
    }
    for run in 0..call.runs.len() {
        if let Some(body) = with_shard(|shard| call.due_wait_request(run, &shard.env.context)) {
            let to = Target::Leader(call.runs[run].slot, call.database);
            call.runs[run].wait = WaitState::Sent(call::send_direct(run as u64, to, &body));
        }
    }
}

fn send_shared(call: &mut BlockingCall) {
    let now = task::now().moment;
    let due: Vec<_> = (0..call.runs.len()).filter(|run| call.runs[*run].needs_wait(now)).collect();
    let slots: Vec<_> = due.iter().map(|run| call.runs[*run].slot).collect();
    let groups = with_shard(|shard| group_by_shard(shard, &slots));
    for (to, positions) in groups.into_iter().filter(|(_, positions)| positions.len() > 1) {
        let runs: Vec<_> = positions.into_iter().map(|at| due[at]).collect();
        let shared = runs.iter().map(|run| &call.runs[*run]);
        let slots = shared.clone().flat_map(|wait| wait.keys.clone().map(|_| wait.slot)).collect();
        let command = call.encode_with_keys(shared.flat_map(|wait| wait.keys.clone()));
        let question = Question::Wait { waited_micros: call.waited_micros(now) };
        let query = SlotQuery::new(question, call.database, slots, command);
        if let Some(request) = shard_query::send(SHARED_TAG, Target::Shard(to), query) {
            for run in &runs {
                call.runs[*run].wait = WaitState::Sent(request);
            }
            call.shared_waits.push(SharedWait { request, node: to.node, runs });
        }
    }
}

/// Records which runs their leaders have woken, and which have lost their WAIT.
pub(super) fn read_answers(call: &mut BlockingCall) {
    let lost = WaitState::NotSent(retry_time(task::now().moment));
    for DirectAnswer { tag, request, reply } in call::take_direct_answers(|_| true) {
        if tag == SHARED_TAG {
            match reply.and_then(|reply| ShardMessage::decode(&reply)) {
                Some(ShardMessage::KeyReady(key)) => on_key_ready(call, request, &key),
                Some(ShardMessage::SlotsNotLed(slots)) => {
                    remove_runs(call, request, lost, |run| slots.contains(&run.slot));
                }
                _ => remove_runs(call, request, lost, |run| !run.is_woken()),
            }
        } else if let Some(KeyRun { wait, .. }) = call.runs.get_mut(tag as usize)
            && *wait == WaitState::Sent(request)
        {
            *wait = if reply.is_some() { WaitState::Woken(request) } else { lost };
        }
    }
}

/// Takes the runs out of their shared WAITs whose slots have another leader now. The old leader may
/// not know that.
pub(super) fn check_routes(call: &mut BlockingCall) {
    for index in (0..call.shared_waits.len()).rev() {
        let SharedWait { request, node, .. } = call.shared_waits[index];
        let leader = |slot| with_shard(|shard| leader_of(shard.slots, &shard.env.context, slot));
        remove_runs(call, request, WaitState::DUE, |wait| {
            !wait.is_woken() && leader(wait.slot) != node
        });
    }
}

/// Prepares a take. Returns the id of the WAIT that the take ends; 0 for none. A shared WAIT ends
/// only with the take of the run that it has woken.
pub(super) fn end_for_take(call: &mut BlockingCall, run: usize) -> u64 {
    let id = call.runs[run].wait_id();
    if let Some(index) = call.shared_waits.iter().position(|wait| wait.request == id) {
        if !call.runs[run].is_woken() {
            return 0;
        }
        for other in call.shared_waits.swap_remove(index).runs {
            call.runs[other].wait = WaitState::DUE;
        }
    }
    call.runs[run].wait = WaitState::DUE;
    id
}

/// Cancels all WAITs of the command, and makes new ones due.
pub(super) fn cancel_all(call: &mut BlockingCall) {
    with_shard(|shard| {
        for run in &mut call.runs {
            if let WaitState::Sent(id) | WaitState::Woken(id) = run.wait {
                shard.cancel(id);
            }
            run.wait = WaitState::DUE;
        }
        shard.cancel(std::mem::take(&mut call.previous_wait));
    });
    call.shared_waits.clear();
}

/// Ends the WAIT of a run whose leader does not answer, and delays the next one.
pub(super) fn on_unreachable(call: &mut BlockingCall, run: usize) {
    let (id, lost) = (end_for_take(call, run), WaitState::NotSent(retry_time(task::now().moment)));
    with_shard(|shard| shard.cancel(id));
    let (shared, keys) = (call.runs[run].wait_id(), call.runs[run].keys.clone());
    remove_runs(call, shared, lost, |wait| wait.keys == keys);
    call.runs[run].wait = lost;
}

fn on_key_ready(call: &mut BlockingCall, request: u64, key: &[u8]) {
    let has_key = |run: &KeyRun| {
        run.wait_id() == request && run.keys.clone().any(|at| call.args().get(at) == key)
    };
    match call.runs.iter().position(has_key) {
        Some(run) => call.runs[run].wait = WaitState::Woken(request),
        // The key's run has left the WAIT, which no longer stands for the others either.
        None => remove_runs(call, request, WaitState::DUE, |_| true),
    }
}

/// Gives the matching runs of a shared WAIT another state. Cancels the WAIT if no run is left.
fn remove_runs(
    call: &mut BlockingCall,
    request: u64,
    state: WaitState,
    matches: impl Fn(&KeyRun) -> bool,
) {
    let Some(index) = call.shared_waits.iter().position(|wait| wait.request == request) else {
        return;
    };
    let runs = &mut call.shared_waits[index].runs;
    for run in runs.extract_if(.., |run| matches(&call.runs[*run])).collect::<Vec<_>>() {
        call.runs[run].wait = state;
    }
    if runs.is_empty() {
        call.shared_waits.swap_remove(index);
        with_shard(|shard| shard.cancel(request));
    }
}
