//! EXEC without a [coordinator](super::coordinator): in one slot, or slot by slot.
//!
//! The commands on one slot are sent as one request and executed atomically, as one change. A
//! transaction on several slots is atomic per slot, and its observable order is that of the queue.
//! A command that spans several slots is a separate step. PUBLISH runs with the other commands if
//! they share a slot, and otherwise after all of them.

use std::collections::{BTreeMap, VecDeque};

use piccolo_command::combine::gathering::CrossSlotStrategy;
use piccolo_command::run::execabort_reason;
use piccolo_command::spec::Flags;
use piccolo_command::{Place, ReplyErrorKind};
use piccolo_resp::{Args, Reply, Span, value};
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::key_slot::slot_of;
use piccolo_schema::lender::Lender;
use piccolo_schema::link::RequestKind;

use super::Task;
use super::cross_slot::CrossSlot;
use super::slot_request::{SlotRequest, encode_command, is_error};
use super::split::Split;
use super::transaction::{QueuedCommand, WatchedKey, version_requests};

const PARTLY_EXECUTED: &str = "UNKNOWN the transaction may have been executed in only some of its \
    slots. Read the keys before you retry.";

/// A reply that the connection's own shard has made already, with its place in the queue.
pub(crate) type QueueIndexAndReply = (usize, Vec<u8>);

/// One step of an `EXEC`. The steps run one after the other.
#[derive(Debug)]
enum TransactionStep {
    /// Check that the watched keys still have their versions.
    CheckWatchedKeys,
    /// Run one transaction per slot, with the commands at these queue positions.
    PerSlot(BTreeMap<Slot, Vec<usize>>),
    /// Run one command that spans several slots.
    MultiSlot(usize, Box<Task>),
}

/// A running transaction.
#[derive(Debug)]
pub(crate) struct Exec {
    queue: Vec<QueuedCommand>,
    watched: Vec<WatchedKey>,
    /// The slot of all commands and watched keys, if they share one. The watched keys are then
    /// checked there, atomically with the commands.
    only_slot: Option<Slot>,
    /// The steps that have not started yet.
    steps: VecDeque<TransactionStep>,
    running_step: Option<TransactionStep>,
    outstanding_answer_count: usize,
    /// The encoded reply of each command, by queue position; empty until it is known.
    replies: Vec<Vec<u8>>,
    /// Number of per-slot transactions and multi-slot commands. Each succeeds or fails separately.
    part_count: usize,
    /// A watched key has changed, so the reply is a null array.
    aborted: bool,
    /// Some slot has executed a write of the transaction, or may have.
    may_have_written: bool,
    /// Its client is gone: no reply is kept.
    is_client_gone: bool,
    /// The first error that fails the whole transaction. No further step starts.
    error: Option<Vec<u8>>,
    resp3: bool,
    /// The database that a queued SELECT switches to if the transaction executes.
    pub(crate) database_to_select: Option<Database>,
}

impl Exec {
    /// Plans the steps: one transaction per slot, interrupted by each command that spans slots, for
    /// which `multi_slot_task` builds a task. `local` has the replies that are already known.
    pub(crate) fn new(
        queue: Vec<QueuedCommand>,
        watched: Vec<WatchedKey>,
        local: Vec<QueueIndexAndReply>,
        resp3: bool,
        mut multi_slot_task: impl FnMut(&QueuedCommand) -> Option<Task>,
    ) -> Self {
        let mut replies = vec![Vec::new(); queue.len()];
        let (mut steps, mut info_steps) = (VecDeque::new(), Vec::new());
        let (mut per_slot, mut publishes) = (BTreeMap::<Slot, Vec<usize>>::new(), Vec::new());
        for (position, reply) in local {
            replies[position] = reply;
        }
        for (position, queued) in queue.iter().enumerate() {
            if !replies[position].is_empty() {
                continue;
            }
            if queued.command.flags.contains(Flags::PUBSUB) {
                publishes.push(position);
            } else if let Some(slot) = queued.slot {
                per_slot.entry(slot).or_default().push(position);
            } else if let Some(task) = multi_slot_task(queued) {
                if matches!(task, Task::KeyspaceInfo(_)) {
                    info_steps.push(TransactionStep::MultiSlot(position, Box::new(task)));
                    continue;
                }
                if !per_slot.is_empty() {
                    steps.push_back(TransactionStep::PerSlot(std::mem::take(&mut per_slot)));
                }
                steps.push_back(TransactionStep::MultiSlot(position, Box::new(task)));
            }
        }
        if !per_slot.is_empty() {
            steps.push_back(TransactionStep::PerSlot(per_slot));
        }
        if let Some(&first) = publishes.first() {
            let any_slot = || with_args(&queue[first], |args| slot_of(args.get(1)));
            add_publishes(
                &mut steps,
                publishes,
                watched.first().map_or_else(any_slot, WatchedKey::slot),
            );
        }
        let part_count = steps.iter().map(|step| {
            if let TransactionStep::PerSlot(per_slot) = step { per_slot.len() } else { 1 }
        });
        let part_count = part_count.sum();
        let only_slot = single_slot(&steps, &watched);
        if only_slot.is_none() && !watched.is_empty() {
            steps.push_front(TransactionStep::CheckWatchedKeys);
        }
        // INFO counts keys last: at its queue position it would split an atomic transaction.
        steps.extend(info_steps);
        Self {
            queue,
            watched,
            only_slot,
            steps,
            running_step: None,
            outstanding_answer_count: 0,
            replies,
            part_count,
            aborted: false,
            may_have_written: false,
            is_client_gone: false,
            error: None,
            resp3,
            database_to_select: None,
        }
    }

    /// The client's new database, if the transaction has executed a SELECT.
    pub(crate) fn selected_database(&self) -> Option<Database> {
        self.database_to_select.filter(|_| !self.aborted && self.error.is_none())
    }

    /// Whether any queued command is a write.
    pub(super) fn writes(&self) -> bool {
        self.queue.iter().any(|queued| queued.command.is_write())
    }

    /// The client has disconnected: drops the replies and skips multi-slot reads.
    pub(super) fn on_client_closed(&mut self) {
        self.is_client_gone = true;
        self.replies.fill(Vec::new());
        self.steps.retain(|step| match step {
            TransactionStep::MultiSlot(at, _) => self.queue[*at].command.is_write(),
            _ => true,
        });
        if let Some(split) = self.running_split() {
            split.discard_values();
        }
    }

    /// Renews the work budget for a new turn.
    pub(super) fn begin_turn(&mut self) {
        if let Some(split) = self.running_split() {
            split.reset_turn_key_budget();
        }
    }

    /// Whether the task must be polled in the next turn even if no answer arrives.
    pub(super) fn needs_next_turn(&mut self) -> bool {
        self.running_split().is_some_and(Split::needs_next_turn)
    }

    /// The command that is running now, if it is split into one command per slot.
    fn running_split(&mut self) -> Option<&mut Split> {
        let Some(TransactionStep::MultiSlot(_, task)) = &mut self.running_step else { return None };
        if let Task::Split(split) = &mut **task { Some(split) } else { None }
    }

    pub(super) fn is_done(&self) -> bool {
        let over = self.aborted || self.error.is_some() || self.steps.is_empty();
        over && self.running_step.is_none()
    }

    /// The requests to send now: those of a running multi-slot command, or of the next step once
    /// the current one has finished.
    pub(super) fn poll(&mut self) -> Vec<SlotRequest<'static>> {
        loop {
            if let Some(TransactionStep::MultiSlot(position, task)) = &mut self.running_step {
                let requests = task.poll();
                if !task.is_done() {
                    return requests;
                }
                self.may_have_written |= self.queue[*position].command.is_write();
                self.replies[*position] = task.take_reply(self.resp3);
                self.running_step = None;
            }
            if self.running_step.is_some() || self.is_done() {
                return Vec::new();
            }
            let Some(step) = self.steps.pop_front() else { return Vec::new() };
            let requests = match &step {
                TransactionStep::CheckWatchedKeys => version_requests(&self.watched),
                TransactionStep::PerSlot(per_slot) => self.transaction_requests(per_slot),
                TransactionStep::MultiSlot(..) => Vec::new(),
            };
            let is_multi_slot = matches!(step, TransactionStep::MultiSlot(..));
            self.outstanding_answer_count = requests.len();
            self.running_step = Some(step);
            if !is_multi_slot {
                return requests;
            }
        }
    }

    /// One atomic request for each slot, with that slot's queued commands.
    fn transaction_requests(
        &self,
        per_slot: &BTreeMap<Slot, Vec<usize>>,
    ) -> Vec<SlotRequest<'static>> {
        (0..)
            .zip(per_slot)
            .map(|(part, (slot, positions))| self.transaction_request(part, *slot, positions))
            .collect()
    }

    /// One atomic request with the commands at `positions`. If the whole transaction is in this
    /// slot, the request first checks the watched keys.
    fn transaction_request(
        &self,
        task_part_id: u32,
        slot: Slot,
        positions: &[usize],
    ) -> SlotRequest<'static> {
        let watched = if self.only_slot == Some(slot) { &self.watched[..] } else { &[] };
        let commands = positions.iter().map(|position| &self.queue[*position]);
        SlotRequest { task_part_id, ..unit_request(slot, watched.iter(), commands) }
    }

    /// Handles an answer for the running step. A changed watched key aborts the transaction and an
    /// error fails it, but among several parts an EXECABORT or disk error fails only its slot.
    pub(super) fn on_answer(&mut self, part: u32, answer: &[u8]) {
        match &mut self.running_step {
            Some(TransactionStep::MultiSlot(_, task)) => return task.on_answer(part, answer),
            // A nil reply would make the client retry, and hide the outage.
            Some(TransactionStep::CheckWatchedKeys) if is_error(answer) => {
                self.error.get_or_insert_with(|| answer.to_vec());
            }
            Some(TransactionStep::CheckWatchedKeys) => {
                let version = self.watched[part as usize].version.packed();
                let same = value::integer(answer).is_some_and(|now| now as u64 == version);
                self.aborted |= !same;
            }
            Some(TransactionStep::PerSlot(per_slot)) => {
                let Some(positions) = per_slot.values().nth(part as usize) else { return };
                let writes = positions.iter().any(|at| self.queue[*at].command.is_write());
                if let Some(error) = execabort_reason(answer).filter(|_| self.part_count > 1) {
                    // Other slots may have executed their commands, so only this slot's commands
                    // fail.
                    for position in positions {
                        self.replies[*position].clone_from(&error);
                    }
                    self.refuse_publishes(&error);
                } else if self.part_count > 1
                    && ReplyErrorKind::of(answer) == Some(ReplyErrorKind::Disk)
                {
                    for position in positions {
                        self.replies[*position] = answer.to_vec();
                    }
                    self.refuse_publishes(answer);
                } else if is_error(answer) {
                    let is_refusal =
                        ReplyErrorKind::of(answer).is_some_and(ReplyErrorKind::is_refusal);
                    self.may_have_written |= writes && self.part_count > 1 && !is_refusal;
                    self.error.get_or_insert_with(|| answer.to_vec());
                } else if let Some(items) = value::array_items(answer) {
                    self.may_have_written |= writes;
                    for (position, item) in
                        positions.iter().zip(items).filter(|_| !self.is_client_gone)
                    {
                        self.replies[*position] = item.to_vec();
                    }
                } else {
                    self.aborted = true;
                }
            }
            None => return,
        }
        self.outstanding_answer_count -= 1;
        if self.outstanding_answer_count == 0 {
            self.running_step = None;
        }
    }

    /// A slot has refused its commands, so the messages that would announce them are not sent.
    fn refuse_publishes(&mut self, error: &[u8]) {
        let is_publish = |at: &usize| self.queue[*at].command.flags.contains(Flags::PUBSUB);
        let at = self.steps.iter().position(|step| match step {
            TransactionStep::PerSlot(commands) => commands.values().flatten().all(is_publish),
            _ => false,
        });
        if let Some(TransactionStep::PerSlot(step)) = at.and_then(|at| self.steps.remove(at)) {
            step.into_values().flatten().for_each(|at| self.replies[at] = error.to_vec());
        }
    }

    /// Writes the reply to EXEC: a null array if aborted, else the error or all replies. An error
    /// becomes UNKNOWN if some slot may have written.
    pub(super) fn write(&self, reply: &mut Reply<'_>) {
        if self.aborted {
            return reply.null_array();
        }
        if let Some(error) = &self.error {
            // Any other error lets the client repeat what some slots have executed.
            let is_partial = self.may_have_written
                && ReplyErrorKind::of(error) != Some(ReplyErrorKind::OutcomeUnknown);
            return if is_partial { reply.error(PARTLY_EXECUTED) } else { reply.raw(error) };
        }
        reply.array(self.replies.len());
        self.replies.iter().for_each(|one| reply.raw(one));
    }
}

/// One atomic request that checks the `watched` keys, and then runs the commands.
pub(super) fn unit_request<'a>(
    slot: Slot,
    watched: impl Iterator<Item = &'a WatchedKey> + Clone,
    commands: impl Iterator<Item = &'a QueuedCommand> + Clone,
) -> SlotRequest<'static> {
    // The highest database decides the memory check, and whether every member can read the request.
    let all = commands.clone().map(|it| it.database).chain(watched.clone().map(|it| it.database));
    let database = all.max().unwrap_or_default();
    let (mut body, mut current) = (Vec::new(), database);
    let mut add = |database: Database, bytes: &[u8]| {
        if std::mem::replace(&mut current, database) != database {
            body.extend(encode_command(&[b"IN", database.to_string().as_bytes()]));
        }
        body.extend_from_slice(bytes);
    };
    for WatchedKey { key, database, version } in watched {
        add(*database, &encode_command(&[b"EXPECT", key, version.packed().to_string().as_bytes()]));
    }
    let (kind, is_write) = (RequestKind::Unit, commands.clone().any(|it| it.command.is_write()));
    commands.for_each(|queued| add(queued.database, &queued.encoded_resp));
    SlotRequest { task_part_id: 0, slot, database, kind, is_write, body: body.into() }
}

/// The task for a queued command with keys in several slots. If it is split per slot, its reply is
/// limited to `bytes_max`.
pub(crate) fn multi_key_task(queued: &QueuedCommand, bytes_max: usize) -> Option<Task> {
    let QueuedCommand { command, database, .. } = *queued;
    with_args(queued, |args| {
        Some(if let Place::Split(_, merge) = command.place {
            Task::Split(Split::new(command, merge, database, args, &Lender::default(), bytes_max))
        } else {
            let strategy = CrossSlotStrategy::of(command)?;
            Task::CrossSlot(CrossSlot::new(command, strategy, database, args))
        })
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
    watched.iter().all(|watched| watched.slot() == slot).then_some(slot)
}

/// Parses a queued command, which was complete when it was queued, and passes on its arguments.
pub(crate) fn with_args<R>(queued: &QueuedCommand, use_args: impl FnOnce(&Args<'_>) -> R) -> R {
    let mut spans: Vec<Span> = Vec::new();
    let parsed = piccolo_resp::parse::Parser::new(piccolo_resp::parse::Limits::default()).next(
        &queued.encoded_resp,
        0,
        &mut spans,
    );
    assert!(parsed.is_ok() && !spans.is_empty(), "a queued command is complete");
    use_args(&Args::new(&queued.encoded_resp, &spans))
}

#[cfg(test)]
mod tests {
    use piccolo_command::resolve;
    use piccolo_resp::parse::{Limits, Parser};
    use piccolo_schema::ids::Version;
    use piccolo_schema::key_slot::slot_of;

    use super::*;

    const UNAVAILABLE: &str = "-CLUSTERDOWN no leader. Nothing was changed; try again.\r\n";

    fn incr(key: &[u8]) -> QueuedCommand {
        let (encoded_resp, mut spans) = (encode_command(&[b"INCR", key]), Vec::new());
        Parser::new(Limits::default()).next(&encoded_resp, 0, &mut spans).unwrap();
        let command = resolve(&Args::new(&encoded_resp, &spans)).unwrap();
        let (slot, database) = (Some(slot_of(key)), Database::FIRST);
        QueuedCommand { command, slot, encoded_resp, database, precomputed_reply: Vec::new() }
    }

    /// The reply to EXEC, if its first requests get these answers.
    fn reply(watched: Vec<WatchedKey>, answers: &[&str]) -> String {
        let mut exec = Exec::new(vec![incr(b"a"), incr(b"b")], watched, vec![], false, |_| None);
        assert_eq!(exec.poll().len(), answers.len());
        (0..).zip(answers).for_each(|(part, answer)| exec.on_answer(part, answer.as_bytes()));
        assert!(exec.is_done());
        let mut reply = Vec::new();
        exec.write(&mut Reply::new(&mut reply, false));
        String::from_utf8(reply).unwrap()
    }

    #[test]
    fn a_watched_key_that_cannot_be_checked_fails_exec_with_the_error() {
        let key =
            WatchedKey { key: b"k".into(), database: Database::FIRST, version: Version::ZERO };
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
