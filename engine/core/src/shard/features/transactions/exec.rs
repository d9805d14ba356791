//! EXEC without a [coordinator](super::coordinator): in one slot, or slot by slot.
//!
//! The commands on one slot are sent as one request and executed atomically, as one change. A
//! transaction on several slots is atomic per slot, and its observable order is that of the queue.
//! A command that spans several slots is a separate step. PUBLISH runs with the other commands if
//! they share a slot, and otherwise after all of them.

use std::collections::{BTreeMap, VecDeque};

use piccolo_command::databases::CROSS_SLOT_ERROR;
use piccolo_command::run::execabort_reason;
use piccolo_command::spec::Flags;
use piccolo_resp::value;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::key_slot::slot_of;
use piccolo_schema::lender::Lender;
use piccolo_schema::link::RequestKind;
use piccolo_schema::locator::Locator;

use super::command_plan::TaskPlan;
use super::coordinator::batch::exec_reply;
use super::dispatch::gather_task;
use super::queue::{QueuedCommand, WatchedKey, exec_task, version_requests};
use crate::shard::features::keyspace::cross_slot::pop_task;
use crate::shard::features::keyspace::split::Split;
use crate::shard::protocol::error_reply;
use crate::shard::protocol::failure::{Cause, Failure, Reason, ReplyResult, into_reply};
use crate::shard::protocol::internal::Internal;
use crate::shard::protocol::slot_request::SlotRequest;
use crate::shard::runtime::task::{OnDisconnect, Task};
use crate::shard::runtime::{call, task};

const PARTLY_EXECUTED: &str = "UNKNOWN the transaction may have been executed in only some of its \
    slots. Read the keys before you retry.";

/// A reply that the connection's own shard has made already, with its place in the queue.
pub(crate) type QueueIndexAndReply = (usize, Vec<u8>);

/// One step of an `EXEC`. The steps run one after the other.
#[derive(Debug)]
enum TransactionStep {
    /// Run one transaction per slot, with the commands at these queue positions.
    PerSlot(BTreeMap<Slot, Vec<usize>>),
    /// Run one command that spans several slots.
    MultiSlot(usize, Task),
}

/// A running transaction.
#[derive(Debug, Default)]
pub(crate) struct Exec {
    queue: Vec<QueuedCommand>,
    watched: Vec<WatchedKey>,
    /// All commands and watched keys share a slot. The watched keys are then checked there,
    /// atomically with the commands.
    is_in_one_slot: bool,
    /// The steps that have not started yet.
    steps: VecDeque<TransactionStep>,
    /// The encoded reply of each command, by queue position; empty until it is known.
    replies: Vec<Vec<u8>>,
    /// Number of per-slot transactions and multi-slot commands. Each succeeds or fails separately.
    part_count: usize,
    /// A watched key has changed, so the reply is a null array.
    aborted: bool,
    /// Some slot has executed a write of the transaction, or may have.
    may_have_written: bool,
    /// The first error that fails the whole transaction. No further step starts.
    error: Option<Failure>,
}

impl Exec {
    /// Plans the steps: one transaction per slot, interrupted by each command that spans slots, for
    /// which `multi_slot_task` builds a task. `local` has the replies that are already known, and
    /// `info` the tasks of INFO commands.
    pub(crate) fn new(
        queue: Vec<QueuedCommand>,
        watched: Vec<WatchedKey>,
        local: Vec<QueueIndexAndReply>,
        info: BTreeMap<usize, Task>,
        mut multi_slot_task: impl FnMut(&QueuedCommand) -> Option<Task>,
    ) -> Self {
        let mut replies = vec![Vec::new(); queue.len()];
        let mut steps = VecDeque::new();
        let (mut per_slot, mut publishes) = (BTreeMap::<Slot, Vec<usize>>::new(), Vec::new());
        for (position, reply) in local {
            replies[position] = reply;
        }

        // Commands on single slots are collected until a command needs several. That one must
        // follow them, and precede the later ones.
        for (position, queued) in queue.iter().enumerate() {
            if !replies[position].is_empty() || info.contains_key(&position) {
                continue;
            }
            if queued.command.flags.contains(Flags::PUBSUB) {
                publishes.push(position);
            } else if let Some(slot) = queued.slot {
                per_slot.entry(slot).or_default().push(position);
            } else if let Some(task) = multi_slot_task(queued) {
                if !per_slot.is_empty() {
                    steps.push_back(TransactionStep::PerSlot(std::mem::take(&mut per_slot)));
                }
                steps.push_back(TransactionStep::MultiSlot(position, task));
            } else {
                replies[position] = error_reply(CROSS_SLOT_ERROR);
            }
        }
        if !per_slot.is_empty() {
            steps.push_back(TransactionStep::PerSlot(per_slot));
        }

        // Messages may announce any of the writes, so they are published last.
        if let Some(&first) = publishes.first() {
            let any_slot = || queue[first].with_args(|args| slot_of(args.get(1)));
            add_publishes(
                &mut steps,
                publishes,
                watched.first().map_or_else(any_slot, |key| key.slot),
            );
        }
        let part_count = steps.iter().map(|step| {
            if let TransactionStep::PerSlot(per_slot) = step { per_slot.len() } else { 1 }
        });
        let part_count = part_count.sum();
        let is_in_one_slot = single_slot(&steps, &watched).is_some();
        // INFO counts keys last: at its queue position it would split an atomic transaction.
        steps.extend(info.into_iter().map(|(at, task)| TransactionStep::MultiSlot(at, task)));
        Self { queue, watched, is_in_one_slot, steps, replies, part_count, ..Self::default() }
    }

    pub(crate) fn into_task(self, database_to_select: Option<Database>) -> Task {
        let writes = self.queue.iter().any(|queued| queued.command.is_write());
        exec_task(OnDisconnect::continue_if(writes), database_to_select, || self.run())
    }

    /// Runs the steps, and returns the reply to EXEC.
    #[expect(clippy::redundant_closure_for_method_calls, reason = "a path fixes one lifetime")]
    async fn run(mut self) -> ReplyResult {
        if !self.is_in_one_slot {
            self.check_watched_keys().await;
        }
        let mut has_client = true;
        while !self.aborted
            && self.error.is_none()
            && let Some(step) = self.steps.pop_front()
        {
            if has_client && task::is_client_gone() {
                has_client = false;
                self.replies.fill(Vec::new());
            }
            match step {
                TransactionStep::PerSlot(per_slot) => self.run_per_slot(per_slot).await,
                TransactionStep::MultiSlot(at, task) => self.run_multi_slot(at, task).await,
            }
        }
        if self.aborted {
            return Ok(task::reply(|reply| reply.null_array()));
        }
        if let Some(error) = self.error {
            // Any other error lets the client repeat what some slots have executed.
            let is_partial = self.may_have_written && error.cause != Cause::Unknown;
            return Err(if is_partial { Cause::Unknown.with(PARTLY_EXECUTED) } else { error });
        }
        Ok(exec_reply(self.replies.iter()))
    }

    /// Aborts the transaction unless the watched keys still have their versions.
    async fn check_watched_keys(&mut self) {
        call::send(version_requests(&self.watched));
        while let Some((part, answer)) = call::next_answer().await {
            let version = self.watched[part as usize].version.packed();
            match answer {
                Ok(now) => self.aborted |= value::integer(&now) != Some(version as i64),
                // A nil reply would make the client retry, and hide the outage.
                Err(failure) => _ = self.error.get_or_insert(failure),
            }
        }
    }

    /// Sends each slot one atomic request with its commands. If the whole transaction is in that
    /// slot, the request first checks the watched keys.
    async fn run_per_slot(&mut self, per_slot: BTreeMap<Slot, Vec<usize>>) {
        let watched = if self.is_in_one_slot { &self.watched[..] } else { &[] };
        call::send((0..).zip(&per_slot).map(|(task_part_id, (slot, positions))| {
            let commands = positions.iter().map(|position| &self.queue[*position]);
            SlotRequest { task_part_id, ..unit_request(*slot, watched.iter(), commands) }
        }));
        while let Some((part, answer)) = call::next_answer().await {
            if let Some(positions) = per_slot.values().nth(part as usize) {
                self.on_slot_answer(positions, answer);
            }
        }
    }

    /// Runs the task of the command at `position`. Without a client, a read is skipped.
    async fn run_multi_slot(&mut self, position: usize, task: Task) {
        let writes = self.queue[position].command.is_write();
        if writes || !task::is_client_gone() {
            self.replies[position] = into_reply(task.run().await);
            self.may_have_written |= writes;
        }
    }

    /// Handles a slot's answer for the commands at `positions`. A changed watched key aborts the
    /// transaction and an error fails it.
    fn on_slot_answer(&mut self, positions: &[usize], answer: ReplyResult) {
        let writes = positions.iter().any(|at| self.queue[*at].command.is_write());
        let failure = match answer {
            Ok(reply) => {
                let Some(items) = value::array_items(&reply) else { return self.aborted = true };
                let wanted = positions.iter().zip(items).filter(|_| !task::is_client_gone());
                wanted.for_each(|(position, item)| self.replies[*position] = item.to_vec());
                return self.may_have_written |= writes;
            }
            Err(failure) => failure,
        };
        let Failure { cause, reply } = &failure;
        let disk_error = || {
            matches!(cause, Cause::Refused(Reason::Disk | Reason::ReadOnly)).then(|| reply.clone())
        };
        if self.part_count > 1
            && let Some(error) = execabort_reason(reply).or_else(disk_error)
        {
            // Other slots may have executed their commands, so only this slot's commands fail.
            for position in positions {
                self.replies[*position].clone_from(&error);
            }
            self.refuse_publishes(&error);
        } else {
            let is_refusal = matches!(cause, Cause::Refused(_));
            self.may_have_written |= writes && self.part_count > 1 && !is_refusal;
            self.error.get_or_insert(failure);
        }
    }

    /// A slot has refused its commands, so the messages that would announce them are not sent.
    fn refuse_publishes(&mut self, error: &[u8]) {
        let is_publish = |at: &usize| self.queue[*at].command.flags.contains(Flags::PUBSUB);
        let at = self.steps.iter().position(|step| match step {
            TransactionStep::PerSlot(commands) => commands.values().flatten().all(is_publish),
            TransactionStep::MultiSlot(..) => false,
        });
        if let Some(TransactionStep::PerSlot(step)) = at.and_then(|at| self.steps.remove(at)) {
            step.into_values().flatten().for_each(|at| self.replies[at] = error.to_vec());
        }
    }
}

/// One atomic request that checks the `watched` keys, and then runs the commands.
pub(super) fn unit_request<'a>(
    slot: Slot,
    watched: impl Iterator<Item = &'a WatchedKey> + Clone,
    commands: impl Iterator<Item = &'a QueuedCommand> + Clone,
) -> SlotRequest<'static> {
    // The highest database decides the memory check, and whether every member can read the request.
    let all = commands
        .clone()
        .map(|queued| queued.database)
        .chain(watched.clone().map(|key| key.database));
    let database = all.max().unwrap_or_default();
    let (mut body, mut current) = (Vec::new(), database);
    let mut add = |database: Database, bytes: &[u8]| {
        if std::mem::replace(&mut current, database) != database {
            body.extend(Internal::Select { database }.encode());
        }
        body.extend_from_slice(bytes);
    };
    for WatchedKey { key, database, version, .. } in watched {
        add(*database, &Internal::Expect { key, version: version.packed() }.encode());
    }
    let (kind, is_write) =
        (RequestKind::Unit, commands.clone().any(|queued| queued.command.is_write()));
    commands.for_each(|queued| add(queued.database, &queued.encoded_resp));
    SlotRequest { task_part_id: 0, slot, database, kind, is_write, body: body.into() }
}

/// The task for a queued command with keys in several slots. If it is split per slot, its reply is
/// limited to `bytes_max`.
pub(crate) fn multi_key_task(
    locator: Locator,
    queued: &QueuedCommand,
    bytes_max: usize,
) -> Option<Task> {
    let QueuedCommand { command, database, .. } = *queued;
    queued.with_args(|args| match TaskPlan::of(command) {
        TaskPlan::Split(merge) => {
            let lender = &Lender::default();
            Some(Split::new(command, merge, locator, database, args, lender, bytes_max).into_task())
        }
        TaskPlan::Gather => Some(gather_task(command, locator, database, args)),
        TaskPlan::KeyByKey => Some(pop_task(command, locator, database, args)),
        TaskPlan::Sweep(_) | TaskPlan::Refuse => None,
    })
}

/// Adds the PUBLISH commands at these queue positions to the only slot's commands, or as a last
/// step in `slot`.
fn add_publishes(steps: &mut VecDeque<TransactionStep>, mut publishes: Vec<usize>, mut slot: Slot) {
    if let Some(only) = single_slot(steps, &[])
        && let Some(TransactionStep::PerSlot(per_slot)) = steps.pop_front()
    {
        publishes.extend(per_slot.into_values().flatten());
        publishes.sort_unstable();
        slot = only;
    }
    steps.push_back(TransactionStep::PerSlot([(slot, publishes)].into()));
}

/// The slot of all commands and watched keys, if they share one.
fn single_slot(steps: &VecDeque<TransactionStep>, watched: &[WatchedKey]) -> Option<Slot> {
    let (Some(TransactionStep::PerSlot(per_slot)), 1) = (steps.front(), steps.len()) else {
        return None;
    };
    let (&slot, 1) = (per_slot.keys().next()?, per_slot.len()) else { return None };
    watched.iter().all(|watched| watched.slot == slot).then_some(slot)
}

#[cfg(test)]
mod tests {
    use piccolo_command::resolve;
    use piccolo_resp::parse::{Limits, Parser};
    use piccolo_schema::ids::Version;
    use piccolo_schema::key_slot::slot_of;
    use piccolo_schema::time::Now;

    use super::*;
    use crate::shard::protocol::encode_command;
    use crate::shard::runtime::task::Event;

    const UNAVAILABLE: &str = "-CLUSTERDOWN no leader. Nothing was changed; try again.\r\n";

    fn incr(key: &[u8]) -> QueuedCommand {
        queued(&[b"INCR", key], Some(slot_of(key)))
    }

    fn queued(words: &[&[u8]], slot: Option<Slot>) -> QueuedCommand {
        let (encoded_resp, mut spans) = (encode_command(words), Vec::new());
        Parser::new(Limits::default()).next(&encoded_resp, 0, &mut spans).unwrap();
        let command = resolve(&piccolo_resp::Args::new(&encoded_resp, &spans)).unwrap();
        let database = Database::FIRST;
        QueuedCommand { command, slot, encoded_resp, database, precomputed_reply: Vec::new() }
    }

    /// The reply to EXEC, if its first requests get these answers.
    fn reply(watched: Vec<WatchedKey>, answers: &[&str]) -> String {
        let queue = vec![incr(b"a"), incr(b"b")];
        let mut task = Exec::new(queue, watched, vec![], BTreeMap::new(), |_| None).into_task(None);
        assert_eq!(task.resume(None, Now::default(), false).requests.len(), answers.len());
        let events = (0..).zip(answers).map(|(part, answer)| {
            Event::Answer(part, Cause::decode(answer.as_bytes()).result(answer.as_bytes().into()))
        });
        String::from_utf8(into_reply(task.resume(events, Now::default(), false).reply.unwrap()))
            .unwrap()
    }

    #[test]
    fn after_a_disconnect_exec_skips_multi_slot_reads_and_still_writes() {
        let queue = vec![incr(b"a"), queued(&[b"MGET", b"x", b"y"], None), incr(b"b")];
        let exec = Exec::new(queue, vec![], vec![], BTreeMap::new(), |queued| {
            multi_key_task(Locator::default(), queued, 99)
        });
        let mut task = exec.into_task(None);
        assert_eq!(task.on_disconnect(), OnDisconnect::Continue);
        let mut next_slots = |event| {
            let requests = task.resume(event, Now::default(), false).requests;
            requests.iter().map(|request| request.slot).collect::<Vec<_>>()
        };
        assert_eq!(next_slots(None), [slot_of(b"a")]);
        assert_eq!(next_slots(Some(Event::Disconnect)), []);
        assert_eq!(next_slots(Some(Event::Answer(0, Ok(b"*1\r\n:1\r\n".into())))), [slot_of(b"b")]);
    }

    #[test]
    fn a_watched_key_that_cannot_be_checked_fails_exec_with_the_error() {
        let key = WatchedKey {
            key: b"k".into(),
            slot: slot_of(b"k"),
            database: Database::FIRST,
            version: Version::ZERO,
        };
        assert_eq!(reply(vec![key], &[UNAVAILABLE]), UNAVAILABLE);
    }

    #[test]
    fn a_transaction_that_only_some_slots_have_executed_has_an_unknown_outcome() {
        assert!(reply(vec![], &[UNAVAILABLE, "*1\r\n:1\r\n"]).starts_with("-UNKNOWN "));
        for lost in ["-UNKNOWN no answer\r\n", "-ERR the reply of 99 bytes is too long\r\n"] {
            assert!(reply(vec![], &[UNAVAILABLE, lost]).starts_with("-UNKNOWN "), "{lost}");
        }
        assert_eq!(reply(vec![], &[UNAVAILABLE, UNAVAILABLE]), UNAVAILABLE);
    }
}
