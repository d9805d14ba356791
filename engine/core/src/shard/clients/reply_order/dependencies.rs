//! The order of a connection's commands across slots: finds the earlier commands that a command
//! [waits for](OrderClass::waits_for), and keeps it deferred until they are answered.
//!
//! Parsing continues behind a deferred command, so that a pipeline takes a round for each step in
//! its longest chain of dependencies, not for each command that waits.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use piccolo_command::{Command, OrderClass, Pipelining};
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;

use super::{QueuedReply, ReplyOrder, ReplyState, SentCommand};
use crate::shard::clients::backpressure::budget::ClientMemoryBudget;
use crate::shard::mesh::error::ClusterError;
use crate::shard::protocol::SlotRequest;
use crate::simulation::Path;

/// Maximum bytes of one connection's deferred commands. Further commands wait in the inbox.
const DEFERRED_BYTES_MAX: usize = 4 << 20;

/// For each class, the sequence number below which its commands must be answered.
type AwaitedEnds = [u64; OrderClass::COUNT];

/// What a connection's next commands may have to wait for.
#[derive(Debug, Default)]
pub(super) struct Dependencies {
    classes: [ClassProgress; OrderClass::COUNT],
    /// One past the latest command that is not plain, or was deferred.
    ordered_end: u64,
    /// The latest such command, and one past its sequence number.
    latest: Option<(KeyedCommand, u64)>,
    deferred: Option<Box<DeferredCommands>>,
}

/// The commands of one class, by the sequence numbers of their replies.
#[derive(Clone, Copy, Debug, Default)]
struct ClassProgress {
    /// The slot of the latest command; `None` for a message.
    slot: Option<Slot>,
    /// One past the latest command.
    end: u64,
    /// One past the latest command outside `slot`.
    end_in_other_slots: u64,
    /// All commands below this are answered. It advances only on demand.
    answered_end: u64,
    /// The same for the commands outside one slot.
    answered_end_outside: (Slot, u64),
}

/// A command that the next command on the same key may complete.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyedCommand {
    /// The place and the hash of its key.
    pub(crate) key: (Database, Slot, u64),
    pub(crate) class: OrderClass,
    /// It is DEL or UNLINK of only that key.
    pub(crate) only_deletes: bool,
}

#[derive(Debug, Default)]
struct DeferredCommands {
    /// A queue for each class, so that a command with fewer dependencies can go first.
    queues: [VecDeque<DeferredCommand>; OrderClass::COUNT],
    latest_seq_by_slot: BTreeMap<Slot, u64>,
    bytes: usize,
    /// An answer has arrived since the queues were last examined.
    is_due: bool,
}

/// A command that has a position in the reply order, but is not sent yet.
#[derive(Debug)]
pub(crate) struct DeferredCommand {
    pub(crate) reply_seq: u64,
    pub(crate) command: &'static Command,
    pub(crate) request: SlotRequest<'static>,
    pub(crate) resp3: bool,
    /// The reply that it gets instead of being sent, because an awaited command has failed.
    pub(crate) refusal: Option<Bytes>,
    effect: Effect,
    deadlines: Deadlines,
    awaited_ends: AwaitedEnds,
    /// The deferred command before it in its slot.
    previous_seq_in_slot: Option<u64>,
}

/// What a command does, whatever class strict order has given it. It decides which failures refuse
/// the command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Effect {
    Read,
    Addition,
    Other,
}

/// From when an unserved command also fails a deferred one of any class, since each step of a chain
/// would otherwise time out on its own. A long chain without errors has no time limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadlines {
    in_same_slot: Moment,
    in_any_slot: Moment,
}

impl Deadlines {
    /// The first timeout of a pipeline passes one deadline, and the second both. They lie between
    /// the timeouts, because a pipeline does not arrive all at once.
    pub(crate) fn new(now: Moment, timeout: Duration) -> Self {
        let in_same_slot = now + timeout / 2;
        Self { in_same_slot, in_any_slot: in_same_slot + timeout }
    }
}

/// Finding dependencies.
impl ReplyOrder {
    /// Whether all pending commands are plain and sent, so that a plain one waits for nothing.
    #[inline]
    pub(crate) fn has_only_plain_commands(&self) -> bool {
        debug_assert!(
            self.dependencies.ordered_end > self.first_seq || !self.has_deferred(),
            "no reply overtakes a deferred command"
        );
        self.dependencies.ordered_end <= self.first_seq
    }

    /// Whether the connection's next command must wait for an earlier one.
    pub(crate) fn must_defer(&mut self, class: OrderClass, slot: Slot) -> bool {
        let deferred = self.dependencies.deferred.as_ref();
        deferred.is_some_and(|it| it.latest_seq_by_slot.contains_key(&slot))
            || !self.are_answered(class, slot, &self.awaited_ends(class, slot))
    }

    /// Whether the latest command of some class is in `slot`, and its reply is pending.
    pub(crate) fn has_recent_command_in(&self, slot: Slot) -> bool {
        self.dependencies.classes.iter().any(|it| it.slot == Some(slot) && it.end > self.first_seq)
    }

    /// The class of a pending command; `None` if it is being refused, or nothing depends on it.
    pub(crate) fn class_of(&mut self, reply_seq: u64) -> Option<OrderClass> {
        let pending = self.pending(reply_seq)?;
        let is_task = matches!(pending.state, ReplyState::Task(_));
        if is_task { Some(OrderClass::Barrier) } else { pending.class }
    }

    /// Records how the command of the last pending reply is pipelined.
    #[inline]
    pub(crate) fn classify_last(&mut self, pipelining: Pipelining, slot: Slot) {
        if let Some(last) = self.pending.back_mut() {
            last.has_short_reply = pipelining.has_short_reply;
            self.short_reply_count += usize::from(pipelining.has_short_reply);
        }
        self.set_class_of_last(pipelining.class, Some(slot));
    }

    #[inline]
    pub(super) fn set_class_of_last(&mut self, class: OrderClass, slot: Option<Slot>) {
        let end = self.next_seq();
        let Some(last) = self.pending.back_mut() else { return };
        last.class = Some(class);
        let progress = &mut self.dependencies.classes[class as usize];
        if progress.slot != slot {
            (progress.slot, progress.end_in_other_slots) = (slot, progress.end);
        }
        progress.end = end;
        if class != OrderClass::Plain {
            self.dependencies.ordered_end = end;
        }
    }

    /// Remembers the key of the command that has just been accepted.
    pub(crate) fn set_previous_command(&mut self, command: KeyedCommand) {
        self.dependencies.latest = Some((command, self.next_seq()));
    }

    /// The command of the last pending reply, if its key was remembered.
    pub(crate) fn previous_command(&self) -> Option<KeyedCommand> {
        let (command, end) = self.dependencies.latest?;
        (end == self.next_seq()).then_some(command)
    }

    /// The commands in `slot` itself need no wait, since a slot keeps their order.
    fn awaited_ends(&self, class: OrderClass, slot: Slot) -> AwaitedEnds {
        let mut ends = AwaitedEnds::default();
        for awaited in class.waits_for() {
            let it = &self.dependencies.classes[*awaited as usize];
            ends[*awaited as usize] =
                if it.slot == Some(slot) { it.end_in_other_slots } else { it.end };
        }
        ends
    }

    /// Whether the awaited commands outside `slot` are answered. A read whose long reply is only
    /// offered does not count: it may be executed again.
    fn are_answered(&mut self, class: OrderClass, slot: Slot, ends: &AwaitedEnds) -> bool {
        let Self { dependencies, pending, first_seq, .. } = self;
        class.waits_for().iter().all(|awaited| {
            let (progress, end) =
                (&mut dependencies.classes[*awaited as usize], ends[*awaited as usize]);
            let unanswered = |seq: u64| {
                Some(&pending[(seq - *first_seq) as usize])
                    .filter(|it| it.class == Some(*awaited) && it.is_unanswered())
            };
            let mut seq = progress.answered_end.max(*first_seq);
            while seq < end && unanswered(seq).is_none() {
                seq += 1;
            }
            progress.answered_end = seq;
            let is_in_slot = |it: &QueuedReply| it.sent.is_some_and(|sent| sent.slot == slot);
            if progress.answered_end_outside.0 == slot {
                seq = seq.max(progress.answered_end_outside.1);
            }
            while seq < end && unanswered(seq).is_none_or(is_in_slot) {
                seq += 1;
                progress.answered_end_outside = (slot, seq);
            }
            seq >= end
        })
    }
}

/// Deferred commands.
impl ReplyOrder {
    pub(crate) fn has_deferred(&self) -> bool {
        self.dependencies.deferred.is_some()
    }

    /// Bytes of memory that the deferred commands use.
    pub(crate) fn deferred_bytes(&self) -> usize {
        self.dependencies.deferred.as_ref().map_or(0, |it| it.bytes)
    }

    /// Whether the connection and the `budget` of all clients have space to defer a request.
    pub(crate) fn can_defer(&self, budget: &ClientMemoryBudget, request: &SlotRequest<'_>) -> bool {
        let (before, more) = (self.deferred_bytes(), memory_bytes(request));
        before + more <= DEFERRED_BYTES_MAX && budget.can_defer(before, more)
    }

    /// Defers the command of the last pending reply.
    pub(crate) fn defer_last(
        &mut self,
        command: &'static Command,
        pipelining: Pipelining,
        request: SlotRequest<'static>,
        resp3: bool,
        effect: Effect,
        deadlines: Deadlines,
    ) {
        Path::DeferredCommand.count();
        let (reply_seq, slot) = (self.next_seq() - 1, request.slot);
        let awaited_ends = self.awaited_ends(pipelining.class, slot);
        self.classify_last(pipelining, slot);
        self.dependencies.ordered_end = reply_seq + 1;
        let deferred = self.dependencies.deferred.get_or_insert_default();
        deferred.bytes += memory_bytes(&request);
        deferred.queues[pipelining.class as usize].push_back(DeferredCommand {
            reply_seq,
            command,
            request,
            resp3,
            refusal: None,
            effect,
            deadlines,
            awaited_ends,
            previous_seq_in_slot: deferred.latest_seq_by_slot.insert(slot, reply_seq),
        });
    }

    /// Lets `edit` replace the request or the refusal of each deferred command.
    pub(crate) fn edit_deferred(&mut self, mut edit: impl FnMut(&mut DeferredCommand)) {
        let Some(deferred) = &mut self.dependencies.deferred else { return };
        for command in deferred.queues.iter_mut().flatten() {
            deferred.bytes -= memory_bytes(&command.request);
            edit(command);
            deferred.bytes += memory_bytes(&command.request);
        }
    }

    /// Takes the request of the last pending reply, if that is a deferred deletion. The caller must
    /// send it together with the next command.
    pub(crate) fn take_last_deletion(&mut self) -> Option<SlotRequest<'static>> {
        let end = self.next_seq();
        let deferred = self.dependencies.deferred.as_mut()?;
        let queue = &mut deferred.queues[OrderClass::Deletion as usize];
        queue.back().filter(|it| it.reply_seq + 1 == end && it.refusal.is_none())?;
        let DeferredCommand { request, previous_seq_in_slot, .. } = queue.pop_back()?;
        deferred.bytes -= memory_bytes(&request);
        match previous_seq_in_slot {
            Some(seq) => deferred.latest_seq_by_slot.insert(request.slot, seq),
            None => deferred.latest_seq_by_slot.remove(&request.slot),
        };
        self.pending.back_mut()?.class = None;
        Some(request)
    }

    /// Notes that deferred commands may be ready. Returns false if there are none, or if that is
    /// noted already.
    #[inline]
    pub(crate) fn mark_deferred_due(&mut self) -> bool {
        let deferred = self.dependencies.deferred.as_mut();
        deferred.is_some_and(|it| !std::mem::replace(&mut it.is_due, true))
    }

    /// Takes a deferred command that waits for nothing more, and counts it as sent on its `path`.
    /// A command without a path stays deferred.
    pub(crate) fn take_ready_command(
        &mut self,
        path: impl Fn(&SlotRequest<'_>) -> Option<SentCommand>,
        reroutings: u64,
    ) -> Option<DeferredCommand> {
        let mut deferred = self.dependencies.deferred.take()?;
        let ready = deferred.queues.iter_mut().find_map(|queue| {
            let first = queue.front().filter(|first| self.is_ready(first))?;
            let sent = path(&first.request).filter(|it| !self.overtakes(it, reroutings))?;
            let pending = self.pending(first.reply_seq)?;
            (pending.state, pending.sent) = (ReplyState::Waiting, Some(sent));
            pending.class = pending.class.filter(|_| first.refusal.is_none());
            self.add_in_flight(sent);
            self.index_deferred_command(sent.slot, first.reply_seq);
            queue.pop_front()
        });
        if let Some(DeferredCommand { reply_seq, request, .. }) = &ready {
            debug_assert!(
                deferred
                    .queues
                    .iter()
                    .filter_map(VecDeque::front)
                    .all(|it| it.request.slot != request.slot || it.reply_seq > *reply_seq),
                "a connection's commands on one slot are sent in order"
            );
            deferred.bytes -= memory_bytes(request);
            if deferred.latest_seq_by_slot.get(&request.slot) == Some(reply_seq) {
                deferred.latest_seq_by_slot.remove(&request.slot);
            }
        }
        deferred.is_due = ready.is_some();
        self.dependencies.deferred = Some(deferred).filter(|it| it.bytes > 0);
        ready
    }

    fn is_ready(&mut self, command: &DeferredCommand) -> bool {
        let previous = command.previous_seq_in_slot.and_then(|seq| self.pending(seq));
        if previous.is_some_and(|it| matches!(it.state, ReplyState::Deferred)) {
            return false;
        }
        let class = self.pending(command.reply_seq).and_then(|it| it.class);
        class.is_some_and(|it| self.are_answered(it, command.request.slot, &command.awaited_ends))
    }

    /// Refuses all deferred commands, because each step of a chain would time out on its own.
    pub(crate) fn on_quorum_lost(&mut self) {
        let Some(deferred) = &mut self.dependencies.deferred else { return };
        let refusal = Bytes::from(ClusterError::QuorumLost.reply());
        for command in deferred.queues.iter_mut().flatten() {
            command.refusal.get_or_insert_with(|| refusal.clone());
        }
    }

    /// Refuses the deferred commands that follow an unserved one and are past their [`Deadlines`].
    pub(crate) fn refuse_overdue_after(&mut self, reply_seq: u64, now: Moment, refusal: &Bytes) {
        let slot = self.pending(reply_seq).and_then(|it| it.sent).map(|it| it.slot);
        let Some(deferred) = &mut self.dependencies.deferred else { return };
        for command in deferred.queues.iter_mut().flatten().filter(|it| reply_seq < it.reply_seq) {
            let Deadlines { in_same_slot, in_any_slot } = command.deadlines;
            if now >= if slot == Some(command.request.slot) { in_same_slot } else { in_any_slot } {
                command.refusal.get_or_insert_with(|| refusal.clone());
            }
        }
    }

    /// Refuses the deferred commands of these classes that follow the reply with this number.
    pub(crate) fn refuse_deferred_after(
        &mut self,
        reply_seq: u64,
        classes: &[OrderClass],
        includes_reads: bool,
        refusal: &Bytes,
    ) {
        let Some(deferred) = &mut self.dependencies.deferred else { return };
        let refuse = |command: &mut DeferredCommand| {
            if reply_seq < command.reply_seq && (command.effect != Effect::Read || includes_reads) {
                command.refusal.get_or_insert_with(|| refusal.clone());
            }
        };
        for class in classes {
            deferred.queues[*class as usize].iter_mut().for_each(refuse);
        }
        if classes.contains(&OrderClass::Addition) {
            let barriers = deferred.queues[OrderClass::Barrier as usize].iter_mut();
            barriers.filter(|it| it.effect == Effect::Addition).for_each(refuse);
        }
    }
}

fn memory_bytes(request: &SlotRequest<'_>) -> usize {
    size_of::<DeferredCommand>() + request.body.len()
}
