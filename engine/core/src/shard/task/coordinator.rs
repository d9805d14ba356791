//! The coordinator of a transaction across slots. It runs at the client's shard: it executes the
//! commands under locks, commits in two phases, and starts again after a conflict.
//!
//! | part | what it does |
//! |---|---|
//! | [`attempt`] | the locks and the commit of one attempt |
//! | [`commands`] | splits a command or a script into commands on single slots |
//! | [`resolution`] | finishes an attempt after its commit point, also without its coordinator |

mod attempt;
mod commands;
pub(super) mod resolution;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use piccolo_command::pubsub::{Message, TopicKind};
use piccolo_command::run::execabort_error;
use piccolo_command::script::CrossSlotScripts;
use piccolo_command::spec::Flags;
use piccolo_command::{Place, ReplyErrorKind, cross_slot};
use piccolo_resp::{Reply, value};
use piccolo_schema::database::Database;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::key_slot::slot_of;
use piccolo_schema::link::RequestKind;
use piccolo_store::KeyHasher;

use super::coroutine::{Coroutine, Io};
use super::exec::{Exec, QueueIndexAndReply, unit_request, with_args};
use super::slot_request::{SlotRequest, encode_command, is_error};
use super::step::{AttemptId, Commands, NEEDS_OTHER_SLOTS, ReplyFormat, RunMode, Step};
use super::sweep::SweepSettings;
use super::{PerSlot, QueuedCommand, Task, WatchedKey};
use crate::stats::transactions::{TransactionGauges, increment};
use attempt::{Attempt, Failure};
use commands::Call;

/// How long a transaction is repeated after a failure. A failover takes less.
const FAILURE_RETRY_TIME_MAX: Duration = Duration::from_secs(5);
/// How long a transaction is repeated after conflicts, each of which brings it closer to its end.
const CONFLICT_RETRY_TIME_MAX: Duration = Duration::from_secs(30);

const NOT_LOCKED_ERROR: &str = "CLUSTERDOWN the transaction could not lock its keys in time: a slot \
    has no leader, or other transactions hold its keys. Nothing was changed; try again.";
const UNPUBLISHED_ERROR: &str =
    "UNKNOWN the script was executed, but its messages may not have been published";

/// Gives the attempts of one shard their ids.
#[derive(Clone, Debug)]
pub(crate) struct AttemptIds {
    node: NodeId,
    shard: u16,
    last_number: Arc<AtomicU64>,
}

impl AttemptIds {
    pub(crate) fn new(node: NodeId, shard: u16) -> Self {
        Self { node, shard, last_number: Arc::default() }
    }

    fn next(&self) -> AttemptId {
        AttemptId::new(self.node, self.shard, self.last_number.fetch_add(1, Ordering::Relaxed))
    }
}

/// What one transaction needs of its shard.
#[derive(Debug)]
pub(crate) struct Coordinator {
    pub(crate) ids: AttemptIds,
    pub(crate) gauges: Arc<TransactionGauges>,
    pub(crate) scripts: CrossSlotScripts,
    pub(crate) sweeps: SweepSettings,
    pub(crate) hasher: KeyHasher,
    /// The limit for the reply to one command.
    pub(crate) reply_bytes_max: usize,
    pub(crate) resp3: bool,
}

/// The commands of a transaction that need keys.
struct Program<'a> {
    commands: Vec<&'a QueuedCommand>,
    watched: &'a [WatchedKey],
}

/// The result of a transaction that has committed.
struct Executed {
    /// One for each command.
    replies: Vec<Vec<u8>>,
    /// What its scripts have published.
    messages: Vec<Message>,
}

impl Coordinator {
    /// Runs one command or script. If it has a slot, it is first tried there.
    pub(crate) fn run_command(self, queued: QueuedCommand) -> Coroutine {
        Coroutine::new(|io| async move {
            if let Some(slot) = only_slot(&queued) {
                let answer = self.try_in_slot(&io, command_request(&queued, slot)).await;
                if answer != NEEDS_OTHER_SLOTS {
                    return answer;
                }
            }
            let program = Program { commands: vec![&queued], watched: &[] };
            match self.execute(&io, &program).await {
                Ok(mut replies) => replies.swap_remove(0),
                Err(reply) => reply,
            }
        })
    }

    /// Runs EXEC. `known` has the replies that need no slot, and `info` the tasks of INFO commands,
    /// which run after the commit as PUBLISH does.
    pub(crate) fn run_exec(
        self,
        queue: Vec<QueuedCommand>,
        watched: Vec<WatchedKey>,
        mut known: Vec<QueueIndexAndReply>,
        mut info: BTreeMap<usize, Task>,
    ) -> Coroutine {
        Coroutine::new(|io| async move {
            let mut positions: BTreeSet<usize> = (0..queue.len())
                .filter(|at| !queue[*at].command.flags.contains(Flags::PUBSUB))
                .collect();
            for position in known.iter().map(|(at, _)| at).chain(info.keys()) {
                positions.remove(position);
            }
            let commands = positions.iter().map(|at| &queue[*at]).collect();
            match self.execute_queue(&io, &Program { commands, watched: &watched }).await {
                Ok(replies) => known.extend(positions.into_iter().zip(replies)),
                Err(reply) => return reply,
            }
            let next_info = |_: &QueuedCommand| Some(info.pop_first()?.1);
            let rest = Exec::new(queue, Vec::new(), known, self.resp3, next_info).after_commit();
            let mut rest = Task::Exec(rest);
            while let Some(requests) = io.next_requests_of(&mut rest).await {
                let parts: Vec<u32> = requests.iter().map(|it| it.task_part_id).collect();
                let answers = io.send_all(requests).await;
                parts.into_iter().zip(answers).for_each(|(part, it)| rest.on_answer(part, &it));
            }
            rest.take_reply(self.resp3)
        })
    }

    /// The reply of each command, or the reply to an EXEC that has executed none.
    async fn execute_queue(&self, io: &Io, program: &Program<'_>) -> Result<Vec<Vec<u8>>, Vec<u8>> {
        let watched_slots = program.watched.iter().map(|key| Some(key.slot()));
        let mut slots = program.commands.iter().map(|it| only_slot(it)).chain(watched_slots);
        if let Some(Some(slot)) = slots.next()
            && slots.all(|other| other == Some(slot))
        {
            let request =
                unit_request(slot, program.watched.iter(), program.commands.iter().copied());
            let answer = self.try_in_slot(io, request).await;
            if answer != NEEDS_OTHER_SLOTS {
                return split_array(&answer).ok_or(answer);
            }
        }
        self.execute(io, program).await.map_err(|reply| match ReplyErrorKind::of(&reply) {
            Some(ReplyErrorKind::OutOfMemory | ReplyErrorKind::Other) => {
                error_reply(&execabort_error(&String::from_utf8_lossy(reply[1..].trim_ascii_end())))
            }
            _ => reply,
        })
    }

    async fn try_in_slot(&self, io: &Io, request: SlotRequest<'_>) -> Vec<u8> {
        let format = ReplyFormat { resp3: self.resp3, is_for_script: false };
        let step = Step::Try(Commands { kind: request.kind, format, body: &request.body });
        let is_write = request.is_write;
        io.send(SlotRequest { is_write, ..step.to(request.slot, request.database) }).await
    }

    /// Makes attempts until one commits, and returns the reply of each command. After a conflict,
    /// the next attempt first waits for the slots in which it has found locks.
    async fn execute(&self, io: &Io, program: &Program<'_>) -> Result<Vec<Vec<u8>>, Vec<u8>> {
        let (started_at, mut contended_slots) = (io.now().moment, BTreeSet::new());
        loop {
            let mut attempt = Attempt::new(io, self.ids.next());
            let failure = match self.make_attempt(&mut attempt, &contended_slots, program).await {
                Ok(Executed { replies, messages }) => {
                    increment(&self.gauges.committed);
                    return publish(io, messages).await.map(|()| replies);
                }
                Err(failure) => failure,
            };
            let elapsed = io.now().moment.since(started_at);
            let reply = match failure {
                Failure::Unknown(reply) => {
                    increment(&self.gauges.unknown);
                    return Err(reply);
                }
                Failure::Conflict(slots) if elapsed < CONFLICT_RETRY_TIME_MAX => {
                    increment(&self.gauges.conflict_retries);
                    contended_slots.extend(slots);
                    attempt.abort().await;
                    continue;
                }
                Failure::Lost if elapsed < FAILURE_RETRY_TIME_MAX => {
                    increment(&self.gauges.lost_lock_retries);
                    attempt.abort().await;
                    io.yield_turn().await;
                    continue;
                }
                Failure::Conflict(_) | Failure::Lost => error_reply(NOT_LOCKED_ERROR),
                Failure::Refused(reply) => reply,
            };
            increment(&self.gauges.aborted);
            attempt.abort_in_background();
            return Err(reply);
        }
    }

    /// Executes and commits the program. Consecutive commands on single slots are sent at once, and
    /// the watched keys are checked with the first of them.
    async fn make_attempt(
        &self,
        attempt: &mut Attempt<'_>,
        contended_slots: &BTreeSet<Slot>,
        program: &Program<'_>,
    ) -> Result<Executed, Failure> {
        attempt.wait_for_slots(contended_slots).await?;
        let mut executed = Executed { replies: Vec::new(), messages: Vec::new() };
        let (mut rest, mut watched) = (&program.commands[..], program.watched);
        let format = ReplyFormat { resp3: self.resp3, is_for_script: false };
        loop {
            let simple;
            (simple, rest) = rest.split_at(rest.iter().take_while(|it| is_simple(it)).count());
            let per_slot = PerSlot::new(std::mem::take(&mut watched), simple);
            let answers = attempt.run(per_slot.requests(), RunMode::Keep, format).await?;
            let replies = per_slot.replies(&answers).map_err(|it| Failure::Refused(it.to_vec()))?;
            executed.replies.extend(replies.into_iter().map(<[u8]>::to_vec));
            let Some(queued) = rest.split_off_first() else { break };
            let (command, database) = (queued.command, queued.database);
            let args = with_args(queued, |args| args.owned(&Default::default()));
            let mut call =
                Call { coordinator: self, attempt, command, args: args.args(), database, format };
            executed.replies.push(match command.place {
                Place::Script(_) => call.run_script(&mut executed.messages).await?,
                _ => call.run().await?,
            });
        }
        attempt.commit().await?;
        Ok(executed)
    }
}

/// The slot of a command's keys, unless it is known to need others too.
pub(crate) fn only_slot(queued: &QueuedCommand) -> Option<Slot> {
    let QueuedCommand { command, database, slot, .. } = *queued;
    slot.filter(|_| {
        command.cross_slot().is_none()
            || !with_args(queued, |it| cross_slot::has_pattern_in_other_slot(command, it, database))
    })
}

/// Whether a command runs in one slot, and is no script.
pub(crate) fn is_simple(queued: &QueuedCommand) -> bool {
    only_slot(queued).is_some() && !matches!(queued.command.place, Place::Script(_))
}

fn command_request(queued: &QueuedCommand, slot: Slot) -> SlotRequest<'_> {
    let (kind, is_write) = (RequestKind::Command, queued.command.is_write());
    let (database, body) = (queued.database, queued.encoded_resp[..].into());
    SlotRequest { task_part_id: 0, slot, database, kind, is_write, body }
}

/// Publishes the messages of scripts, in order.
async fn publish(io: &Io, messages: Vec<Message>) -> Result<(), Vec<u8>> {
    let Some(slot) = messages.first().map(|first| slot_of(&first.channel)) else { return Ok(()) };
    let encode = |Message { kind, channel, payload, .. }| {
        let name: &[u8] = if kind == TopicKind::ShardChannel { b"SPUBLISH" } else { b"PUBLISH" };
        encode_command(&[name, &channel, &payload])
    };
    let body = messages.into_iter().flat_map(encode).collect::<Vec<u8>>().into();
    let (database, kind) = (Database::FIRST, RequestKind::Unit);
    let request = SlotRequest { task_part_id: 0, slot, database, kind, is_write: true, body };
    if is_error(&io.send(request).await) { Err(error_reply(UNPUBLISHED_ERROR)) } else { Ok(()) }
}

fn split_array(array: &[u8]) -> Option<Vec<Vec<u8>>> {
    Some(value::array_items(array)?.map(<[u8]>::to_vec).collect())
}

fn write_reply(resp3: bool, write: impl FnOnce(&mut Reply<'_>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    write(&mut Reply::new(&mut bytes, resp3));
    bytes
}

fn error_reply(text: &str) -> Vec<u8> {
    write_reply(false, |reply| reply.error(text))
}
