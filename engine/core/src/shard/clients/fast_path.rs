//! The fast path of GET, SET and other commands on one slot.
//!
//! The command executes at once and writes its reply straight into the outbox, without a request
//! or a pending reply. [`replicas`](crate::shard::replicas::fast_path) decides whether the
//! slot allows it. Any other command is [dispatched](super::dispatch).

use std::ops::ControlFlow::{self, Break, Continue};

use piccolo_command::number::CommandNumber;
use piccolo_command::plain_read::is_plain_read;
use piccolo_command::{Executor, OrderClass, Pipelining};
use piccolo_resp::{Args, Reply, Span};
use piccolo_schema::ids::Slot;

use super::Clients;
use super::batch::{KeyLocation, ParsedCommand};
use super::connection::{Connection, Connections};
use super::session::Session;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::features::users::checks;
use crate::shard::replicas::fast_path::FastPathCommand;
use crate::shard::slots::Slots;
use crate::shard::slots::siblings::{NoSiblings, Siblings, run_at_sibling};
use crate::shard::transport::ConnectionId;

/// Behind a pending reply, the fast path ends once a client has this many bytes of unsent replies.
/// The slow path then applies backpressure.
const QUEUED_REPLY_BYTES_MAX: usize = 32 << 10;

/// Executes commands as long as each can take the fast path, in this shard or in an idle
/// sibling. Returns how many were executed.
#[inline]
pub(crate) fn run_fast_path(
    connections: &mut Connections,
    slots: &mut Slots,
    env: &mut ShardEnv,
    connection_id: ConnectionId,
    items: &[ParsedCommand],
    spans: &[Span],
    siblings: &mut dyn Siblings,
) -> usize {
    let Some(connection) = connections.get_mut(connection_id) else { return items.len() };
    let Connection { inbox, outbox, session, turn_output_limit, .. } = connection;
    if !session.allows_fast_path() || !env.context.skips_checks {
        return 0;
    }
    let user = session.login.user.as_deref();
    let (unread, mut last) = (inbox.unread(), None);
    let (ShardEnv { context, shared_command_buffers, .. }, mut done) = (env, 0);
    for item in items {
        let (Some(key_location), Ok(command)) = (item.key_location, &item.command) else {
            break;
        };
        if outbox.is_longer_than_or_full(*turn_output_limit)
            || matches!(command.executor, Executor::Script(_))
        {
            break;
        }
        let spans = item.spans_of(spans);
        if user.is_some_and(|user| !checks::allows(user, command, unread, spans)) {
            break;
        }
        let args =
            Args::new(unread, spans).with_hash(u16::from(command.keys.first), key_location.hash);
        let call = FastPathCommand {
            command,
            args,
            slot: key_location.slot,
            database: session.database,
            shared_command_buffers,
        };
        let start = outbox.bytes.len();
        let mut reply = outbox.reply_writer(session.resp3);
        let is_executed = if let Some(slot_index) = key_location.slot_index {
            slots.run_fast_path(context, slot_index as usize, context.now, &call, &mut reply)
        } else if context.settings.has_local_reads()
            && is_for_follower(slots, context, session, call.slot)
        {
            slots.read_at_follower(context, siblings, &call, &mut reply)
        } else {
            let sibling = slots.partition.sibling_shard_of(key_location.slot);
            sibling
                .is_some_and(|at| run_at_sibling(siblings, at, (slots, context), &call, &mut reply))
        };
        if !is_executed {
            break;
        }
        match outbox.bytes.get(start) {
            Some(b'-') => {
                count_error(context, command.number, &outbox.bytes[start..]);
            }
            _ => context.counters.calls.count_ok(command.number),
        }
        (done, last) = (done + 1, Some(*command));
    }
    if let Some(command) = last {
        context.counters.commands += done as u64;
        session.info.last_command = command.name;
        session.info.last_active_at = context.now.moment;
        session.grow_read_ahead();
    }
    done
}

impl Clients {
    /// Executes a command in a slot of this shard, while earlier replies of its client are
    /// pending, and queues its reply behind them. If the fast path does not apply, continues with
    /// the command's pipelining, if that is known by then.
    #[inline]
    pub(crate) fn run_behind_pending_replies(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        connection_id: ConnectionId,
        item: &ParsedCommand,
        spans: &[Span],
    ) -> ControlFlow<(), Option<Pipelining>> {
        let (Some(KeyLocation { slot, slot_index, hash }), Ok(command)) =
            (item.key_location, &item.command)
        else {
            return Continue(None);
        };
        if slot_index.is_none()
            && !(env.context.settings.has_local_reads()
                && self.may_read_behind_pending_replies(slots, connection_id, command.number, slot))
        {
            return Continue(None);
        }
        let Some(Connection { inbox, outbox, session, .. }) =
            self.connections.get_mut(connection_id)
        else {
            return Continue(None);
        };
        let ShardEnv { context, shared_command_buffers, .. } = env;
        let (unread, spans) = (inbox.unread(), item.spans_of(spans));
        if session.replies.is_empty()
            || !session.is_in_plain_mode()
            || session.batch.is_some()
            || session.replies.ready_bytes() + outbox.unsent_bytes() > QUEUED_REPLY_BYTES_MAX
            || matches!(command.executor, Executor::Script(_))
            || ParsedCommand::has_long_command(std::slice::from_ref(item))
            || self.forwarder.would_overtake_here(slots, &session.replies, slot)
            || !context.skips_checks
            || session
                .login
                .user
                .as_ref()
                .is_some_and(|it| !checks::allows(it, command, unread, spans))
        {
            return Continue(None);
        }
        let args = Args::new(unread, spans).with_hash(u16::from(command.keys.first), hash);
        let pipelining = session.pipelining(command, &args);
        let declined = Continue(Some(pipelining));
        match pipelining.class {
            OrderClass::Plain if session.replies.has_only_plain_commands() => {}
            // The slow path remembers its key for an EXPIRE that may follow.
            OrderClass::Acquire => return declined,
            class if session.replies.must_defer(class, slot) => return declined,
            _ => {}
        }
        let database = session.database;
        let call = FastPathCommand { command, args, slot, database, shared_command_buffers };
        let bytes = &mut self.reply_buffer;
        let reply = &mut Reply::new(bytes, session.resp3);
        let is_executed = match slot_index {
            Some(_) => {
                slots.run_here_or_at_sibling(context, &mut NoSiblings, slot_index, &call, reply)
            }
            None => slots.read_at_follower(context, &mut NoSiblings, &call, reply),
        };
        if !is_executed {
            return declined;
        }
        session.replies.update_estimate(bytes.len());
        session.replies.push_ready(bytes);
        session.info.last_command = command.name;
        session.info.last_active_at = context.now.moment;
        session.grow_read_ahead();
        let result = self.connections.error_counts.record_reply(bytes);
        context.counters.calls.count(command.number, result);
        context.counters.commands += 1;
        bytes.clear();
        bytes.shrink_to(QUEUED_REPLY_BYTES_MAX);
        Break(())
    }

    /// Whether a command is a plain read in this shard that would overtake nothing in its slot.
    #[inline(never)]
    fn may_read_behind_pending_replies(
        &mut self,
        slots: &Slots,
        connection_id: ConnectionId,
        command: CommandNumber,
        slot: Slot,
    ) -> bool {
        is_plain_read(command)
            && slots.partition.sibling_shard_of(slot).is_none()
            && self.connections.session(connection_id).is_some_and(|it| {
                it.allows_follower_reads()
                    && it.replies.last_unanswered_in(slot, it.replies.next_seq()).is_none()
            })
    }
}

#[inline(never)]
fn is_for_follower(slots: &Slots, context: &Context, session: &Session, slot: Slot) -> bool {
    session.allows_follower_reads() && slots.routes.get(slot).leader != context.me
}

#[cold]
fn count_error(context: &mut Context, command: CommandNumber, reply: &[u8]) {
    let result = context.own_shared_counters().info().errors.record_reply(reply);
    context.counters.calls.count(command, result);
}
