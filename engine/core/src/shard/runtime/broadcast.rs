//! Merges the answers of all shards of this node: CLIENT LIST, CONFIG SET, SLOWLOG and others.
//! A command can also ask the shards of other nodes.

use std::cmp::Reverse;

use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_resp::{Reply, value};
use piccolo_schema::shard_message::ShardMessage;
use piccolo_schema::time::Moment;

use super::forwarding::direct::Target;
use super::task::{OnDisconnect, Task};
use super::task_runner::{try_begin_task, with_clients, with_shard};
use super::wait::until_retry;
use super::{call, task};
use crate::shard::clients::connection::Connections;
use crate::shard::env::ShardEnv;
use crate::shard::mesh::shard_request::{PauseTimes, ShardRequest, TaskId};
use crate::shard::mesh::slot_stats::SlotStatsQuery;
use crate::shard::mesh::work::DEADLINE;
use crate::shard::protocol::failure::{Cause, Failure};
use crate::shard::runtime::quiescence;
use crate::shard::transport::ConnectionId;

const NOT_LISTED_ERROR: &[u8] = b"-TRYAGAIN a live node has not answered: see `piccolo status`, \
    or ask each node at its cluster port\r\n";
const KILL_UNKNOWN_ERROR: &[u8] = b"-UNKNOWN a live node has not answered, so the clients may or \
    may not be closed: repeat the command, or see `piccolo status`\r\n";
const PAUSE_UNKNOWN_ERROR: &[u8] = b"-UNKNOWN a live node has not answered, so its clients may or \
    may not be paused: repeat the command, or see `piccolo status`\r\n";

/// An encoded direct request, and the shards of other nodes that get it.
#[derive(Debug)]
pub(crate) struct PeerQuery {
    pub(crate) shards: Vec<ShardAddress>,
    pub(crate) body: Vec<u8>,
    pub(crate) command: PeerCommand,
}

/// The subcommand of CLIENT that asks other nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PeerCommand {
    List,
    /// With the number of ids, if it has any. With that many closed, no further answer matters.
    Kill(Option<usize>),
    /// PAUSE or UNPAUSE.
    Pause,
}

/// How the shards' answers become one reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AnswerMergeFormat {
    /// The shards' texts, concatenated.
    Text,
    /// The answers unchanged, concatenated.
    Frames,
    /// The sum of the shards' numbers.
    Count,
    /// At most this many of the latest entries of all slow logs.
    LatestSlowlogEntries(usize),
    /// The slots of all shards, in the order of the query.
    SlotStats(SlotStatsQuery),
    /// OK once all shards have answered, whatever their answers are.
    Ok,
    /// OK if the sum is at least one, else the error "No such client".
    OkIfAnyClient,
}

/// Starts a client's task that merges an answer from every shard, and sends `request` to the
/// siblings. The caller queues this shard's answer. `None` if the
/// command must wait for earlier ones.
pub(crate) fn begin_broadcast(
    connections: &mut Connections,
    env: &mut ShardEnv,
    client: ConnectionId,
    request: &ShardRequest,
    peers: Option<PeerQuery>,
    format: AnswerMergeFormat,
) -> Option<TaskId> {
    let (shards, started_at) = (env.context.shards, env.context.now.moment);
    let kills = matches!(request, ShardRequest::KillClients(_));
    let pause =
        if let ShardRequest::PauseClients { times, .. } = request { Some(*times) } else { None };
    let merge = async move {
        let mut answers = call::queued_answers(shards.into()).await;
        let mut answered = Vec::new();
        let mut result = match peers {
            Some(peers) => peers.ask(&mut answered, &mut answers).await,
            None => Ok(()),
        };
        let of_peers = &answers[shards.into()..];
        if kills && result.is_ok() {
            let concerned = shards_with_kills(&answered, of_peers);
            result =
                Box::pin(quiescence::await_shards(&concerned, task::now().moment + DEADLINE)).await;
        } else if let Some(times) = pause {
            if result.is_ok() {
                result = Box::pin(quiescence::await_shards(&answered, started_at + DEADLINE)).await;
            }
            Box::pin(restart_pause(times, started_at, &answered, of_peers)).await;
        }
        result?;
        Ok(task::reply(|reply| format.merge(&answers, reply)))
    };
    // Only its task ends the hold of a pause.
    let make = || Task::new(OnDisconnect::continue_if(pause.is_some()), merge).without_keys();
    let task = try_begin_task(connections, &mut env.context, client, make)?;
    for batch in env.mesh.sibling_batches() {
        batch.shard_requests.push((Some(task), request.clone()));
    }
    Some(task)
}

/// The shards whose `answers` count a closed client. If none does, the command may be a repeat that
/// is to wait again, so all are returned.
fn shards_with_kills(shards: &[ShardAddress], answers: &[Vec<u8>]) -> Vec<ShardAddress> {
    let counted = shards.iter().zip(answers).filter(|(_, answer)| value::integer(answer) > Some(0));
    let counted: Vec<_> = counted.map(|(shard, _)| *shard).collect();
    if counted.is_empty() { shards.to_vec() } else { counted }
}

/// Lets a pause last for its whole timeout after its reply, in this node and in the `peers` that
/// gave these `answers`. If the request is lost, a peer's pause only lasts until its hold ends.
async fn restart_pause(
    times: PauseTimes,
    started_at: Moment,
    peers: &[ShardAddress],
    answers: &[Vec<u8>],
) {
    let timeout = times.until.since(started_at);
    let requests = peers.iter().zip(answers).filter_map(|(to, answer)| {
        let held_until = Moment(value::integer(answer)?.cast_unsigned());
        let body = ShardMessage::RestartPause { timeout, held_until }.encode();
        Some((call::send_direct(0, Target::Once(*to), &body), *to))
    });
    call::answers_of_shards(requests.collect(), started_at + DEADLINE, |_, _| {}).await;
    let times = PauseTimes { until: task::now().moment + timeout, ..times };
    with_clients(|clients, _, env| {
        clients.backpressure.restart_pause(times);
        env.mesh.broadcast(&ShardRequest::RestartPause(times));
    });
}

impl PeerQuery {
    /// Adds the answers of all live nodes to those of this one, and their shards to `answered`.
    async fn ask(
        mut self,
        answered: &mut Vec<ShardAddress>,
        answers: &mut Vec<Vec<u8>>,
    ) -> Result<(), Failure> {
        if self.has_killed_all(answers) {
            return Ok(());
        }
        let (deadline, mut result) = (task::now().moment + DEADLINE, Ok(()));
        loop {
            let shards = std::mem::take(&mut self.shards);
            call::shards(&shards, &self.body, deadline, |shard, answer| match answer {
                Ok(answer) => {
                    answers.push(answer);
                    answered.push(shard);
                }
                Err(Failure { cause: Cause::Unknown, .. }) => self.shards.push(shard),
                Err(failure) => result = Err(failure),
            })
            .await;
            with_shard(|shard| self.shards.retain(|it| shard.is_live(it.node)));
            if self.shards.is_empty() || self.has_killed_all(answers) {
                return result;
            }
            let unknown = |reply: &[u8]| Failure { cause: Cause::Unknown, reply: reply.into() };
            match self.command {
                // A repeat would not count the clients that the lost request has closed.
                PeerCommand::Kill(_) => return Err(unknown(KILL_UNKNOWN_ERROR)),
                _ if task::now().moment < deadline => until_retry().await,
                PeerCommand::List => return Err(Failure::of_command(NOT_LISTED_ERROR)),
                PeerCommand::Pause => return Err(unknown(PAUSE_UNKNOWN_ERROR)),
            }
        }
    }

    fn has_killed_all(&self, answers: &[Vec<u8>]) -> bool {
        let counts = answers.iter().filter_map(|answer| value::integer(answer));
        matches!(self.command, PeerCommand::Kill(Some(max)) if counts.sum::<i64>() as usize >= max)
    }
}

impl AnswerMergeFormat {
    fn merge(self, answers: &[Vec<u8>], reply: &mut Reply<'_>) {
        let answers = answers.iter().map(Vec::as_slice);
        let sum = || answers.clone().filter_map(value::integer).sum::<i64>();
        match self {
            Self::Text => {
                let text = answers.filter_map(value::bulk).collect::<Vec<_>>().concat();
                match std::str::from_utf8(&text) {
                    Ok(text) => reply.verbatim(*b"txt", text),
                    Err(_) => reply.bulk(&text),
                }
            }
            Self::Frames => answers.for_each(|answer| reply.raw(answer)),
            Self::Count => reply.integer(sum()),
            Self::LatestSlowlogEntries(count) => {
                let mut entries: Vec<_> =
                    answers.filter_map(value::array_items).flatten().collect();
                entries.sort_by_cached_key(|entry| Reverse((time_and_id(entry), *entry)));
                entries.truncate(count);
                reply.array(entries.len());
                for entry in entries {
                    reply.raw(entry);
                }
            }
            Self::SlotStats(query) => query.merge(answers, reply),
            Self::Ok => reply.ok(),
            Self::OkIfAnyClient if sum() > 0 => reply.ok(),
            Self::OkIfAnyClient => reply.error("ERR No such client"),
        }
    }
}

fn time_and_id(slowlog_entry: &[u8]) -> (Option<i64>, Option<i64>) {
    let mut numbers = value::array_items(slowlog_entry).into_iter().flatten().map(value::integer);
    let id = numbers.next().flatten();
    (numbers.next().flatten(), id)
}
