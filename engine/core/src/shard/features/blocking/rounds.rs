//! Chooses the keys for all pops on many slots that start together at one shard.
//!
//! A *round* peeks for all its members, and [assigns](plan) the elements. A member may skip a key
//! whose last elements go to others only once that key is found empty, normally in a later round.
//! But if many keys run empty, the leaders [hold](super::leader::rounds) their slots, and the
//! members [pop in parallel](takes). If leaders are slow or decline, the members
//! [search alone](super::several_slots).

mod plan;
mod takes;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use piccolo_command::blocking::Awaited;
use piccolo_resp::OwnedArgs;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::shard_message::Question;
use piccolo_schema::time::Moment;

use super::call::BlockingCall;
use super::leader::rounds::LOCK_TIME;
use super::protocol::{may_take, take};
use crate::shard::features::messaging::with_messaging;
use crate::shard::protocol::encode_command;
use crate::shard::runtime::shard_query::ShardQuery;
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::wait;
use crate::simulation::{Path, Threshold};
use plan::{Choice, Demand, Plan};
use takes::{Assignment, SkippedKey, Takes};

/// With fewer runs, clients that search alone wait for only a few takes of others.
const RUNS_MIN: Threshold = Threshold { normal: 8, low: 3 };
/// A round admits members until they name so many keys: about a millisecond of work.
const KEYS_MAX: usize = 32 << 10;
/// If fewer keys are skipped, a further round for each costs less than holding them.
const SKIPPED_KEYS_TO_HOLD: Threshold = Threshold { normal: 3, low: 1 };
/// So many empty takes of one client show that other shards compete for the elements.
const MISSES_TO_HOLD: u8 = 2;
/// A client searches alone after so many empty takes, or rounds that cannot decide.
const ATTEMPTS_MAX: u8 = 4;
/// Leaves most of [`LOCK_TIME`] for the takes.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(100);

/// Clients share rounds if they have the same lowest slot. That is likely if they share most keys,
/// in any order, and needs no agreement between shards.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct GroupId {
    database: Database,
    awaited: Awaited,
    lowest_slot: Slot,
}

/// The groups of one shard that have a task.
pub(super) type Groups = BTreeMap<GroupId, Group>;

#[derive(Debug, Default)]
pub(super) struct Group {
    /// The members of the next rounds, oldest first.
    waiting: VecDeque<Member>,
    /// The next round waits for those of other shards, and may hold its keys.
    is_contended: bool,
}

#[derive(Debug)]
struct Member {
    /// The index of its [`Waiter`](super::Waiter).
    waiter: usize,
    args: OwnedArgs,
    /// The argument index and slot of each key.
    keys: Vec<(usize, Slot)>,
    count: usize,
    undecided_rounds: u8,
    decision: Arc<OnceLock<Decision>>,
}

#[derive(Debug)]
enum Decision {
    Take(Arc<Assignment>),
    Wait,
    SearchAlone,
}

/// The first attempt of a pop in several slots: it takes from the first run, and only a pop with
/// [`RUNS_MIN`] runs then joins rounds. Returns false if the client must search alone, unless that
/// take has served it.
pub(super) async fn try_pop(call: &mut BlockingCall) -> bool {
    let id = group_of(call);
    let is_contended = |id| {
        with_messaging(|messaging, _| {
            messaging.blocked.groups.get(&id).is_some_and(|group| group.is_contended)
        })
    };
    if may_take(call) && !id.is_some_and(is_contended) {
        take(call, 0, None).await;
    }
    let Some(id) = id.filter(|_| !call.runs[0].is_unreachable()) else { return false };
    for misses in 0..ATTEMPTS_MAX {
        if !may_take(call) {
            return true;
        }
        let decision = join(call, id, misses >= MISSES_TO_HOLD);
        let assignment = loop {
            match decision.get() {
                None => wait::until_woken(Moment::NEVER).await,
                Some(Decision::Take(assignment)) => break assignment,
                Some(Decision::Wait) => return true,
                Some(Decision::SearchAlone) => return false,
            }
        };
        let run = call.runs.partition_point(|run| run.keys.end <= assignment.argument);
        assignment.pop(call, run).await;
        if call.runs[run].is_unreachable() {
            break;
        }
    }
    false
}

fn group_of(call: &BlockingCall) -> Option<GroupId> {
    let has_other_leaders = with_shard(|shard| {
        let context = &shard.env.context;
        context.shards > 1 || !context.members.peers.is_empty()
    });
    let lowest_slot = call.runs.iter().map(|run| run.slot).min()?;
    let id = GroupId { database: call.database, awaited: call.blocking.awaited, lowest_slot };
    (has_other_leaders && call.runs.len() >= RUNS_MIN.get()).then_some(id)
}

fn join(call: &BlockingCall, id: GroupId, is_contended: bool) -> Arc<OnceLock<Decision>> {
    let decision = Arc::default();
    let member = Member {
        waiter: call.index,
        args: call.args.clone(),
        keys: call.runs.iter().flat_map(|run| run.keys.clone().map(|at| (at, run.slot))).collect(),
        count: call.blocking.count,
        undecided_rounds: 0,
        decision: Arc::clone(&decision),
    };
    with_messaging(|messaging, shard| {
        let group = messaging.blocked.groups.entry(id).or_insert_with(|| {
            shard.tasks().spawn(move || run_rounds(id));
            Group::default()
        });
        group.waiting.push_back(member);
        group.is_contended |= is_contended;
    });
    decision
}

fn with_group<R>(id: GroupId, access: impl FnOnce(&mut Group) -> R) -> R {
    with_messaging(|messaging, _| {
        access(messaging.blocked.groups.get_mut(&id).expect("its task removes it"))
    })
}

async fn run_rounds(id: GroupId) {
    let GroupId { database, lowest_slot: slot, .. } = id;
    while with_group(id, |group| !group.waiting.is_empty()) {
        if with_group(id, |group| group.is_contended) {
            // Otherwise each competing shard would hold some keys, and none could skip many.
            let lock = ShardQuery::send(Question::LockRounds, database, &[slot], |_| Vec::new());
            let mut lock = lock.complete_within(LOCK_TIME).await;
            run_round(id, true).await;
            lock.close();
        } else {
            run_round(id, false).await;
        }
        // The next peeks must follow the takes.
        wait::for_spawned_tasks().await;
    }
    with_messaging(|messaging, _| messaging.blocked.groups.remove(&id));
}

async fn run_round(id: GroupId, has_lock: bool) {
    Path::RoundOfPops.count();

    // A first peek finds the keys that have elements.
    let members = with_group(id, Group::admit);
    let (keys, mut demands) = distinct_keys(&members);
    let mut query = ask(Question::Peek, id, &keys).await;
    let counts_in =
        |query: &ShardQuery| (0..keys.len()).map(|at| query.count(at)).collect::<Vec<_>>();
    let first = counts_in(&query);
    let mut plan = Plan::new(&demands, &first, &first);
    // The keys that another shard's round is emptying have no count.
    let is_contended = plan.skipped_keys.len() >= SKIPPED_KEYS_TO_HOLD.get()
        || !has_lock && plan.has_undecided() && !plan.has_takes();
    let holds = has_lock && !plan.skipped_keys.is_empty();
    with_group(id, |group| group.is_contended = is_contended);
    if is_contended && !has_lock && query.lost_time().is_zero() {
        return with_group(id, |group| group.put_back(members));
    }

    // A second peek confirms that each member's earlier keys are empty after its chosen key had
    // elements.
    if plan.has_takes() && query.lost_time().is_zero() {
        query = ask(if holds { Question::Hold } else { Question::Peek }, id, &keys).await;
        // No member may count on the take of a client that has gone.
        for (member, demand) in members.iter().zip(&mut demands) {
            if with_messaging(|messaging, _| {
                messaging.blocked.waiters[member.waiter].client.is_none()
            }) {
                demand.keys.clear();
            }
        }
        plan = Plan::new(&demands, &first, &counts_in(&query));
    }

    // The members then pop at once, each from the key that the plan has chosen.
    if query.lost_time().is_zero() {
        let hold_of = |key| query.standing_request(key);
        let skipped = plan.skipped_keys.iter().filter_map(|&(member, key)| {
            Some(SkippedKey::new(id.database, member, keys[key].0, keys[key].1, hold_of(key)?))
        });
        let skipped = skipped.collect();
        let takes = apply(id, members, &demands, &plan, hold_of);
        if holds {
            takes.confirm(skipped).await;
        } else if has_lock || takes.len() < plan.choices.len() {
            // A key counts as empty only after the commit.
            takes.until_ended(ANSWER_TIMEOUT).await;
        }
    } else {
        with_group(id, |group| group.put_back(members));
        let_search_alone(id);
    }
    query.close();
}

/// Keeps the members of later rounds from waiting for a slow leader.
fn let_search_alone(id: GroupId) {
    Path::RoundGivesUp.count();
    for member in with_group(id, |group| std::mem::take(&mut group.waiting)) {
        member.decide(Decision::SearchAlone);
    }
}

/// The keys of all members, and what each member wants of them.
fn distinct_keys(members: &[Member]) -> (Vec<(Slot, &[u8])>, Vec<Demand>) {
    let (mut keys, mut indices, mut demands) = (Vec::new(), BTreeMap::new(), Vec::new());
    for member in members {
        let index_of = |(position, &(at, slot))| {
            let key = (slot, member.args.args().get(at));
            // Most workers name the same keys in the same order.
            if keys.get(position) == Some(&key) {
                return position;
            }
            *indices.entry(key).or_insert_with(|| {
                keys.push(key);
                keys.len() - 1
            })
        };
        let keys = member.keys.iter().enumerate().map(index_of).collect();
        demands.push(Demand { keys, count: member.count });
    }
    (keys, demands)
}

async fn ask(
    question: Question,
    GroupId { database, awaited, .. }: GroupId,
    keys: &[(Slot, &[u8])],
) -> ShardQuery {
    let name: &[u8] = if awaited == Awaited::List { b"BLPOP" } else { b"BZPOPMIN" };
    let slots: Vec<_> = keys.iter().map(|(slot, _)| *slot).collect();
    let query = ShardQuery::send(question, database, &slots, |positions| {
        let names = positions.iter().map(|at| keys[*at].1);
        encode_command(&[name].into_iter().chain(names).chain([&b"0"[..]]).collect::<Vec<_>>())
    });
    query.complete_within(ANSWER_TIMEOUT).await
}

/// Tells each member what to do, or keeps it for the next round.
fn apply(
    id: GroupId,
    members: Vec<Member>,
    demands: &[Demand],
    plan: &Plan,
    hold_of: impl Fn(usize) -> Option<u64>,
) -> Takes {
    let (mut takes, mut kept, has_rivals) = (Takes::new(id), Vec::new(), members.len() > 1);
    for (index, mut member) in members.into_iter().enumerate() {
        match plan.choices[index] {
            Choice::Take { position, skips } => match hold_of(demands[index].keys[position]) {
                None if skips => kept.push(member),
                hold => member.decide(Decision::Take(takes.add(index, &member, position, hold))),
            },
            // It could time out while a take that fails leaves elements.
            Choice::Nothing if !takes.is_empty() => kept.push(member),
            Choice::Nothing => member.decide(Decision::Wait),
            Choice::Undecided if has_rivals && member.undecided_rounds < ATTEMPTS_MAX => {
                member.undecided_rounds += u8::from(takes.is_empty());
                kept.push(member);
            }
            Choice::Undecided => member.decide(Decision::SearchAlone),
        }
    }
    with_group(id, |group| group.put_back(kept));
    takes
}

impl Group {
    /// Removes the members of the next round.
    fn admit(&mut self) -> Vec<Member> {
        let (mut members, mut key_count) = (Vec::new(), 0);
        while let Some(member) = self.waiting.pop_front_if(|_| key_count < KEYS_MAX) {
            key_count += member.keys.len();
            members.push(member);
        }
        members
    }

    fn put_back(&mut self, members: Vec<Member>) {
        members.into_iter().rev().for_each(|member| self.waiting.push_front(member));
    }
}

impl Member {
    fn decide(&self, decision: Decision) {
        debug_assert!(self.decision.get().is_none(), "a member gets one decision");
        self.decision.get_or_init(|| decision);
        with_messaging(|messaging, shard| {
            shard.tasks().wake(messaging.blocked.waiters[self.waiter].task);
        });
    }
}
