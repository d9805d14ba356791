//! Lets the reply to a change of users, to CLIENT KILL or to CLIENT PAUSE wait until the commands
//! that it forbids have ended. `docs/internals/stopping-clients.md` has the rules.
//!
//! A command that has not begun is checked again, and needs no wait. Any other may have committed
//! already, so it is never canceled. The client's shard records it as an *earlier command*, and the
//! administrator's task asks each shard to wait for those.

use std::collections::{BTreeMap, BTreeSet};

use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_schema::ids::NodeId;
use piccolo_schema::shard_message::ShardMessage;
use piccolo_schema::time::Moment;

use crate::shard::clients::Clients;
use crate::shard::clients::reply_order::{ReplyState, ReplyTo};
use crate::shard::mesh::shard_request::TaskId;
use crate::shard::mesh::work::{DEADLINE, Requester};
use crate::shard::protocol::failure::{Cause, Failure};
use crate::shard::runtime::forwarding::direct::Target;
use crate::shard::runtime::task::OnDisconnect;
use crate::shard::runtime::task_runner::{find_task, with_clients, with_shard};
use crate::shard::runtime::{call, task, wait};
use crate::shard::transport::ConnectionId;
use crate::simulation::Path;

const UNCONFIRMED_ERROR: &str = "UNKNOWN the change is in force, but commands that began before it \
    may still be running: repeat it to wait again, or see `piccolo status`";

/// Which commands of a client must end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Awaited {
    Writes,
    All,
}

/// The commands of a shard that had begun when their client was closed, paused or given other
/// permissions. Each is named like a task.
#[derive(Debug, Default)]
pub(crate) struct EarlierCommands(BTreeMap<TaskId, EarlierCommand>);

#[derive(Clone, Copy, Debug)]
struct EarlierCommand {
    added_at: Moment,
    /// An administrator waits for it. Otherwise its client has only gone.
    is_awaited: bool,
    /// None of its requests may be sent, or sent again.
    is_refused: bool,
}

impl EarlierCommands {
    fn add(&mut self, command: TaskId, now: Moment) {
        let new = EarlierCommand { added_at: now, is_awaited: false, is_refused: false };
        self.0.entry(command).or_insert(new);
    }

    /// Whether an administrator waits for the command with this reply.
    pub(super) fn is_awaited(&self, to: ReplyTo) -> bool {
        self.0.get(&(to.connection_id, to.reply_seq)).is_some_and(|it| it.is_awaited)
    }

    #[inline]
    pub(super) fn is_refused(&self, to: ReplyTo) -> bool {
        !self.0.is_empty()
            && self.0.get(&(to.connection_id, to.reply_seq)).is_some_and(|it| it.is_refused)
    }
}

impl Clients {
    /// Records the commands that `client` has begun.
    pub(crate) fn add_earlier_commands(
        &mut self,
        client: ConnectionId,
        awaited: Awaited,
        now: Moment,
    ) {
        let Some(session) = self.connections.get(client).map(|it| &it.session) else { return };
        let includes_reads = awaited == Awaited::All;
        let mut commands = Vec::new();
        if let Some(batch) = &session.batch {
            commands.push(batch.task);
        } else if let Some(waiter) = session.blocked {
            commands.push(self.messaging.blocked.task_of(waiter));
        } else if !session.replies.is_empty() && !self.registers.has_change_of(client) {
            let begun = session.replies.iter().filter(|(_, reply)| match &reply.state {
                ReplyState::Waiting => includes_reads || reply.sent.is_none_or(|sent| sent.write),
                ReplyState::Task(task) => {
                    includes_reads || task.on_disconnect() == OnDisconnect::Continue
                }
                ReplyState::Deferred | ReplyState::Offered { .. } | ReplyState::Ready(_) => false,
            });
            commands.extend(begun.map(|(reply_seq, _)| (client, reply_seq)));
        }
        for id in commands {
            if find_task(&mut self.connections, id).is_none_or(|(task, _)| task.has_begun()) {
                self.forwarder.earlier_commands.add(id, now);
            }
        }
    }

    /// As [`Self::add_earlier_commands`], for all clients.
    pub(crate) fn add_all_earlier_commands(&mut self, awaited: Awaited, now: Moment) {
        let clients: Vec<_> = self.connections.iter().map(|it| it.id).collect();
        for client in clients {
            self.add_earlier_commands(client, awaited, now);
        }
    }

    /// Forgets the earlier commands that have ended.
    pub(crate) fn remove_ended_commands(&mut self) {
        let Self { connections, forwarder, messaging, .. } = self;
        let mut earlier_commands = std::mem::take(&mut forwarder.earlier_commands);
        let mut with_requests: Option<BTreeSet<TaskId>> = None;
        earlier_commands.0.retain(|&id, _| {
            if find_task(connections, id).is_some() {
                return true;
            }
            match connections.session(id.0) {
                Some(session) => {
                    let reply = session.replies.pending(id.1);
                    reply.is_some_and(|reply| matches!(reply.state, ReplyState::Waiting))
                }
                // Only its requests and messages are left of a client that has gone.
                None => {
                    messaging.is_publishing(id.0)
                        || with_requests.get_or_insert_with(|| forwarder.commands()).contains(&id)
                }
            }
        });
        forwarder.earlier_commands = earlier_commands;
    }

    /// Fails what the earlier commands have not sent yet. Call it if the node has had no lease on
    /// its users, since the administrator may then have got the reply without this node.
    pub(crate) fn refuse_earlier_commands(&mut self) {
        for command in self.forwarder.earlier_commands.0.values_mut() {
            command.is_refused = true;
        }
    }
}

/// States that the running task has nothing in flight that could take effect, and that it checks
/// its client's permissions, the pause and its connection before it calls [`begin_command`].
pub(crate) fn end_command() {
    task::set_begun(false);
    with_clients(|clients, _, _| {
        clients.forwarder.earlier_commands.0.remove(&clients.connections.task_queue.running);
    });
}

/// States that the running task has passed these checks. No `await` may lie in between.
pub(crate) fn begin_command() {
    task::set_begun(true);
}

/// As [`begin_command`], for a task that continues after its client has gone. No later event of
/// that connection would record the command.
pub(crate) fn begin_command_of(client: ConnectionId) {
    begin_command();
    with_shard(|shard| {
        if shard.connections.get(client).is_none() {
            let (running, now) = (shard.tasks().running, shard.now());
            shard.forwarder.earlier_commands.add(running, now);
        }
    });
}

/// Waits for the earlier commands of this node, and for those of `peers`.
pub(crate) async fn await_shards(peers: &[ShardAddress], deadline: Moment) -> Result<(), Failure> {
    await_rounds(deadline, || (peers.to_vec(), Vec::new())).await
}

/// Waits for the earlier commands of all nodes, after a change of the users is in force.
pub(crate) async fn await_cluster() -> Result<(), Failure> {
    await_rounds(task::now().moment + DEADLINE, || {
        with_shard(|shard| {
            let peers = shard.peer_shards(|node| shard.is_live(node));
            let mut nodes: Vec<_> = peers.iter().map(|peer| peer.node).collect();
            nodes.push(shard.env.context.me);
            nodes.sort_unstable();
            nodes.dedup();
            (peers, nodes)
        })
    })
    .await
}

/// Repeats a round of requests until none is lost. `choose` returns the shards of other nodes to
/// ask, and the nodes for [`ShardMessage::Quiesce`].
async fn await_rounds(
    deadline: Moment,
    choose: impl Fn() -> (Vec<ShardAddress>, Vec<NodeId>),
) -> Result<(), Failure> {
    loop {
        let (mut shards, nodes) = choose();
        with_shard(|shard| {
            shards.extend(shard.own_shards().into_iter().filter(|it| *it != shard.own_address()));
        });
        let body = ShardMessage::Quiesce(nodes.clone()).encode();
        let send = |to: &ShardAddress| (call::send_direct(0, Target::Once(*to), &body), *to);
        let requests = shards.iter().map(send).collect();
        let mut is_confirmed = await_this_shard(nodes, deadline).await;
        call::answers_of_shards(requests, deadline, |_, answer| {
            let answer = answer.ok().and_then(|it| ShardMessage::decode(&it));
            is_confirmed &= answer == Some(ShardMessage::Quiesced(true));
        })
        .await;
        if task::now().moment >= deadline {
            return Err(Cause::Unknown.with(UNCONFIRMED_ERROR));
        }
        if is_confirmed {
            return Ok(());
        }
        wait::until_retry().await;
    }
}

/// Answers [`ShardMessage::Quiesce`].
pub(crate) async fn serve(nodes: Vec<NodeId>, requester: Requester) {
    let has_ended = await_this_shard(nodes, task::now().moment + DEADLINE).await;
    with_shard(|shard| shard.env.reply(requester, &ShardMessage::Quiesced(has_ended).encode()));
}

/// Returns whether this shard's earlier commands have ended before `deadline`.
async fn await_this_shard(nodes: Vec<NodeId>, deadline: Moment) -> bool {
    let started_at = task::now().moment;
    if !nodes.is_empty() {
        with_clients(|clients, slots, env| {
            // No other node can wait for the commands of one that is absent.
            let timeout = clients.forwarder.leader_wait();
            slots.canceled_writes.cancel_all_except(nodes, started_at, timeout);
            clients.refresh_users(slots, env);
            if !env.context.users.is_confirmed {
                // This node may lack the change, and so cannot tell which clients it concerns.
                clients.add_all_earlier_commands(Awaited::All, started_at);
                clients.refuse_earlier_commands();
            }
        });
    }
    with_shard(|shard| {
        for command in shard.forwarder.earlier_commands.0.values_mut() {
            command.is_awaited = true;
        }
    });
    loop {
        let has_ended = with_clients(|clients, _, _| {
            clients.remove_ended_commands();
            clients.forwarder.earlier_commands.0.values().all(|it| it.added_at > started_at)
                && !clients.messaging.blocked.has_returns()
        });
        if has_ended || task::now().moment >= deadline {
            return has_ended;
        }
        Path::AwaitedEarlierCommand.count();
        wait::until_next_poll(started_at).await;
    }
}
