//! Tasks: scatter-gather state machines that build one reply from the answers of several slots.
//!
//! A task never blocks. The caller polls it for requests ([`Task::poll`]), passes it each answer
//! ([`Task::on_answer`]), and takes the reply once it is done.

mod broadcast;
mod coordinator;
mod coroutine;
mod cross_slot;
mod cursor;
mod empty_slots;
mod exec;
mod gather;
mod keyspace_info;
pub(crate) mod libraries;
pub(crate) mod migrate;
mod per_slot;
mod script_texts;
mod slot_query;
mod slot_request;
mod split;
pub(crate) mod step;
mod sweep;
mod transaction;

pub(crate) use broadcast::{AnswerMergeFormat, broadcast_task};
pub(crate) use coordinator::resolution::Unresolved;
pub(crate) use coordinator::{
    AttemptIds, Coordinator, is_single_slot_command, only_slot, shared_slot,
};
pub(crate) use coroutine::{Event, OnDisconnect, Progress, ReadKeys, ShardCall};
pub(crate) use cross_slot::cross_slot_task;
pub(crate) use empty_slots::{EmptySlotSearch, SweepAccess};
pub(crate) use exec::{Exec, QueueIndexAndReply, multi_key_task, with_args};
pub(crate) use keyspace_info::{KEY_COUNT_LEADER_TIMEOUT, KeyCounts, KeyspaceInfo};
pub(crate) use per_slot::PerSlot;
pub(crate) use script_texts::{ScriptSourceOperation, fetch_script_task};
pub(crate) use slot_query::{SlotQuery, SlotQueryKind};
pub(crate) use slot_request::SlotRequest;
pub(crate) use slot_request::encode_command;
pub(crate) use split::Split;
pub(crate) use sweep::{
    FLUSH_ALL_REQUEST, FLUSH_DATABASE_REQUEST, Sweep, SweepKind, SweepSettings,
};
pub(crate) use transaction::{
    QueuedCommand, TRANSACTION_BYTES_MAX, Transaction, WATCHED_KEY_OVERHEAD_BYTES, WatchList,
    WatchedKey, watch_task,
};

use piccolo_schema::time::Now;

use coroutine::{Coroutine, Io};

/// A command whose reply is being built from several answers.
#[derive(Debug)]
pub(crate) enum Task {
    /// A multi-key command such as MGET, split into one command per slot.
    Split(Split),
    /// An `async` function.
    Coroutine(Coroutine),
}

#[expect(non_snake_case, reason = "callers spell these as the variants that they were")]
impl Task {
    pub(crate) fn SlotQuery(query: SlotQuery) -> Self {
        query.into_task()
    }

    pub(crate) fn KeyspaceInfo(info: KeyspaceInfo) -> Self {
        info.into_task()
    }

    pub(crate) fn Sweep(sweep: Sweep) -> Self {
        sweep.into_task()
    }

    pub(crate) fn CrossSlot(task: Self) -> Self {
        task
    }
}

pub(crate) struct CrossSlot;

impl CrossSlot {
    #[expect(clippy::new_ret_no_self, reason = "callers wrap the result in `Task::CrossSlot`")]
    pub(crate) fn new(
        command: &'static piccolo_command::Command,
        how: piccolo_command::combine::gathering::CrossSlotStrategy,
        database: piccolo_schema::database::Database,
        args: &piccolo_resp::Args<'_>,
    ) -> Task {
        cross_slot_task(command, how, database, args)
    }
}

impl Task {
    fn new<F>(on_disconnect: OnDisconnect, start: impl FnOnce(Io) -> F) -> Self
    where
        F: Future<Output = Vec<u8>> + Send + 'static,
    {
        Self::Coroutine(Coroutine::new(on_disconnect, start))
    }

    pub(crate) fn on_disconnect(&self) -> OnDisconnect {
        match self {
            Self::Coroutine(coroutine) => coroutine.on_disconnect(),
            _ => OnDisconnect::continue_if(self.writes()),
        }
    }

    /// Passes `events` to the task, and runs it until it waits or ends.
    pub(crate) fn resume(
        &mut self,
        events: impl IntoIterator<Item = Event>,
        now: Now,
        resp3: bool,
    ) -> Progress {
        if let Self::Coroutine(coroutine) = self {
            return coroutine.resume(events, now, resp3);
        }
        for event in events {
            match event {
                Event::Answer(part, answer) => self.on_answer(part, &answer),
                Event::Turn => self.begin_turn(),
                Event::Disconnect => self.on_client_closed(),
            }
        }
        Progress {
            requests: self.poll(),
            shard_calls: Vec::new(),
            needs_next_turn: self.needs_next_turn(),
            drops_answers: !self.keeps_answers(),
            reply: self.is_done().then(|| self.take_reply(resp3)),
        }
    }

    /// The requests to send now. Empty while the task waits for answers.
    pub(crate) fn poll(&mut self) -> Vec<SlotRequest<'static>> {
        match self {
            Self::Split(split) => split.poll(),
            Self::Coroutine(_) => unreachable!("a coroutine is resumed"),
        }
    }

    /// Renews the task's work budget for a new turn.
    pub(crate) fn begin_turn(&mut self) {
        match self {
            Self::Split(split) => split.reset_turn_key_budget(),
            _ => {}
        }
    }

    /// Whether the task has used up this turn's budget and must be polled in the next turn, even if
    /// no answer arrives. Returns true once per turn.
    pub(crate) fn needs_next_turn(&mut self) -> bool {
        match self {
            Self::Split(split) => split.needs_next_turn(),
            _ => false,
        }
    }

    /// Whether the task changes entries.
    pub(crate) fn writes(&self) -> bool {
        match self {
            Self::Split(split) => split.writes(),
            _ => false,
        }
    }

    /// The client has disconnected, so the reply is not needed.
    pub(crate) fn on_client_closed(&mut self) {
        if let Self::Split(split) = self {
            split.discard_values();
        }
    }

    /// Whether the task keeps the answers that it has received: false for a split command whose
    /// reply is over its limit.
    pub(crate) fn keeps_answers(&self) -> bool {
        match self {
            Self::Split(split) => !split.is_reply_too_long(),
            _ => true,
        }
    }

    /// Handles the answer to one of the task's requests.
    pub(crate) fn on_answer(&mut self, part: u32, answer: &[u8]) {
        match self {
            Self::Split(split) => split.on_answer(part, answer),
            Self::Coroutine(_) => unreachable!("a coroutine is resumed"),
        }
    }

    /// Whether the reply is known.
    pub(crate) fn is_done(&self) -> bool {
        match self {
            Self::Split(split) => split.is_done(),
            Self::Coroutine(_) => unreachable!("a coroutine is resumed"),
        }
    }

    /// Takes the reply. The task must be done.
    pub(crate) fn take_reply(&mut self, resp3: bool) -> Vec<u8> {
        match self {
            // Avoid a copy: this reply may take most of the available memory.
            Self::Split(split) => split.take_reply(resp3),
            Self::Coroutine(_) => unreachable!("a coroutine is resumed"),
        }
    }
}
