//! Serves blocked clients between the members of a batch.
//!
//! The client is woken for an uncommitted element. The slot keeps its take, and answers `Running`.
//! The take then pops as part of the batch's attempt, whose writes also get its receipt, and pops
//! again after a rollback. The client's shard repeats the take, which waits for the locks at this
//! or any later leader. It finds the receipt exactly if the batch has committed with the pop.

use std::collections::BTreeMap;

use piccolo_command::blocking::take::Receipt;
use piccolo_command::blocking::{Awaited, Blocking};
use piccolo_resp::value;
use piccolo_schema::database::Database;
use piccolo_schema::link::RequestKind;

use super::Participant;
use super::execution::UNCOUNTED_STEP;
use super::locks::{Locks, Release};
use crate::shard::features::blocking::leader::end_reservation_of_batch;
use crate::shard::features::blocking::leader::waiters::AwaitedKey;
use crate::shard::features::leader::Replicas;
use crate::shard::features::messaging::leader::{KeyId, answer_standing_requests, keys_of_slot};
use crate::shard::mesh::work::{RequestKey, SlotRequestHeader, SlotWorkRequest};
use crate::shard::protocol::fields::TakeMode;
use crate::shard::protocol::internal::Internal;
use crate::shard::protocol::step::{
    AttemptId, Commands, Condition, ReplyFormat, Run, RunMode, StepAnswer,
};
use crate::shard::protocol::{encode_command, with_args};

/// With more awaited keys in a slot, its leader does not examine them.
const AWAITED_KEYS_MAX: usize = 1024;
/// A pop with a longer reply follows the commit.
const REPLY_BYTES_MAX: usize = 64 << 10;

/// An awaited list or sorted set to which an attempt has added elements.
#[derive(Clone, Debug)]
pub(super) struct FilledKey {
    id: KeyId,
    key: Vec<u8>,
    awaited: Awaited,
    length: usize,
}

/// Why a blocked client has not got its element.
pub(super) enum Unserved {
    UntilWoken(FilledKey),
    UntilCommit,
}

/// How many of a key's clients the calls of one step will probably serve.
pub(super) struct Demand {
    key: FilledKey,
    count: usize,
}

/// A blocked client may be waiting for one of the attempt's keys.
struct CannotTell;

impl Demand {
    /// Adds a key's state after a member, without any pops. A sorted set need not grow then:
    /// each member may add the same element, as those of BullMQ do.
    pub(super) fn with(earlier: Option<Self>, key: FilledKey) -> Self {
        match earlier {
            Some(earlier) if earlier.key.id != key.id => earlier,
            _ => {
                let count = earlier.map_or(0, |earlier| earlier.count);
                let count = count + usize::from(key.awaited == Awaited::SortedSet);
                Self { count: count.max(key.length), key }
            }
        }
    }
}

/// The clients that one attempt has woken in a slot.
#[derive(Debug, Default)]
pub(super) struct WokenClients {
    queues: Vec<WokenQueue>,
    takes: BTreeMap<RequestKey, (SlotRequestHeader, Vec<u8>)>,
    /// The queue of each client that has had its turn, in order.
    pops: Vec<usize>,
}

/// The woken clients of one key, oldest first.
#[derive(Debug)]
struct WokenQueue {
    key: FilledKey,
    waits: Vec<RequestKey>,
    served_count: usize,
}

impl WokenClients {
    pub(super) fn pop_count(&self) -> usize {
        self.pops.len()
    }

    pub(super) fn undo_pops_after(&mut self, count: usize) {
        self.pops.drain(count..).for_each(|queue| self.queues[queue].served_count -= 1);
    }

    fn unserved(&self) -> impl Iterator<Item = RequestKey> {
        self.queues.iter().flat_map(|queue| &queue.waits[queue.served_count..]).copied()
    }

    /// Whether a client that still waits has not sent its take.
    pub(super) fn lack_take(&self, replicas: &Replicas) -> bool {
        self.unserved().any(|wait| !self.takes.contains_key(&wait) && is_waiting(replicas, wait))
    }
}

fn is_waiting(replicas: &Replicas, wait: RequestKey) -> bool {
    replicas.observers.standing.as_ref().is_some_and(|standing| standing.waiter_of(wait).is_some())
}

impl Participant<'_> {
    /// Whether a client would have to be served before a command that follows a write.
    pub(crate) fn has_blocked_client(&mut self, id: AttemptId) -> bool {
        let mut holders = Locks::of(self.local_slot()).into_iter().flat_map(|locks| &locks.holders);
        // Without earlier writes, one step may have the commands of several members.
        if holders.any(|holder| holder.id == id && !holder.writes.records.is_empty()) {
            return self.serve_blocked_clients(id).is_some();
        }
        let holders = Locks::of(self.local_slot()).into_iter().flat_map(|locks| &locks.holders);
        let has_woken_client =
            holders.flat_map(|holder| holder.woken_clients.unserved()).next().is_some();
        let standing = self.replicas.observers.standing.as_ref();
        has_woken_client || standing.is_some_and(|standing| standing.has_waiter_in(self.slot))
    }

    /// Lets the blocked clients pop from an attempt's writes so far.
    pub(super) fn serve_blocked_clients(&mut self, id: AttemptId) -> Option<Unserved> {
        self.locks().holder(id).filter(|holder| !holder.writes.records.is_empty())?;
        if self.serve_woken_clients(id).is_none() {
            return Some(Unserved::UntilCommit);
        }
        self.find_filled_key(id)
            .map_or(Some(Unserved::UntilCommit), |it| it.map(Unserved::UntilWoken))
    }

    /// The same for the clients that are woken already. `None` if one cannot pop yet. It also
    /// precedes a vote, or younger clients could get the last member's elements.
    pub(super) fn serve_woken_clients(&mut self, id: AttemptId) -> Option<()> {
        for queue in 0..self.locks().holder(id)?.woken_clients.queues.len() {
            if !self.is_executing(id) {
                return None;
            }
            while self.serve_next_client(id, queue)? {}
        }
        Some(())
    }

    /// Returns whether the queue has had a client and an element.
    fn serve_next_client(&mut self, id: AttemptId, queue: usize) -> Option<bool> {
        let holder = self.locks().holder(id)?;
        let WokenQueue { key, waits, served_count } = &holder.woken_clients.queues[queue];
        let next = waits.get(*served_count).filter(|_| holder.writes.may_change(&key.key));
        let Some(&wait) = next else { return Some(false) };
        let (key, take) = (key.clone(), holder.woken_clients.takes.get(&wait).cloned());
        if self.length_of(id, key.id.1, &key.key, key.awaited)? == 0 {
            return Some(false);
        }
        match take {
            Some((head, body)) => self.pop(id, &head, &body)?,
            None if is_waiting(self.replicas, wait) => return None,
            None => {}
        }
        let woken = &mut self.locks().holder(id)?.woken_clients;
        woken.queues[queue].served_count += 1;
        woken.pops.push(queue);
        Some(true)
    }

    /// Returns false if the key's next client cannot pop in a batch.
    pub(super) fn wake_clients(&mut self, id: AttemptId, Demand { key, count }: &Demand) -> bool {
        let Some(standing) = &mut self.replicas.observers.standing else { return false };
        let awaited = AwaitedKey { id: key.id, key: &key.key, awaited: key.awaited, operand: b"" };
        let waits =
            standing.waiters.wake_for_batch(awaited, *count, id, self.env.context.now.moment);
        for wait in &waits {
            standing.answer_ready(*wait);
        }
        answer_standing_requests(self.replicas, self.env);
        let Some(holder) = self.locks().holder(id).filter(|_| !waits.is_empty()) else {
            return false;
        };
        holder.woken_clients.queues.push(WokenQueue { key: key.clone(), waits, served_count: 0 });
        true
    }

    /// Keeps a take if a batch waits for it, and returns whether it has.
    #[inline(never)]
    pub(crate) fn take_in_batch(&mut self, work: &SlotWorkRequest<'_>) -> bool {
        let (Some(standing), Some(Internal::Take { mode, wait, .. })) =
            (&mut self.replicas.observers.standing, Internal::decode(work.body))
        else {
            return false;
        };
        let wait = (work.head.source.node, work.head.source.shard, wait);
        let batch = standing.waiter_of(wait).and_then(|waiter| standing.waiters.take_batch(waiter));
        let can_pop = |id: &AttemptId| mode == TakeMode::First && self.is_executing(*id);
        let Some(holder) = batch.filter(can_pop).and_then(|id| self.locks().holder(id)) else {
            return false;
        };
        holder.woken_clients.takes.insert(wait, (work.head, work.body.to_vec()));
        end_reservation_of_batch(self.replicas, wait)
    }

    /// Adds the pop of a take and its receipt to an attempt's writes, or else neither.
    fn pop(
        &mut self,
        id: AttemptId,
        &SlotRequestHeader { database, resp3, source, .. }: &SlotRequestHeader,
        take: &[u8],
    ) -> Option<()> {
        let Internal::Take { receipt: key, number, ref command, .. } = Internal::decode(take)?
        else {
            return None;
        };
        let receipt = Receipt { key, number, is_repeat: false };
        if self.env.context.members.over.contains(&source.node) {
            return None;
        }
        let blocking = with_args(&encode_command(command), |args| {
            Blocking::parse(piccolo_command::resolve(args).ok()?, args)
        })??;
        blocking.return_place()?;
        let expiry = self.look_up(id, database, b"PEXPIRETIME", command[blocking.keys.start])?;
        // A trial run shows whether the pop succeeds with a short reply, and keeps no write.
        let (_, reply) = self.run_own_step(id, database, RunMode::Unlocked, resp3, command)?;
        if reply.len() > REPLY_BYTES_MAX || value::array_items(&reply).is_none() {
            return None;
        }
        let (_, reply) = self
            .run_own_step(id, database, RunMode::Keep, resp3, command)
            .filter(|(answer, _)| *answer == StepAnswer::Wrote)?;
        self.locks().holder(id)?.writes.append(receipt.record_of_pop(expiry, &reply));
        Some(())
    }

    /// Whether this shard serves the slot, and the attempt can still add writes there.
    fn is_executing(&mut self, id: AttemptId) -> bool {
        let Self { ref mut replicas, ref env, slot, slot_index, .. } = *self;
        replicas.shard_of(slot) == env.context.index
            && replicas.may_serve(&env.context, slot_index)
            && Locks::of_mut(&mut replicas.local_slots[slot_index].transition_state)
                .and_then(|locks| locks.holder(id))
                .is_some_and(|holder| {
                    holder.decision_slot.is_none() && holder.release != Release::Pending
                })
    }

    /// A key that the attempt has filled, and for which a blocked client waits.
    fn find_filled_key(&mut self, id: AttemptId) -> Result<Option<FilledKey>, CannotTell> {
        if !self.is_executing(id) {
            return Err(CannotTell);
        }
        let Self { ref mut replicas, slot, slot_index, .. } = *self;
        let locks = Locks::of_mut(&mut replicas.local_slots[slot_index].transition_state);
        let holder = locks.and_then(|locks| locks.holder(id)).ok_or(CannotTell)?;
        let standing = replicas.observers.standing.iter();
        let awaited = standing
            .flat_map(|standing| standing.waiters.keys_of_holding_waiters(keys_of_slot(slot)));
        let awaited: Vec<_> = awaited.take(AWAITED_KEYS_MAX + 1).collect();
        match awaited.len() {
            0 => return Ok(None),
            1..=AWAITED_KEYS_MAX => {}
            _ => return Err(CannotTell),
        }
        let changed = awaited.iter().filter(|key| holder.writes.may_change(key.key));
        let changed: Vec<_> = changed.map(|key| (key.id, key.key.to_vec(), key.awaited)).collect();
        for (key_id, key, awaited) in changed {
            if let length @ 1.. = self.length_of(id, key_id.1, &key, awaited).ok_or(CannotTell)? {
                return Ok(Some(FilledKey { id: key_id, key, awaited, length: length as usize }));
            }
        }
        Ok(None)
    }

    /// `None` for a stream, since even its deletion can end a wait.
    fn length_of(
        &mut self,
        id: AttemptId,
        database: Database,
        key: &[u8],
        awaited: Awaited,
    ) -> Option<u64> {
        match awaited {
            Awaited::List => self.look_up(id, database, b"LLEN", key),
            Awaited::SortedSet => self.look_up(id, database, b"ZCARD", key),
            _ => None,
        }
    }

    /// The integer reply to a read after an attempt's writes; 0 if it is negative.
    fn look_up(
        &mut self,
        id: AttemptId,
        database: Database,
        command: &[u8],
        key: &[u8],
    ) -> Option<u64> {
        let (_, reply) =
            self.run_own_step(id, database, RunMode::Unlocked, false, &[command, key])?;
        Some(value::integer(&reply)?.try_into().unwrap_or(0))
    }

    /// Runs a command after an attempt's writes. Counts no hit or miss.
    fn run_own_step(
        &mut self,
        id: AttemptId,
        database: Database,
        mode: RunMode,
        resp3: bool,
        command: &[&[u8]],
    ) -> Option<(StepAnswer, Vec<u8>)> {
        let (body, format) =
            (&encode_command(command), ReplyFormat { resp3, is_for_script: false });
        let commands =
            Commands { kind: RequestKind::Command, format, body, condition: Condition::Always };
        let run =
            Run { id, number: UNCOUNTED_STEP, mode, ignores_memory: true, time: None, commands };
        let lookups = self.locks().holder(id)?.lookups.current;
        let answer = self.run_uncounted_step(database, &run);
        self.locks().holder(id)?.lookups.current = lookups;
        StepAnswer::decode(Ok(answer)).ok()
    }
}
