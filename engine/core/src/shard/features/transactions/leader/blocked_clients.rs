//! Serves blocked clients between the members of a batch.
//!
//! The client is woken for an uncommitted element. Its take pops as part of the batch's attempt,
//! whose writes also get the take's receipt, and is answered with `Running`. So the client's shard
//! repeats the take, which waits for the locks at this or any later leader. It finds the receipt
//! exactly if the batch has committed.

use piccolo_command::blocking::take::Receipt;
use piccolo_command::blocking::{Awaited, Blocking};
use piccolo_resp::value;
use piccolo_schema::database::Database;
use piccolo_schema::features::RELEASE_0_5;
use piccolo_schema::link::RequestKind;
use piccolo_schema::shard_message::{BlockedClients, ShardMessage};

use super::Participant;
use super::locks::{Locks, Release};
use crate::shard::features::blocking::leader::end_reservation_of_batch;
use crate::shard::features::blocking::leader::waiters::{AwaitedKey, WaitingBatch};
use crate::shard::features::messaging::leader::{KeyId, answer_standing_requests, keys_of_slot};
use crate::shard::mesh::work::{Requester, ReturnAddress, SlotRequestHeader, SlotWorkRequest};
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
/// The number of a step that the coordinator has not sent, and so does not count.
const OWN_STEP: u32 = u32::MAX;

/// An awaited list or sorted set to which an attempt has added elements.
struct FilledKey {
    id: KeyId,
    key: Vec<u8>,
    awaited: Awaited,
    length: usize,
}

impl Participant<'_> {
    /// The state of the slot's blocked clients after an attempt's writes, unless one could pop.
    pub(crate) fn idle_blocked_clients(&mut self, id: AttemptId) -> Option<BlockedClients> {
        self.find_filled_key(id).err()
    }

    /// Wakes the next client that can pop from a batch's writes, or else answers the batch.
    pub(crate) fn serve_blocked_clients(&mut self, batch: WaitingBatch) {
        match self.find_filled_key(batch.id) {
            Ok(key) if self.wake(&key, batch) => answer_standing_requests(self.replicas, self.env),
            Ok(_) => self.answer_batch(batch, BlockedClients::Servable),
            Err(clients) => self.answer_batch(batch, clients),
        }
    }

    /// Executes a take if a batch waits for it. Returns whether it has popped.
    #[inline(never)]
    pub(crate) fn take_in_batch(&mut self, work: &SlotWorkRequest<'_>) -> bool {
        let (Some(standing), Some(Internal::Take { receipt: key, number, mode, wait, command })) =
            (&mut self.replicas.observers.standing, Internal::decode(work.body))
        else {
            return false;
        };
        let wait = (work.head.source.node, work.head.source.shard, wait);
        let batch = standing.waiter_of(wait).and_then(|it| standing.waiters.take_batch(it));
        let Some(batch) = batch else { return false };
        let receipt = Receipt { key, number, is_repeat: false };
        let has_popped = mode == TakeMode::First
            && self.env.context.members.supports(RELEASE_0_5)
            && !self.env.peers.lacks(work.head.source.node, RELEASE_0_5)
            && !self.env.context.members.over.contains(&work.head.source.node)
            && self.pop(batch.id, &work.head, &command, receipt).is_some();
        if has_popped {
            end_reservation_of_batch(self.replicas, wait);
            self.serve_blocked_clients(batch);
        } else {
            self.answer_batch(batch, BlockedClients::Servable);
        }
        has_popped
    }

    fn answer_batch(&mut self, batch: WaitingBatch, clients: BlockedClients) {
        self.env.reply(batch.coordinator, &ShardMessage::BlockedClients(clients).encode());
    }

    fn wake(&mut self, filled: &FilledKey, batch: WaitingBatch) -> bool {
        let Some(standing) = &mut self.replicas.observers.standing else { return false };
        let FilledKey { id, ref key, awaited, length } = *filled;
        let key = AwaitedKey { id, key, awaited, operand: b"" };
        let wait = standing.waiters.wake_for_batch(key, length, batch, self.env.context.now.moment);
        wait.map(|wait| standing.answer_ready(wait)).is_some()
    }

    /// Adds a pop and its receipt to an attempt's writes, or else neither.
    fn pop(
        &mut self,
        id: AttemptId,
        &SlotRequestHeader { database, resp3, .. }: &SlotRequestHeader,
        command: &[&[u8]],
        receipt: Receipt<'_>,
    ) -> Option<()> {
        self.is_executing(id).then_some(())?;
        let blocking = with_args(&encode_command(command), |args| {
            Blocking::parse(piccolo_command::resolve(args).ok()?, args)
        })??;
        blocking.return_place()?;
        let expiry = self.look_up(id, database, b"PEXPIRETIME", command[blocking.keys.start])?;
        let (_, reply) = self.run_own_step(id, database, RunMode::Unlocked, resp3, command)?;
        (reply.len() <= REPLY_BYTES_MAX && value::array_items(&reply).is_some()).then_some(())?;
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
                .is_some_and(|it| it.decision_slot.is_none() && it.release == Release::AtLastStep)
    }

    /// Without such a key, returns the state of the blocked clients: in doubt, `Servable`.
    fn find_filled_key(&mut self, id: AttemptId) -> Result<FilledKey, BlockedClients> {
        use BlockedClients::Servable;
        self.is_executing(id).then_some(()).ok_or(Servable)?;
        let Self { ref mut replicas, slot, slot_index, .. } = *self;
        let locks = Locks::of_mut(&mut replicas.local_slots[slot_index].transition_state);
        let holder = locks.and_then(|it| it.holder(id)).ok_or(Servable)?;
        let standing = replicas.observers.standing.iter();
        let awaited =
            standing.flat_map(|it| it.waiters.keys_of_holding_waiters(keys_of_slot(slot)));
        let awaited: Vec<_> = awaited.take(AWAITED_KEYS_MAX + 1).collect();
        match awaited.len() {
            0 => return Err(BlockedClients::None),
            1..=AWAITED_KEYS_MAX => {}
            _ => return Err(Servable),
        }
        let changed = awaited.iter().filter(|it| holder.writes.may_change(it.key));
        let changed: Vec<_> = changed.map(|it| (it.id, it.key.to_vec(), it.awaited)).collect();
        for (key_id, key, awaited) in changed {
            let command: &[u8] = match awaited {
                Awaited::List => b"LLEN",
                Awaited::SortedSet => b"ZCARD",
                // Even the deletion of a stream can end a wait.
                _ => return Err(Servable),
            };
            if let length @ 1.. = self.look_up(id, key_id.1, command, &key).ok_or(Servable)? {
                return Ok(FilledKey { id: key_id, key, awaited, length: length as usize });
            }
        }
        Err(BlockedClients::Waiting)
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
        let run = Run { id, number: OWN_STEP, mode, ignores_memory: true, time: None, commands };
        let requester = Requester { shard: self.env.context.index, address: ReturnAddress::Own(0) };
        let lookups = self.env.context.counters.key_hits_and_misses;
        let answer = self.run_step(database, &run, requester);
        self.env.context.counters.key_hits_and_misses = lookups;
        self.locks().holder(id)?.steps.remove(&OWN_STEP);
        StepAnswer::decode(Ok(answer)).ok()
    }
}
