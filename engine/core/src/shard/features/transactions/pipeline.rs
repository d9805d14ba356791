//! Collects a connection's consecutive transactions and scripts, which one
//! [task](super::coordinator::pipelined) then runs in batches. Any other command waits until all of
//! them are answered, as it would for each alone.

use piccolo_command::script::declared_keys;
use piccolo_command::{Command, Executor, SessionCommand};
use piccolo_schema::ids::Slot;

use super::coordinator::pipelined;
use super::dispatch::are_available;
use super::member::{BATCH_BYTES_MAX, BATCH_MEMBERS_MAX, MEMBER_BYTES_MAX, Member, is_publish};
use crate::shard::clients::backpressure::budget::ClientMemoryBudget;
use crate::shard::clients::connection::Connections;
use crate::shard::clients::dispatch::Invocation;
use crate::shard::clients::reply_order::{ReplyState, ReplyTo};
use crate::shard::clients::session::Session;
use crate::shard::context::Context;
use crate::shard::mesh::shard_request::TaskId;
use crate::shard::protocol::failure::ReplyResult;
use crate::shard::protocol::with_args;
use crate::shard::runtime::io::ShardIo;
use crate::shard::transport::ConnectionId;

/// A member, and the position of its reply.
#[derive(Debug)]
pub(super) struct PipelinedMember {
    pub(super) member: Member,
    reply_to: ReplyTo,
    /// The generation of the users against which it was last checked.
    pub(super) generation: u64,
}

impl PipelinedMember {
    /// Delivers its reply, and stops counting it as memory of the client.
    pub(super) fn answer(&self, io: &mut ShardIo<'_>, result: &ReplyResult) {
        if let Some(connection) = io.connections.get_mut(self.reply_to.connection_id) {
            let charged = &mut connection.partial_result_bytes;
            *charged = charged.saturating_sub(self.member.memory_bytes());
        }
        io.connections.deliver_result(&mut io.env.context, self.reply_to, result);
    }
}

/// The members that wait for a connection's task. It exists until all members are answered.
#[derive(Debug)]
pub(crate) struct PipelineBatch {
    pub(crate) task: TaskId,
    members: Vec<PipelinedMember>,
    bytes: usize,
    /// The only slot of the latest member.
    last_slot: Option<Slot>,
}

impl PipelineBatch {
    /// Whether a command may be dispatched now: it has no effect yet, or it becomes a member or
    /// waits by itself.
    #[inline(never)]
    pub(crate) fn admits(&self, call: &Invocation<'_>, is_queued: bool) -> bool {
        match call.command.executor {
            Executor::Session(SessionCommand::Multi | SessionCommand::Exec) => true,
            Executor::Slot(_) | Executor::Split(..) => is_queued,
            Executor::Script(_) => {
                // A script without declared keys starts when it is dispatched.
                let keys = declared_keys(call.args.get(2), call.args.len());
                !is_queued
                    && (call.slot.is_some() || keys.is_ok_and(|keys| !keys.is_empty()))
                    && call.slot.zip(self.last_slot).is_none_or(|(own, last)| own == last)
            }
            _ => is_queued && is_publish(call.command),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn take(&mut self) -> Vec<PipelinedMember> {
        self.bytes = 0;
        std::mem::take(&mut self.members)
    }
}

/// Makes the transaction of an EXEC a member.
pub(crate) fn add_transaction(io: &mut ShardIo<'_>, call: &Invocation<'_>) {
    if let Some(queued) =
        io.connections.session(call.connection_id).and_then(|session| session.transaction.take())
    {
        add(io, call.connection_id, Member { commands: queued.commands, ..Member::default() });
        io.connections.update_charge(call.connection_id);
    }
}

/// Makes a script that has its text and its caller a member. Returns false if it cannot be one.
pub(crate) fn add_script(io: &mut ShardIo<'_>, call: &Invocation<'_>) -> bool {
    let Invocation { connection_id, resp_bytes, .. } = *call;
    let Some(session) = io.connections.get(connection_id).map(|connection| &connection.session)
    else {
        return false;
    };
    if !can_add(&io.env.context, session, call, resp_bytes.len())
        || !has_space(&io.connections.budget)
    {
        return false;
    }
    let script = call.to_queued(session.database);
    add(
        io,
        call.connection_id,
        Member { commands: vec![script], is_bare: true, ..Member::default() },
    );
    true
}

/// Whether the connection's batch has space for `bytes`, or a batch should begin because the next
/// command may join it. A node alone has no round trips to save. A full node refuses commands
/// when they are queued, so an earlier member must first have its chance to free memory.
pub(super) fn can_add(
    context: &Context,
    session: &Session,
    call: &Invocation<'_>,
    bytes: usize,
) -> bool {
    let may_join = |next: &Command| {
        matches!(next.executor, Executor::Script(_) | Executor::Session(SessionCommand::Multi))
    };
    let has_successor = || {
        with_args(call.following_input, |next| piccolo_command::resolve(next).is_ok_and(may_join))
    };
    !context.members.peers.is_empty()
        && !context.switches.no_batches
        && are_available(session.listener_kind)
        && !context.is_full()
        && session.pushes.is_none()
        && bytes <= MEMBER_BYTES_MAX
        && match &session.batch {
            Some(batch) => {
                batch.members.len() < BATCH_MEMBERS_MAX && batch.bytes + bytes <= BATCH_BYTES_MAX
            }
            None => session.replies.is_empty() && has_successor() == Some(true),
        }
}

/// Batches stop well below half of the budget, where MULTI begins to refuse commands.
pub(super) fn has_space(budget: &ClientMemoryBudget) -> bool {
    budget.bytes() <= budget.bytes_max() / 4
}

fn add(io: &mut ShardIo<'_>, connection_id: ConnectionId, member: Member) {
    let Connections { table, task_queue, .. } = io.connections;
    let Some(session) = table.get_mut(connection_id).map(|connection| &mut *connection.session)
    else {
        return;
    };
    let reply_seq = session.reserve_reply(&mut io.env.context, ReplyState::Waiting, None);
    let batch = session.batch.get_or_insert_with(|| {
        let task = task_queue.spawn_task(pipelined::task(connection_id), session.resp3);
        Box::new(PipelineBatch { task, members: Vec::new(), bytes: 0, last_slot: None })
    });
    (batch.bytes, batch.last_slot) = (batch.bytes + member.bytes(), member.slot());
    let reply_to = ReplyTo { connection_id, reply_seq, task_part_index: 0 };
    let memory_bytes = member.memory_bytes();
    let generation = io.env.context.users.generation;
    batch.members.push(PipelinedMember { member, reply_to, generation });
    io.connections.add_partial_result_bytes(connection_id, memory_bytes);
}
