//! The coordinator of a transaction across slots: it executes the commands under locks, commits in
//! two phases, and starts again after a conflict. It runs at the client's shard, or at a leader to
//! which the transaction was submitted.
//!
//! | part | what it does |
//! |---|---|
//! | [`retries`] | makes attempts until one commits: start here |
//! | [`single`], [`batch`] | what they run: one transaction, or several that commit as one |
//! | [`execution`], [`commit`] | each attempt runs its commands, and then confirms and commits |
//! | [`attempt`] | the steps that take locks, and those of the two-phase commit |
//! | [`submit`], [`group_commit`] | the batches of a hot slot: at the sender, and at its leader |
//! | [`forwarded`] | the transactions of other nodes' clients, if this node leads all their slots |
//! | [`submission`], [`queues`] | a submitted transaction; those that wait or run in this shard |
//! | [`pipelined`] | the batches of one connection |
//! | [`passes`] | runs scripts on guessed replies, so that their calls share rounds |
//! | [`permission`] | checks that no administrator has stopped the client meanwhile |
//! | [`commands`] | splits a command or a script into commands on single slots |
//! | [`empty_keys`] | spares a pop or a read of many streams the locks of its empty keys |
//! | [`executed`] | the replies and the Pub/Sub messages of an attempt |
//! | [`on_copies`] | runs many commands on few keys at the coordinator |
//! | [`time`] | the time at which all slots run an attempt |
//! | [`values`] | reads and writes values, in pages if they are large |
//! | [`resolution`] | finishes or aborts an attempt with intents, also without its coordinator |

pub(crate) mod attempt;
pub(super) mod batch;
mod commands;
mod commit;
mod empty_keys;
mod executed;
mod execution;
pub(crate) mod forwarded;
mod group_commit;
pub(super) mod on_copies;
mod passes;
mod permission;
pub(super) mod pipelined;
pub(crate) mod queues;
pub(crate) mod resolution;
pub(super) mod retries;
mod single;
mod submission;
pub(crate) mod submit;
mod time;
mod values;

use std::collections::BTreeMap;
use std::sync::Arc;

use piccolo_command::cross_slot::{self, CrossSlotPlan};
use piccolo_command::script::gauges::ScriptOrigin;
use piccolo_command::script::{Caller, CrossSlotScripts};
use piccolo_command::spec::Flags;
use piccolo_resp::value;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::locator::Locator;
use piccolo_store::KeyHasher;
use piccolo_store::keyspace::EventClasses;
use piccolo_store::keyspace::settings::CommandSettings;

use super::dispatch::{coordinator, coordinator_as};
use super::exec::{QueueIndexAndReply, unit_request};
use super::member::Member;
use super::queue::{QueuedCommand, WatchedKey, exec_task};
use crate::shard::features::keyspace::sweep::SweepSettings;
use crate::shard::features::users::authority::Authority;
use crate::shard::protocol::SlotRequest;
use crate::shard::protocol::failure::{Cause, Failure, ReplyResult, into_reply};
use crate::shard::protocol::step::AttemptIds;
use crate::shard::runtime::task::{OnDisconnect, Task};
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::transport::ConnectionId;
use crate::stats::gauge::Gauge;
use crate::stats::transactions::TransactionGauges;
use retries::EarlierAttempts;

pub(crate) const REPLIES_TOO_LONG_ERROR: &str = "LIMIT the replies of the transaction exceed the \
    memory for clients. Nothing was changed; read less at once.";

/// Runs one transaction across slots, with locks, two-phase commit and retries.
#[derive(Debug)]
pub(crate) struct Coordinator {
    pub(crate) ids: AttemptIds,
    pub(crate) gauges: Arc<TransactionGauges>,
    /// The shard's handle for running Lua scripts whose keys are in several slots.
    pub(crate) scripts: CrossSlotScripts,
    /// The settings for commands on all slots, such as KEYS and FLUSHDB.
    pub(crate) sweeps: SweepSettings,
    pub(crate) hasher: KeyHasher,
    pub(crate) locator: Locator,
    /// The limit for the reply to one command.
    pub(crate) reply_bytes_max: usize,
    pub(crate) command_settings: CommandSettings,
    /// The keyspace events that are on.
    pub(crate) event_classes: EventClasses,
    pub(crate) resp3: bool,
    /// The keys that scripts read are tracked for the client.
    pub(crate) tracks_reads: bool,
    /// The client's reply waits until every slot has applied the writes. Locks hide the old values
    /// from commands, but not from the client's own cache or from the key counts of INFO.
    pub(crate) awaits_apply: bool,
    pub(crate) client: ConnectionId,
    /// The login under which the commands were admitted. Without it, they are not checked again.
    pub(crate) authority: Option<Authority>,
    /// A change of permissions has restarted the transaction. Further changes wait for the running
    /// attempt, or else a series of them could keep it from ever committing.
    pub(crate) has_restarted: bool,
    /// Set if another node has forwarded the transaction.
    pub(crate) forwarded: Option<forwarded::Deadlines>,
}

/// The commands of a transaction that need keys.
pub(super) struct Program<'a> {
    pub(super) commands: Vec<&'a QueuedCommand>,
    pub(super) watched: &'a [WatchedKey],
    /// Otherwise it is one command or script.
    is_exec: bool,
}

impl<'a> Program<'a> {
    fn of(Member { commands, watched, is_bare, .. }: &'a Member) -> Self {
        Self { commands: commands.iter().collect(), watched, is_exec: !is_bare }
    }

    fn script(&self) -> Option<&'a QueuedCommand> {
        self.scripts().next()
    }

    fn scripts(&self) -> impl Iterator<Item = &'a QueuedCommand> {
        self.commands.iter().copied().filter(|queued| queued.is_script())
    }

    fn calls_function(&self) -> bool {
        self.commands.iter().any(|queued| queued.command.calls_function())
    }

    /// Whether it has more than one command or watched key.
    fn has_several_parts(&self) -> bool {
        self.commands.len() + self.watched.len() > 1
    }

    /// The request that sends all of it to one slot.
    fn request(&self, slot: Slot) -> SlotRequest<'a> {
        if self.is_exec {
            unit_request(slot, self.watched.iter(), self.commands.iter().copied())
        } else {
            command_request(self.commands[0], slot)
        }
    }

    /// The reply to the client, from the reply of each command.
    fn reply(&self, mut replies: Vec<Vec<u8>>) -> ReplyResult {
        if self.is_exec {
            Ok(batch::exec_reply(replies.iter()))
        } else {
            Cause::Command.result(replies.swap_remove(0))
        }
    }
}

impl Coordinator {
    /// The coordinator for the running task, which has no client.
    fn without_client() -> Self {
        with_shard(|shard| {
            let no_client = shard.tasks().running.0;
            coordinator(shard, no_client)
        })
    }

    /// The coordinator for a submitted transaction, with the permissions that its scripts carry.
    /// `None` if this node cannot read them.
    fn for_member(member: &Member, resp3: bool) -> Option<Self> {
        let script = Program::of(member).script();
        with_shard(|shard| {
            let caller = match script {
                Some(script) => script.with_args(|args| shard.slots.scripts.caller_of(args))?,
                None => Caller::default(),
            };
            let no_client = shard.tasks().running.0;
            let mut coordinator = Self { resp3, ..coordinator_as(shard, no_client, caller) };
            coordinator.scripts.origin = ScriptOrigin::Batch;
            Some(coordinator)
        })
    }

    fn is_forwarded(&self) -> bool {
        self.forwarded.is_some()
    }

    /// Only the client's shard counts the outcome of a transaction.
    fn count_outcome(&self, outcome: &Gauge) {
        outcome.add((!self.is_forwarded()).into());
    }

    /// Runs one command or script. If it has a slot, it is first tried there.
    pub(crate) fn run_command(self, queued: QueuedCommand) -> Task {
        Task::new(OnDisconnect::Continue, async move { self.execute_command(queued).await })
    }

    /// The work of [`Self::run_command`], for a caller that is a task already.
    pub(crate) async fn execute_command(&self, queued: QueuedCommand) -> ReplyResult {
        let program = Program { commands: vec![&queued], watched: &[], is_exec: false };
        program.reply(self.execute(&program, EarlierAttempts::default()).await?)
    }

    /// Runs EXEC. `known` has the replies that need no slot, and `info` the tasks of INFO commands,
    /// which run after the commit.
    pub(crate) fn run_exec(
        mut self,
        queue: Vec<QueuedCommand>,
        watched: Vec<WatchedKey>,
        known: Vec<QueueIndexAndReply>,
        info: BTreeMap<usize, Task>,
        database_to_select: Option<Database>,
    ) -> Task {
        self.awaits_apply |= !info.is_empty();
        exec_task(OnDisconnect::Continue, database_to_select, || async move {
            let mut replies = BTreeMap::from_iter(known);
            let is_open = |at: &usize| !replies.contains_key(at) && !info.contains_key(at);
            let positions: Vec<usize> = (0..queue.len()).filter(is_open).collect();
            let commands = positions.iter().map(|at| &queue[*at]).collect();
            let program = Program { commands, watched: &watched, is_exec: true };
            let executed = self.execute(&program, EarlierAttempts::default()).await?;
            replies.extend(positions.into_iter().zip(executed));
            for (position, task) in info {
                replies.insert(position, into_reply(task.run().await));
            }
            Ok(batch::exec_reply(replies.into_values()))
        })
    }
}

/// Whether a queued command has the Pub/Sub flag, as PUBLISH and SPUBLISH do.
pub(super) fn is_publish(queued: &QueuedCommand) -> bool {
    queued.command.flags.contains(Flags::PUBSUB)
}

/// The slot of a command's keys, unless it is known to need others too.
pub(crate) fn only_slot(locator: &Locator, queued: &QueuedCommand) -> Option<Slot> {
    let QueuedCommand { command, database, slot, .. } = *queued;
    slot.filter(|_| {
        command.cross_slot() != Some(CrossSlotPlan::Sort)
            || !queued
                .with_args(|args| cross_slot::sorts_across_slots(locator, command, args, database))
    })
}

/// The one slot of all these commands and watched keys; `None` if they have none, or several.
pub(crate) fn shared_slot<'a>(
    locator: &Locator,
    commands: impl Iterator<Item = &'a QueuedCommand>,
    watched: &[WatchedKey],
) -> Option<Slot> {
    let mut slots = commands
        .map(|queued| only_slot(locator, queued))
        .chain(watched.iter().map(|key| Some(key.slot)));
    slots.next()?.filter(|slot| slots.all(|other| other == Some(*slot)))
}

/// Whether a command runs in one slot, and is no script.
pub(crate) fn is_single_slot_command(locator: &Locator, queued: &QueuedCommand) -> bool {
    only_slot(locator, queued).is_some() && !queued.is_script()
}

/// The request that runs one queued command in `slot`.
fn command_request(queued: &QueuedCommand, slot: Slot) -> SlotRequest<'_> {
    let body = queued.encoded_resp[..].into();
    SlotRequest::command(slot, queued.database, queued.command.is_write(), body)
}

/// The reply to each command of a transaction, unless it was discarded.
fn split_exec_reply(reply: &[u8]) -> Result<Vec<Vec<u8>>, Failure> {
    let items = value::array_items(reply).ok_or_else(|| Failure::of_transaction(reply))?;
    Ok(items.map(<[u8]>::to_vec).collect())
}
