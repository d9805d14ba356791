//! Hands a transaction that competes for a slot to that slot's leader, for
//! [group commit](super::group_commit); or [forwards](super::forwarded) it to the leader of all its
//! slots.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use piccolo_schema::ids::Slot;
use piccolo_schema::key_slot::hashtag;
use piccolo_schema::time::Moment;

use super::forwarded::{common_leader, queue_here};
use super::{Coordinator, Program, split_exec_reply};
use crate::shard::clients::Clients;
use crate::shard::features::transactions::member::{
    MEMBER_BYTES_MAX, can_be_submitted, known_slots, size,
};
use crate::shard::protocol::SlotRequest;
use crate::shard::protocol::failure::{Cause, Failure, Reason, ReplyResult};
use crate::shard::protocol::step::{Commands, Condition, ReplyFormat, Step, StepAnswer, Submitted};
use crate::shard::runtime::task_runner::with_clients;
use crate::shard::runtime::{call, task};

/// How long after a leader's report transactions are submitted without an attempt of their own. The
/// time that the submission has taken is added, since the next report takes about as long.
pub(crate) const HOT_TIME: Duration = Duration::from_millis(100);
/// A larger transaction is not forwarded.
const FORWARDED_BYTES_MAX: usize = 4 << 20;
/// A script that has taken so long gains nothing from a batch, which might give up on it.
const SLOW_SCRIPT_TIME: Duration = Duration::from_millis(250);
const SLOW_SCRIPTS_MAX: usize = 1024;

/// The slots that leaders have reported as hot, each with the time until which that holds.
#[derive(Debug, Default)]
pub(crate) struct HotSlots {
    slots: BTreeMap<Slot, Moment>,
    /// The hot slots that the declared keys of a script do not show, by the hash of its text.
    by_script: BTreeMap<u64, (Slot, Moment)>,
    /// The hashes of the scripts whose last run was slow.
    slow_scripts: BTreeSet<u64>,
}

impl HotSlots {
    pub(super) fn contains(&self, slot: Slot, now: Moment) -> bool {
        self.slots.get(&slot).is_some_and(|until| now < *until)
    }

    /// Takes the report of the leader of `from`. A report of only other slots withdraws `from`.
    pub(crate) fn update(&mut self, from: Slot, slots: &[Slot], now: Moment, end: Moment) {
        self.slots.retain(|slot, until| now < *until && (*slot != from || slots.is_empty()));
        self.slots.extend(slots.iter().map(|slot| (*slot, end)));
    }
}

impl Coordinator {
    /// The slot whose leader should run the program, if any.
    pub(in crate::shard::features::transactions) fn slot_to_submit_to(
        &self,
        program: &Program<'_>,
        conflicts: &BTreeSet<Slot>,
    ) -> Option<Slot> {
        let (commands, watched) = (program.commands.iter().copied(), program.watched);
        let bytes = size(commands.clone(), watched);
        if self.awaits_apply || self.tracks_reads || bytes > FORWARDED_BYTES_MAX {
            return None;
        }
        if program.script().is_some() && self.must_keep_scripts() {
            return None;
        }
        let is_off = with_clients(|_, _, env| env.context.switches.no_batches);
        if is_off || !can_be_submitted(commands.clone(), watched) {
            return None;
        }
        let known = known_slots(&self.locator, commands, watched);
        let hot_slot = self.hot_slot(program, &known, conflicts);
        hot_slot.filter(|_| bytes <= MEMBER_BYTES_MAX && !self.is_slow(program)).or_else(|| {
            let is_led_by_peer = with_clients(|_, slots, env| {
                common_leader(slots, &known).is_some_and(|node| node != env.context.me)
            });
            let forwards = is_led_by_peer && !self.is_forwarded();
            forwards.then(|| known.first().copied().unwrap_or_default())
        })
    }

    /// Whether a pipelined member may join the batch of a leader.
    pub(super) fn may_join_batch(&self, program: &Program<'_>) -> bool {
        program.script().is_none() || !self.must_keep_scripts() && !self.is_slow(program)
    }

    /// The slot whose leader should run a sequence that starts with these programs: a hot one, or
    /// else the lowest that both use.
    pub(super) fn slot_for_sequence(&self, programs: &[Program<'_>; 2]) -> Slot {
        let [first, second] = programs
            .each_ref()
            .map(|program| known_slots(&self.locator, program.commands.iter().copied(), &[]));
        let second = BTreeSet::from_iter(second);
        self.hot_slot(&programs[0], &first, &BTreeSet::new())
            .or_else(|| first.into_iter().min_by_key(|slot| (!second.contains(slot), *slot)))
            .unwrap_or_default()
    }

    /// MONITOR shows a script's calls only at the node that runs it. And another node may allow
    /// the scripts that this one has disabled.
    fn must_keep_scripts(&self) -> bool {
        !self.is_forwarded()
            && with_clients(|_, slots, env| {
                env.context.is_monitored || slots.scripts.timer.time_limit.max.is_zero()
            })
    }

    /// The lowest slot of the program that is hot or has had a conflict. All senders choose the
    /// lowest, so that two hot keys do not get competing batches.
    pub(super) fn hot_slot(
        &self,
        program: &Program<'_>,
        known: &[Slot],
        conflicts: &BTreeSet<Slot>,
    ) -> Option<Slot> {
        let lowest = with_clients(|Clients { hot_slots, .. }, _, env| {
            let now = env.context.now.moment;
            let is_hot = |slot: &Slot| conflicts.contains(slot) || hot_slots.contains(*slot, now);
            let lowest = known.iter().chain(conflicts).copied().filter(is_hot).min();
            // A watched key that is hot has probably changed, which would cost a batch an attempt.
            lowest.filter(|_| !program.watched.iter().any(|key| is_hot(&key.slot)))
        });
        lowest.or_else(|| self.hot_slot_of_script(program))
    }

    /// The slot at which recent calls of this script have competed, with undeclared keys.
    pub(in crate::shard::features::transactions) fn hot_slot_of_script(
        &self,
        program: &Program<'_>,
    ) -> Option<Slot> {
        with_clients(|Clients { hot_slots: HotSlots { by_script, .. }, .. }, _, env| {
            by_script.retain(|_, (_, until)| env.context.now.moment < *until);
            if by_script.is_empty() {
                return None;
            }
            by_script.get(&self.hash_of_script(program)?).map(|(slot, _)| *slot)
        })
    }

    /// Identifies the script or function, if the program is only that.
    pub(super) fn hash_of_script(&self, program: &Program<'_>) -> Option<u64> {
        if program.has_several_parts() { None } else { self.hash_of_scripts(program) }
    }

    /// Identifies a program's scripts and functions. Calls with a hashtag or in another database
    /// count as another script, since they may well stay in one slot.
    fn hash_of_scripts(&self, program: &Program<'_>) -> Option<u64> {
        let hashes = program.scripts().map(|script| {
            script.with_args(|args| {
                let has_hashtag =
                    args.iter().nth(3).is_some_and(|key| hashtag(key).len() < key.len());
                let variant = [script.database.number(), has_hashtag.into()];
                self.hasher.hash(args.get(1)) ^ self.hasher.hash(&variant)
            })
        });
        hashes.reduce(u64::wrapping_add)
    }

    pub(super) fn is_slow(&self, program: &Program<'_>) -> bool {
        with_clients(|Clients { hot_slots: HotSlots { slow_scripts, .. }, .. }, _, _| {
            !slow_scripts.is_empty()
                && self.hash_of_scripts(program).is_some_and(|hash| slow_scripts.contains(&hash))
        })
    }

    /// Records how long the commands of a program have taken outside a batch. A run that has
    /// failed early says nothing.
    pub(super) fn record_duration(
        &self,
        program: &Program<'_>,
        duration: Duration,
        is_complete: bool,
    ) {
        let is_slow = duration >= SLOW_SCRIPT_TIME;
        if (is_slow || is_complete)
            && is_slow != self.is_slow(program)
            && let Some(hash) = self.hash_of_scripts(program)
        {
            with_clients(|Clients { hot_slots: HotSlots { slow_scripts, .. }, .. }, _, _| {
                if !slow_scripts.remove(&hash) {
                    slow_scripts.insert(hash);
                }
                if slow_scripts.len() > SLOW_SCRIPTS_MAX {
                    slow_scripts.clear();
                }
            });
        }
    }

    /// Takes the report of the leader of `from`, to which the program was submitted.
    fn record_hot_slots(&self, program: &Program<'_>, from: Slot, slots: &[Slot], sent_at: Moment) {
        let known = known_slots(&self.locator, program.commands.iter().copied(), &[]);
        let is_declared =
            |slot: &Slot| known.contains(slot) && known.iter().any(|other| other != slot);
        let undeclared = slots.iter().min().filter(|_| !slots.iter().any(is_declared));
        let now = task::now().moment;
        let end = now + HOT_TIME + now.since(sent_at);
        with_clients(|Clients { hot_slots, .. }, _, _| {
            hot_slots.update(from, slots, now, end);
            if (undeclared.is_some() || !is_declared(&from))
                && let Some(hash) = self.hash_of_script(program)
            {
                hot_slots.by_script.remove(&hash);
                hot_slots.by_script.extend(undeclared.map(|slot| (hash, (*slot, end))));
            }
        });
    }

    /// Returns the reply of each command, or an error; or `None` if the program must run alone. The
    /// caller must hold no locks, for which the batch would wait.
    pub(super) async fn submit(
        &self,
        slot: Slot,
        program: &Program<'_>,
    ) -> Option<Result<Vec<Vec<u8>>, Failure>> {
        let (scripts, count) = (&self.gauges.submitted_scripts, program.script().is_some().into());
        scripts.add(count);
        let sent_at = task::now().moment;
        self.begin_command();
        let answer = if let Some(deadlines) = &self.forwarded {
            let request = program.request(slot);
            queue_here(
                deadlines,
                slot,
                request.database,
                self.commands_of(&request, Condition::Always),
            )
            .await
        } else {
            call::slot(self.submit_step(slot, program, Condition::Always)).await
        };
        scripts.set(scripts.get() - count);
        self.on_submitted(slot, program, sent_at, answer)
    }

    pub(super) fn submit_step(
        &self,
        slot: Slot,
        program: &Program<'_>,
        condition: Condition,
    ) -> SlotRequest<'static> {
        let request = program.request(slot);
        let step = Step::Submit(self.commands_of(&request, condition));
        SlotRequest { is_write: request.is_write, ..step.to(slot, request.database) }
    }

    fn commands_of<'a>(&self, request: &'a SlotRequest<'_>, condition: Condition) -> Commands<'a> {
        let format = ReplyFormat { resp3: self.resp3, is_for_script: false };
        Commands { kind: request.kind, format, body: &request.body, condition }
    }

    /// Turns the answer to a `Submit` into the result of [`Self::submit`].
    pub(super) fn on_submitted(
        &self,
        slot: Slot,
        program: &Program<'_>,
        sent_at: Moment,
        answer: ReplyResult,
    ) -> Option<Result<Vec<Vec<u8>>, Failure>> {
        let decode = |answer: Vec<u8>| {
            let Some(Submitted { hot_slots, reply }) = Submitted::decode(&answer) else {
                return Err(Failure::of_command(answer));
            };
            self.record_hot_slots(program, slot, &hot_slots, sent_at);
            split_exec_reply(reply).map_err(|failure| {
                if program.is_exec { failure } else { Failure::of_command(failure.reply) }
            })
        };
        let result = match answer {
            Ok(reply) if StepAnswer::in_place_of(&reply).is_some() => return None,
            Err(Failure { cause: Cause::Refused(Reason::Malformed), .. }) => return None,
            answer => answer.and_then(decode),
        };
        self.count_outcome(match result {
            Ok(_) => &self.gauges.committed,
            Err(Failure { cause: Cause::Unknown, .. }) => &self.gauges.unknown,
            Err(_) => &self.gauges.aborted,
        });
        Some(result)
    }
}
