//! The messages of a transaction across slots: the *steps* that its coordinator sends to slots, and
//! their answers. `docs/internals/two-phase-commit.md` explains the protocol.
//!
//! A step is one internal command, `TXN.STEP` or `TXN.WRITE`. The commands that it runs follow it
//! in the same request. `Replace`, and `Submit` in a sequence, are Cap'n Proto types.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use piccolo_command::footprint::Footprint;
use piccolo_resp::reply::bulk_bytes;
use piccolo_resp::{Reply, value};
use piccolo_schema::database::Database;
use piccolo_schema::ids::{Era, NodeId, Slot, Term};
use piccolo_schema::link::RequestKind;
use piccolo_schema::shard_message::batch_step::{BatchStep, Call, Replace, SubmitInSequence};
use piccolo_schema::time::UnixMillis;
use smallvec::{SmallVec, smallvec};

use super::failure::{Failure, ReplyResult};
use super::fields::Leadership;
use super::internal;
use super::slot_request::SlotRequest;

/// Identifies one attempt of a transaction in the whole cluster, for all time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct AttemptId(pub(crate) [u8; 26]);

impl AttemptId {
    pub(crate) fn new(node: NodeId, shard: u16, number: u64) -> Self {
        let mut id = [0; 26];
        id[..16].copy_from_slice(&node.0.to_le_bytes());
        id[16..18].copy_from_slice(&shard.to_le_bytes());
        id[18..].copy_from_slice(&number.to_le_bytes());
        Self(id)
    }

    /// The node of its coordinator.
    pub(crate) fn node(self) -> NodeId {
        NodeId(u128::from_le_bytes(*self.0.first_chunk().expect("the id starts with the node")))
    }
}

/// Gives the attempts of one shard their ids.
#[derive(Clone, Debug)]
pub(crate) struct AttemptIds {
    node: NodeId,
    shard: u16,
    /// The number that the next attempt gets. All clones share it.
    last_number: Arc<AtomicU64>,
}

impl AttemptIds {
    pub(crate) fn new(node: NodeId, shard: u16) -> Self {
        Self { node, shard, last_number: Arc::default() }
    }

    pub(crate) fn next(&self) -> AttemptId {
        AttemptId::new(self.node, self.shard, self.last_number.fetch_add(1, Ordering::Relaxed))
    }
}

/// Commands for one slot, and the form of their reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Commands<'a> {
    /// Whether `body` is one client command, an atomic group of them, or an internal command.
    pub(crate) kind: RequestKind,
    pub(crate) format: ReplyFormat,
    /// The commands, encoded in RESP.
    pub(crate) body: &'a [u8],
    pub(crate) condition: Condition,
}

impl<'a> Commands<'a> {
    pub(crate) fn of_call(&Call { body, options, .. }: &Call<'a>) -> Self {
        let format = ReplyFormat { resp3: options.resp3, is_for_script: options.is_for_script };
        Self { kind: client_kind(options.is_unit), format, body, condition: Condition::Always }
    }

    pub(crate) fn footprint(&self) -> Footprint<'a> {
        Footprint::of(self.kind, self.body)
    }
}

fn client_kind(is_unit: bool) -> RequestKind {
    if is_unit { RequestKind::Unit } else { RequestKind::Command }
}

/// When a leader executes [`Commands`]. Otherwise it answers `Skipped`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Condition {
    Always,
    /// For a `Run`: no client is blocked on keys of only this slot.
    NoBlockedClient,
    /// For a `Try` or `Submit`: this leader has executed all earlier steps of the sequence.
    InSequence(SequencePosition),
}

/// The place of a step among several that are sent at once, and must take effect in order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SequencePosition {
    pub(crate) id: AttemptId,
    pub(crate) index: u32,
    pub(crate) count: u32,
}

impl SequencePosition {
    fn encode_submission(self, &Commands { kind, format, body, .. }: &Commands<'_>) -> Vec<u8> {
        let Self { id: AttemptId(sequence), index, count } = self;
        let (is_unit, resp3) = (kind == RequestKind::Unit, format.resp3);
        SubmitInSequence { sequence, index, count, body, is_unit, resp3 }.encode()
    }
}

/// How a reply is encoded: in which RESP version, and whether for a script or a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct ReplyFormat {
    pub(crate) resp3: bool,
    /// The reply goes to a Lua script that called the command, not to a client.
    pub(crate) is_for_script: bool,
}

impl ReplyFormat {
    /// A writer of such a reply.
    pub(crate) fn writer(self, bytes: &mut Vec<u8>) -> Reply<'_> {
        let reply = Reply::new(bytes, self.resp3);
        if self.is_for_script { reply.for_script() } else { reply }
    }
}

/// What a slot does about the commands of a [`Step::Run`]. They always see the attempt's writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RunMode {
    /// Locks their keys, and keeps their writes for the commit.
    Keep,
    /// Locks their keys, and discards their writes.
    DryRun,
    /// Locks nothing. For KEYS and SCAN, which would lock every slot.
    Unlocked,
}

/// The commands of one [`Step::Run`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Run<'a> {
    pub(crate) id: AttemptId,
    /// The position of this step among the attempt's steps in the slot, from 0.
    pub(crate) number: u32,
    pub(crate) mode: RunMode,
    /// They run even if memory is full, as those of a script do once it has written.
    pub(crate) ignores_memory: bool,
    /// The attempt's time. With it, a [`TimeReport`] follows the reply. Without it, the slot uses
    /// the time of the attempt's first step there.
    pub(crate) time: Option<UnixMillis>,
    pub(crate) commands: Commands<'a>,
}

/// What a slot tells a coordinator that has chosen the time of a [`Run`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct TimeReport {
    /// The leader's clock, up to which it may have deleted expired keys.
    pub(crate) clock: UnixMillis,
    /// Nothing that the step has found alive expires earlier.
    pub(crate) next_expiry: UnixMillis,
    /// Nothing that the step has found expired expires later.
    pub(crate) last_expiry: UnixMillis,
}

impl TimeReport {
    pub(crate) const NO_EXPIRY: UnixMillis = UnixMillis(u64::MAX);

    pub(crate) fn append_to(self, answer: &mut Vec<u8>) {
        answer.extend_from_slice(
            [self.clock.0, self.next_expiry.0, self.last_expiry.0]
                .map(u64::to_le_bytes)
                .as_flattened(),
        );
    }

    /// Removes the report from the end of an answer.
    pub(crate) fn take_from(answer: &mut Vec<u8>) -> Option<Self> {
        let (rest, last_expiry) = answer.split_last_chunk()?;
        let (rest, next_expiry) = rest.split_last_chunk()?;
        let (rest, clock) = rest.split_last_chunk()?;
        let [clock, next_expiry, last_expiry] =
            [*clock, *next_expiry, *last_expiry].map(u64::from_le_bytes).map(UnixMillis);
        answer.truncate(rest.len());
        Some(Self { clock, next_expiry, last_expiry })
    }
}

/// A request from a coordinator to a slot's leader. Most writes across nodes commit with the steps
/// of `CommitStep`, which begin with `Stage`. `Prepare` and `Commit` are those of a serial commit.
///
/// An attempt numbers the steps that take locks in each slot. A step that ends the attempt says
/// how many there were, so that the slot notices if it has lost any.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Step<'a> {
    /// Executes commands as usual, but answers `NeedsOtherSlots` if a script leaves the slot.
    Try(Commands<'a>),
    /// Has the leader coordinate a whole transaction, in a batch with others that need its slot.
    /// The answer is a [`Submitted`], `Skipped` or an error.
    Submit(Commands<'a>),
    /// Executes commands without changing the slot. It waits only for the locks of attempts that
    /// need no further lock, and otherwise answers `Conflict`.
    Run(Run<'a>),
    /// Rolls back the last calls, if any, and executes others as a `Run` would. Scripts send this
    /// step instead of `Run`. The answer is a `Replaced`, or `Lost`.
    Replace(Replace<'a>),
    /// Waits until the whole slot can be locked. Always has the number 0.
    Lock(AttemptId),
    /// Keeps the locks from timing out.
    Renew(AttemptId),
    /// A renewal that outlasts `Validate`, `Commit` and `Apply`, until `Release`. The answer,
    /// `Done` and a [`Leadership`], comes once the slot's earlier messages are delivered.
    /// Unlike `CommitStep::KeepLocks`, it names no channels. Only release 0.7.0 sends this.
    RenewUntilPublished(AttemptId),
    /// Executes the PUBLISH commands of an attempt that has committed under `leaderships`.
    Publish { leaderships: Vec<Leadership>, body: &'a [u8] },
    /// Ends `CommitStep::KeepLocks`. An intent keeps its locks until `Apply`.
    Release(AttemptId),
    /// Stores the writes as an intent.
    Prepare { id: AttemptId, step_count: u32, decision_slot: Slot },
    /// Gets the answer to a `Prepare` or `Validate` that was answered with `Running`. Unlike a
    /// repeated `Prepare`, it does not count as a write for WAL backpressure.
    AwaitVote(AttemptId),
    /// Unlocks a slot that was only read. With `syncs`, what was read must be durable.
    Validate { id: AttemptId, step_count: u32, syncs: bool },
    /// Applies the writes, and stores the decision for the `prepared` slots: the commit point.
    Commit { id: AttemptId, step_count: u32, prepared: Vec<Slot> },
    /// Applies an intent.
    Apply(AttemptId),
    /// Discards the writes or the intent, and unlocks.
    Abort(AttemptId),
    /// Asks the decision slot for the outcome: `Done`, `Running` or `Lost`.
    Status(AttemptId),
    /// Deletes a decision whose intents are all applied.
    Forget(AttemptId),
}

/// How the answer to a step begins. The leader's module `parallel_commit` lists what these answers
/// mean to a `CommitStep`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum StepAnswer {
    /// The step has succeeded, or the attempt has committed.
    Done,
    /// The slot no longer has the attempt's locks, so the attempt cannot commit.
    Lost,
    /// Another attempt holds a lock that the step needs.
    Conflict,
    /// To `Status`: the attempt may still commit. In the first phase: the vote is not durable yet.
    Running,
    /// Precedes the reply to commands that have changed nothing.
    Read,
    /// Precedes the reply to commands whose writes the slot has kept.
    Wrote,
    /// A script has left its slot, and has changed nothing.
    NeedsOtherSlots,
    /// The commands were not executed, and never will be.
    Skipped,
}

impl StepAnswer {
    pub(crate) const fn encode(self) -> &'static [u8] {
        match self {
            Self::Done => b"+DONE\r\n",
            Self::Lost => b"+LOST\r\n",
            Self::Conflict => b"+CONFLICT\r\n",
            Self::Running => b"+RUNNING\r\n",
            Self::Read => b"+READ\r\n",
            Self::Wrote => b"+WROTE\r\n",
            Self::NeedsOtherSlots => b"!5\r\nSLOTS\r\n",
            Self::Skipped => b"!7\r\nSKIPPED\r\n",
        }
    }

    /// Decodes the answer to any step but `Try` and `Submit`, and returns it with what follows it.
    pub(crate) fn decode(result: ReplyResult) -> Result<(Self, Vec<u8>), Failure> {
        use StepAnswer::{Conflict, Done, Lost, Read, Running, Skipped, Wrote};
        let mut bytes = result?;
        let all = [Done, Wrote, Read, Conflict, Running, Lost, Skipped];
        let Some(answer) = all.into_iter().find(|it| bytes.starts_with(it.encode())) else {
            return Err(Failure::of_command(bytes));
        };
        bytes.drain(..answer.encode().len());
        Ok((answer, bytes))
    }

    /// Whether `bytes` are this answer, with or without a reply after it.
    pub(crate) fn is_prefix_of(self, bytes: &[u8]) -> bool {
        bytes.starts_with(self.encode())
    }

    /// Whether `result` is this answer, with nothing after it.
    pub(crate) fn is(self, result: &ReplyResult) -> bool {
        result.as_deref().is_ok_and(|it| it == self.encode())
    }

    /// The answer that a slot has sent in place of the reply to commands, if any. No script can
    /// return a reply of its type.
    #[inline]
    pub(crate) fn in_place_of(reply: &[u8]) -> Option<Self> {
        [Self::NeedsOtherSlots, Self::Skipped].into_iter().find(|it| reply == it.encode())
    }
}

/// The answer to a [`Step::Submit`] whose batch has committed.
#[derive(Debug)]
pub(crate) struct Submitted<'a> {
    /// The slots for which transactions compete.
    pub(crate) hot_slots: Vec<Slot>,
    /// The reply to EXEC.
    pub(crate) reply: &'a [u8],
}

impl<'a> Submitted<'a> {
    pub(crate) fn encode(hot_slots: &[Slot], reply: &[u8]) -> Vec<u8> {
        let numbers: Vec<u8> = hot_slots.iter().flat_map(|it| it.number().to_le_bytes()).collect();
        let mut answer = Vec::new();
        Reply::new(&mut answer, false).bulk(&numbers);
        answer.extend_from_slice(reply);
        answer
    }

    pub(crate) fn decode(answer: &'a [u8]) -> Option<Self> {
        let (numbers, reply) = answer.split_at(value::skip(answer).ok()??);
        let numbers = value::bulk(numbers)?.as_chunks().0.iter();
        let hot_slots = numbers.filter_map(|it| Slot::new(u16::from_le_bytes(*it))).collect();
        Some(Self { hot_slots, reply })
    }
}

/// The encoded starts of `TXN.STEP` and of `TXN.WRITE`, which marks a step that may add data.
pub(super) const REQUEST_PREFIXES: [&[u8]; 2] =
    [b"*4\r\n$8\r\nTXN.STEP\r\n", b"*4\r\n$9\r\nTXN.WRITE\r\n"];
/// Extra capacity for an encoded step, so that writing its last word does not reallocate.
/// [`Reply::bulk`] reserves more than it writes.
const SPARE_BYTES: usize = 32;
const NO_ID: AttemptId = AttemptId([0; 26]);
const KINDS_BY_WIRE_INDEX: [RequestKind; 3] =
    [RequestKind::Command, RequestKind::Unit, RequestKind::Sweep];
const MODES_BY_WIRE_INDEX: [RunMode; 3] = [RunMode::Keep, RunMode::DryRun, RunMode::Unlocked];

/// The numbers of a step. Only those of a `Commit` or `Publish` may need an allocation.
type Numbers = SmallVec<[u32; 8]>;

fn numbers_of(Leadership { slot, term: (era, term) }: Leadership) -> [u32; 4] {
    [slot.number().into(), era.0 as u32, (era.0 >> 32) as u32, term.0]
}

fn leadership_of(numbers: &[u32]) -> Option<Leadership> {
    let &[slot, low, high, term] = numbers else { return None };
    let term = (Era(u64::from(high) << 32 | u64::from(low)), Term(term));
    Some(Leadership { slot: Slot::new(slot.try_into().ok()?)?, term })
}

impl<'a> Step<'a> {
    /// Whether an internal request is a step in RESP.
    #[inline]
    pub(crate) fn is_step(body: &[u8]) -> bool {
        REQUEST_PREFIXES.iter().any(|prefix| body.starts_with(prefix))
    }

    /// Whether the step takes locks. It must then never be repeated: after the slot has lost the
    /// locks, a late copy would take them again, and the loss would go unnoticed.
    pub(crate) fn takes_locks(&self) -> bool {
        match self {
            Self::Run(run) => run.mode != RunMode::Unlocked,
            step => matches!(step, Self::Lock(_) | Self::Replace(_)),
        }
    }

    /// The keys that it uses or locks, unless it only concerns those that are locked already.
    pub(crate) fn footprint(&self) -> Option<Footprint<'a>> {
        match self {
            Self::Try(commands) | Self::Run(Run { commands, .. }) => Some(commands.footprint()),
            Self::Replace(replace) => {
                let add = |mut all: Vec<_>, call| {
                    let Footprint::Keys(keys) = Commands::of_call(call).footprint() else {
                        return None;
                    };
                    all.extend(keys);
                    Some(all)
                };
                let keys = replace.calls.iter().try_fold(Vec::new(), add);
                Some(keys.map_or(Footprint::WholeSlot, Footprint::Keys))
            }
            Self::Lock(_) => Some(Footprint::WholeSlot),
            _ => None,
        }
    }

    /// The [`Self::Try`] for a request.
    pub(crate) fn try_in_slot(request: &SlotRequest<'_>, resp3: bool) -> SlotRequest<'static> {
        Self::try_if(Condition::Always, request, resp3)
    }

    /// As [`Self::try_in_slot`], under a condition.
    pub(crate) fn try_if(
        condition: Condition,
        request: &SlotRequest<'_>,
        resp3: bool,
    ) -> SlotRequest<'static> {
        let format = ReplyFormat { resp3, is_for_script: false };
        let step =
            Step::Try(Commands { kind: request.kind, format, body: &request.body, condition });
        SlotRequest { is_write: request.is_write, ..step.to(request.slot, request.database) }
    }

    /// The request `TXN.STEP name id numbers`, with 4 bytes for each number.
    pub(crate) fn to(&self, slot: Slot, database: Database) -> SlotRequest<'static> {
        let of = |Commands { kind, format, .. }: &Commands<'_>| {
            let kind = KINDS_BY_WIRE_INDEX.iter().position(|it| it == kind).unwrap_or_default();
            [kind as u32, format.resp3.into(), format.is_for_script.into()]
        };
        let (name, id, numbers): (&[u8], _, Numbers) = match self {
            Self::Replace(it) => return internal::request(slot, database, false, it.encode()),
            Self::Submit(commands @ Commands { condition: Condition::InSequence(at), .. }) => {
                return internal::request(slot, database, true, at.encode_submission(commands));
            }
            Self::Try(commands @ Commands { condition: Condition::InSequence(at), .. }) => {
                (b"try", &at.id, of(commands).into_iter().chain([at.index, at.count]).collect())
            }
            Self::Try(commands) => (b"try", &NO_ID, of(commands).into_iter().collect()),
            Self::Submit(commands) => (b"submit", &NO_ID, of(commands).into_iter().collect()),
            Self::Run(Run { id, number, mode, ignores_memory, time, commands }) => {
                let time = time.iter().flat_map(|time| [time.0 as u32, (time.0 >> 32) as u32]);
                let own = [*number, *mode as u32, (*ignores_memory).into()];
                let is_batch = commands.condition == Condition::NoBlockedClient;
                let name: &[u8] = if is_batch { b"run-batch" } else { b"run" };
                (name, id, of(commands).into_iter().chain(own).chain(time).collect())
            }
            Self::Lock(id) => (b"lock", id, Numbers::new()),
            Self::Renew(id) => (b"renew", id, Numbers::new()),
            Self::RenewUntilPublished(id) => (b"renew", id, smallvec![1]),
            Self::Publish { leaderships, .. } => {
                (b"publish", &NO_ID, leaderships.iter().copied().flat_map(numbers_of).collect())
            }
            Self::Release(id) => (b"release", id, Numbers::new()),
            Self::Prepare { id, step_count, decision_slot } => {
                (b"prepare", id, smallvec![*step_count, decision_slot.number().into()])
            }
            Self::Validate { id, step_count, syncs } => {
                (b"validate", id, smallvec![*step_count, (*syncs).into()])
            }
            Self::Commit { id, step_count, prepared } => {
                let prepared = prepared.iter().map(|slot| slot.number().into());
                (b"commit", id, std::iter::once(*step_count).chain(prepared).collect())
            }
            Self::AwaitVote(id) => (b"await", id, Numbers::new()),
            Self::Apply(id) => (b"apply", id, Numbers::new()),
            Self::Abort(id) => (b"abort", id, Numbers::new()),
            Self::Status(id) => (b"status", id, Numbers::new()),
            Self::Forget(id) => (b"forget", id, Numbers::new()),
        };
        let numbers: SmallVec<[u8; 32]> = numbers.into_iter().flat_map(u32::to_le_bytes).collect();
        let adds_data = matches!(self, Self::Try(_) | Self::Prepare { .. } | Self::Commit { .. });
        let commands = match self {
            Self::Try(commands) | Self::Submit(commands) | Self::Run(Run { commands, .. }) => {
                commands.body
            }
            Self::Publish { body, .. } => body,
            _ => &[],
        };
        let (prefix, words) = (REQUEST_PREFIXES[usize::from(adds_data)], [name, &id.0, &numbers]);
        let word_bytes: usize = words.iter().map(|word| bulk_bytes(word.len())).sum();
        let mut body =
            Vec::with_capacity(prefix.len() + word_bytes + commands.len().max(SPARE_BYTES));
        body.extend_from_slice(prefix);
        for word in words {
            Reply::new(&mut body, false).bulk(word);
        }
        body.extend_from_slice(commands);
        // The forwarder repeats any other step whose answer is lost, unless it takes locks.
        let is_write = matches!(
            self,
            Self::Try(_) | Self::Submit(_) | Self::Commit { .. } | Self::Publish { .. }
        );
        let (kind, body) = (RequestKind::Sweep, body.into());
        SlotRequest { task_part_id: 0, slot, database, kind, is_write, body }
    }

    /// `None` if the request is malformed, or no step.
    pub(crate) fn decode(body: &'a [u8]) -> Option<Self> {
        let Some(mut rest) = REQUEST_PREFIXES.iter().find_map(|it| body.strip_prefix(*it)) else {
            return BatchStep::decode(body).map(Self::from);
        };
        let mut next_word = || value::bulk(rest.split_off(..value::skip(rest).ok()??)?);
        let (name, id, numbers) = (next_word()?, next_word()?, next_word()?);
        let id = AttemptId(id.try_into().ok()?);
        let numbers: Numbers =
            numbers.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect();
        let slot = |number: &u32| Slot::new((*number).try_into().ok()?);
        let commands = |kind: u32, resp3, is_for_script| {
            let format = ReplyFormat { resp3: resp3 == 1, is_for_script: is_for_script == 1 };
            let kind = *KINDS_BY_WIRE_INDEX.get(kind as usize)?;
            let condition =
                if name == b"run-batch" { Condition::NoBlockedClient } else { Condition::Always };
            Some(Commands { kind, format, body: rest, condition })
        };
        Some(match (name, &numbers[..]) {
            (b"try", &[kind, resp3, script]) => Self::Try(commands(kind, resp3, script)?),
            (b"try", &[kind, resp3, script, index, count]) if index < count => {
                let condition = Condition::InSequence(SequencePosition { id, index, count });
                Self::Try(Commands { condition, ..commands(kind, resp3, script)? })
            }
            (b"submit", &[kind, resp3, script]) => Self::Submit(commands(kind, resp3, script)?),
            (
                b"run" | b"run-batch",
                &[kind, resp3, script, number, mode, memory, ref time @ ..],
            ) => {
                let time = match *time {
                    [] => None,
                    [low, high] => Some(UnixMillis(u64::from(high) << 32 | u64::from(low))),
                    _ => return None,
                };
                let (mode, commands) =
                    (*MODES_BY_WIRE_INDEX.get(mode as usize)?, commands(kind, resp3, script)?);
                Self::Run(Run { id, number, mode, ignores_memory: memory == 1, time, commands })
            }
            (b"lock", []) => Self::Lock(id),
            (b"renew", []) => Self::Renew(id),
            (b"renew", [1]) => Self::RenewUntilPublished(id),
            (b"publish", numbers) => {
                let leaderships = numbers.chunks(4).map(leadership_of).collect::<Option<_>>()?;
                Self::Publish { leaderships, body: rest }
            }
            (b"release", []) => Self::Release(id),
            (b"prepare", [count, decision_slot]) => {
                Self::Prepare { id, step_count: *count, decision_slot: slot(decision_slot)? }
            }
            (b"validate", &[step_count, syncs]) => {
                Self::Validate { id, step_count, syncs: syncs == 1 }
            }
            (b"commit", [count, prepared @ ..]) => {
                let prepared = prepared.iter().map(slot).collect::<Option<_>>()?;
                Self::Commit { id, step_count: *count, prepared }
            }
            (b"await", []) => Self::AwaitVote(id),
            (b"apply", []) => Self::Apply(id),
            (b"abort", []) => Self::Abort(id),
            (b"status", []) => Self::Status(id),
            (b"forget", []) => Self::Forget(id),
            _ => return None,
        })
    }
}

impl<'a> From<BatchStep<'a>> for Step<'a> {
    fn from(step: BatchStep<'a>) -> Self {
        match step {
            BatchStep::Replace(replace) => Self::Replace(replace),
            BatchStep::Submit(SubmitInSequence {
                sequence,
                index,
                count,
                body,
                is_unit,
                resp3,
            }) => {
                let position = SequencePosition { id: AttemptId(sequence), index, count };
                Self::Submit(Commands {
                    kind: client_kind(is_unit),
                    format: ReplyFormat { resp3, is_for_script: false },
                    body,
                    condition: Condition::InSequence(position),
                })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_decodes_to_what_was_encoded() {
        let (id, slot) = (AttemptId::new(NodeId(7), 2, 9), Slot::new(5).unwrap());
        let format = ReplyFormat { resp3: false, is_for_script: true };
        let commands = Commands {
            kind: RequestKind::Unit,
            format,
            body: b"*1\r\n$1\r\nx\r\n",
            condition: Condition::Always,
        };
        let with = |condition| Commands { condition, ..commands };
        assert_eq!(id.node(), NodeId(7));
        let run = Run {
            id,
            number: 3,
            mode: RunMode::DryRun,
            ignores_memory: true,
            time: None,
            commands,
        };
        for step in [
            Step::Try(commands),
            Step::Try(with(Condition::InSequence(SequencePosition { id, index: 1, count: 2 }))),
            Step::Submit(commands),
            Step::Run(run),
            Step::Run(Run { commands: with(Condition::NoBlockedClient), ..run }),
            Step::Run(Run { time: Some(UnixMillis(1_700_000_000_000)), ..run }),
            Step::Lock(id),
            Step::Renew(id),
            Step::RenewUntilPublished(id),
            Step::Publish {
                leaderships: vec![Leadership { slot, term: (Era(u64::MAX - 1), Term(3)) }; 2],
                body: commands.body,
            },
            Step::Release(id),
            Step::Prepare { id, step_count: 4, decision_slot: slot },
            Step::Validate { id, step_count: 4, syncs: true },
            Step::Commit { id, step_count: 4, prepared: vec![slot, Slot::default()] },
            Step::AwaitVote(id),
            Step::Apply(id),
            Step::Abort(id),
            Step::Status(id),
            Step::Forget(id),
        ] {
            let request = step.to(slot, Database::FIRST);
            assert!(Step::is_step(&request.body));
            assert_eq!(Step::decode(&request.body), Some(step));
        }
    }
}
