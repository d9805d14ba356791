//! Executes [takes](piccolo_command::blocking::take), and keeps a client that has just arrived from
//! taking the elements for which others were woken.

pub(crate) mod holds;
pub(crate) mod peeks;
pub(crate) mod rounds;
pub(crate) mod waiters;

use piccolo_command::blocking::take::{Receipt, Take, TakeAnswer};
use piccolo_command::blocking::{Awaited, Blocking, encode_with_keys};
use piccolo_resp::{Args, Reply};
use piccolo_schema::database::Database;
use piccolo_schema::ids::Version;
use piccolo_store::collection::Kind;
use piccolo_store::keyspace::{Key, Keyspace};

use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::features::messaging::leader::{RequestKey, answer_standing_requests};
use crate::shard::mesh::error::ClusterError;
use crate::shard::mesh::work::{Requester, RequestingShard, SlotWorkRequest};
use crate::shard::protocol::answer::MALFORMED_REQUEST;
use crate::shard::protocol::fields::TakeMode;
use crate::shard::protocol::internal::Internal;
use crate::shard::protocol::{encode_command, spans_in, with_args, write_reply};

/// Whether the client of this WAIT must let an older woken client pop first.
pub(crate) fn is_behind_another(replicas: &Replicas, wait: RequestKey) -> bool {
    let Some(standing) = &replicas.observers.standing else { return false };
    standing.waiter_of(wait).is_some_and(|index| standing.waiters.is_behind_another(index))
}

/// Keeps a take until the older woken clients have popped. Returns false if it runs now.
#[inline(never)]
pub(crate) fn defer_take(
    replicas: &mut Replicas,
    work: &SlotWorkRequest<'_>,
    requester: Requester,
) -> bool {
    let Some(standing) = &mut replicas.observers.standing else { return false };
    let Some(Internal::Take { wait, .. }) = Internal::decode(work.body) else { return false };
    let waiter = standing.waiter_of((work.head.source.node, work.head.source.shard, wait));
    waiter.is_some_and(|index| standing.waiters.defer_take(index, work, requester))
}

/// An encoded take that has reached the leader of its slot.
#[derive(Clone, Copy)]
pub(crate) struct TakeRequest<'a> {
    pub(crate) slot_index: usize,
    pub(crate) database: Database,
    pub(crate) source: RequestingShard,
    pub(crate) body: &'a [u8],
    /// The error for a command that needs memory, if the node is full.
    pub(crate) oom_error: Option<&'static str>,
}

/// Executes an encoded take. Returns the version that its answer must wait for, if any.
#[inline(never)]
pub(crate) fn run_take_request(
    replicas: &mut Replicas,
    env: &mut ShardEnv,
    TakeRequest { slot_index, database, source, body, oom_error }: TakeRequest<'_>,
    reply: &mut Reply<'_>,
) -> Option<Version> {
    let executed = Internal::decode(body).and_then(|request| {
        let (Internal::Take { receipt: key, number, mode, wait, command: words }
        | Internal::Read { receipt: key, number, mode, wait, command: words }) = request
        else {
            return None;
        };
        let spans = spans_in(body, &words);
        let args = (!spans.is_empty()).then(|| Args::new(body, &spans))?;
        let command = piccolo_command::resolve(&args).ok()?;
        let blocking = &Blocking::parse(command, &args)?;
        if mode == TakeMode::Peek {
            let keys = blocking.keys.clone().map(|index| args.get(index));
            let moves = blocking.return_place().is_none();
            return Some(peek(replicas, env, slot_index, database, keys, moves));
        }

        // A take may be repeated after a failover. Its receipt then gives the same answer, so
        // nothing is popped twice.
        let wait = (wait != 0).then_some((source.node, source.shard, wait));
        let is_repeat = mode != TakeMode::First;
        let is_held = |wait| rounds::is_held_by(replicas, replicas.slot_at(slot_index), wait);
        let yields = mode == TakeMode::Fence && !wait.is_some_and(is_held)
            || env.context.read_only_error_for(command).is_some();
        let receipt = command.is_write().then_some(Receipt { key, number, is_repeat });
        if let Some(receipt) = receipt
            && env.context.members.over.contains(&source.node)
        {
            return Some(answer_stopped_node(replicas, env, slot_index, receipt));
        }
        let resp3 = reply.resp3();
        let take = Take { command, args, blocking, resp3, receipt, oom_error, yields };
        Some(run_take(replicas, env, slot_index, database, &take, wait))
    });
    let Some((answer, awaited)) = executed else {
        reply.raw(MALFORMED_REQUEST);
        return None;
    };
    reply.raw(&answer);
    awaited
}

/// Answers 1 if one of the keys exists, and else 0. Unlike EXISTS, it counts no hit or miss. A
/// command that `moves` gets the number of unreserved elements, since its empty take is costly.
fn peek<'a>(
    replicas: &mut Replicas,
    env: &mut ShardEnv,
    slot_index: usize,
    database: Database,
    mut keys: impl Iterator<Item = &'a [u8]>,
    moves: bool,
) -> (Vec<u8>, Option<Version>) {
    let (tables, context) = (&replicas.local_slots[slot_index].table, &env.context);
    let (slot, standing) = (replicas.slot_at(slot_index), replicas.observers.standing.as_ref());
    let count = keys.find_map(|bytes| {
        let hash = context.hasher.hash(bytes);
        match tables.live_collection(database, Key { bytes, hash }, context.now.wall) {
            Ok(None) => None,
            Ok(Some(list)) if moves && list.collection_type() == Kind::List => {
                let id = (slot, database, hash);
                let reserved = standing
                    .map_or(0, |standing| standing.waiters.reserved(id, bytes, Awaited::List));
                Some(list.len().saturating_sub(reserved))
            }
            // Every move must run, to get its error.
            _ if moves => Some(u32::MAX as usize),
            _ => Some(1),
        }
    });
    let answer = write_reply(false, |reply| reply.count(count.unwrap_or(0)));
    (answer, replicas.mutate_and_replicate(env, slot_index, |_| {}))
}

/// Answers a take from a node that has stopped, without popping: the take may have waited here
/// until that node's process has exited. A repeated take still gets its stored answer.
fn answer_stopped_node(
    replicas: &mut Replicas,
    env: &mut ShardEnv,
    slot_index: usize,
    receipt: Receipt<'_>,
) -> (Vec<u8>, Option<Version>) {
    let mut stored = None;
    let awaited = replicas.mutate_and_replicate(env, slot_index, |keyspace| {
        stored = receipt.stored_answer(keyspace);
    });
    (stored.unwrap_or_else(|| ClusterError::NodeStopped.reply()), awaited)
}

/// Executes a take, and returns its answer and the version that the answer must wait for.
/// `wait` is the request by which its client was woken, or by which its round holds the slot.
pub(crate) fn run_take(
    replicas: &mut Replicas,
    env: &mut ShardEnv,
    slot_index: usize,
    database: Database,
    take: &Take<'_>,
    wait: Option<RequestKey>,
) -> (Vec<u8>, Option<Version>) {
    answer_standing_requests(replicas, env);
    let remove_wait = |replicas: &mut Replicas| {
        let standing = replicas.observers.standing.as_mut()?;
        standing.waiter_of(wait?)?;
        standing.remove(wait?)
    };
    let is_from_batch = take.blocking.return_place().is_some()
        && wait.is_some_and(|wait| end_reservation_of_batch(replicas, wait));
    // A client whose reservation has ended yields to none, or on a slow link all would.
    let is_late = wait.is_some() && !is_from_batch && remove_wait(replicas).is_none();
    let unreserved = (!is_late && !take.blocking.reads_streams())
        .then(|| find_unreserved(replicas, env, slot_index, database, take))
        .flatten();
    let mut answer = Vec::new();
    let awaited = replicas.mutate_and_replicate(env, slot_index, |keyspace| {
        keyspace.select(database);
        answer = match unreserved {
            Some(part) => part.run(take, keyspace).expect("the command was just encoded"),
            None => take.run(keyspace),
        };
    });
    // An aborted batch may run again, so the key stays held until the client waits again.
    if is_from_batch && !matches!(TakeAnswer::parse(&answer), TakeAnswer::Empty(_)) {
        remove_wait(replicas);
    }
    (answer, awaited)
}

/// Frees the elements that a batch has reserved for a WAIT, which goes on holding its key. Returns
/// false if no batch has woken it.
pub(crate) fn end_reservation_of_batch(replicas: &mut Replicas, wait: RequestKey) -> bool {
    let Some(standing) = &mut replicas.observers.standing else { return false };
    standing.waiter_of(wait).is_some_and(|index| standing.waiters.end_reservation_of_batch(index))
}

/// What a take may pop. `None` if reservations do not restrict it.
fn find_unreserved(
    replicas: &Replicas,
    env: &ShardEnv,
    slot_index: usize,
    database: Database,
    take: &Take<'_>,
) -> Option<Unreserved> {
    let (waiters, slot) =
        (&replicas.observers.standing.as_ref()?.waiters, replicas.slot_at(slot_index));
    let (context, Blocking { awaited, count, .. }) = (&env.context, take.blocking);
    let key_at = |index: usize| {
        let bytes = take.args.get(index);
        Key { bytes, hash: context.hasher.hash(bytes) }
    };
    let reserved = |key: Key<'_>| waiters.reserved((slot, database, key.hash), key.bytes, *awaited);
    if take.blocking.keys.clone().all(|index| reserved(key_at(index)) == 0) {
        return None;
    }
    let tables = &replicas.local_slots[slot_index].table;
    let first = take.blocking.keys.clone().find_map(|index| {
        let key = key_at(index);
        let value = tables.live_collection(database, key, context.now.wall);
        let free = awaited.available(b"", value, context.now.wall).0.saturating_sub(reserved(key));
        (free > 0).then_some(Unreserved { key: index, count: free.min(*count) })
    });
    Some(first.unwrap_or_default())
}

/// The first key of a blocking pop that has elements not reserved for other blocked clients, and
/// how many of them may be popped.
#[derive(Clone, Copy, Debug, Default)]
struct Unreserved {
    /// The argument index of the key.
    key: usize,
    /// The number of elements that may be popped; 0 if there is no such key.
    count: usize,
}

impl Unreserved {
    /// Runs the take with only this key and count.
    fn run(self, take: &Take<'_>, keyspace: &mut Keyspace<'_>) -> Option<Vec<u8>> {
        if self.count == 0 {
            return Some(Take { yields: true, ..*take }.run(keyspace));
        }
        let (mut blocking, count) = (take.blocking.clone(), self.count.to_string());
        let mut words: Vec<&[u8]> = take.args.iter().collect();
        if self.count < blocking.count {
            // Only BLMPOP and BZMPOP have a count above 1, as their last argument.
            *words.last_mut()? = count.as_bytes();
        }
        let body = with_args(&encode_command(&words), |args| {
            encode_with_keys(take.command, args, blocking.keys.clone(), &[self.key])
        })?;
        blocking.keys.end = blocking.keys.start + 1;
        with_args(&body, |args| Take { args: *args, blocking: &blocking, ..*take }.run(keyspace))
    }
}
