//! Forwards the commands of a pipeline in the order that their [classes](OrderClass) require: at
//! once, or when the commands that they wait for are answered.

use piccolo_command::{OrderClass, Pipelining};
use piccolo_schema::link::RequestKind;

use crate::shard::clients::Clients;
use crate::shard::clients::dispatch::Invocation;
use crate::shard::clients::reply_order::dependencies::{
    Deadlines, DeferredCommand, Effect, KeyedCommand,
};
use crate::shard::clients::reply_order::{ReplyState, ReplyTo};
use crate::shard::clients::session::Pause;
use crate::shard::env::ShardEnv;
use crate::shard::protocol::SlotRequest;
use crate::shard::runtime::io::ShardIo;
use crate::shard::slots::Slots;

impl ShardIo<'_> {
    /// Forwards or defers the `request` for a RESP command. Returns false, and pauses the client,
    /// if the command must be dispatched again later.
    #[inline]
    pub(crate) fn forward_command(
        &mut self,
        call: &Invocation<'_>,
        request: SlotRequest<'_>,
    ) -> bool {
        let Invocation { connection_id, command, ref args, .. } = *call;
        let Some(connection) = self.connections.table.get_mut(connection_id) else { return true };
        let session = &mut connection.session;
        let mut pipelining = call.pipelining.unwrap_or_else(|| session.pipelining(command, args));
        if pipelining.class == OrderClass::Plain && session.replies.has_only_plain_commands() {
            return self.forward_now(connection_id, request, pipelining);
        }
        let hash = || args.key(1, |key| self.env.context.hasher.hash(key)).hash;
        let key = (command.keys.first == 1).then(|| (request.database, request.slot, hash()));
        let previous =
            session.replies.previous_command().filter(|previous| Some(previous.key) == key);
        // As a plain command, each EXPIRE of a bulk load would delay the next key by a round.
        if let Some(KeyedCommand { class, .. }) = previous
            && matches!(class, OrderClass::Acquire | OrderClass::Addition)
            && pipelining.class == OrderClass::Plain
            && command.limits_key()
        {
            pipelining.class = class;
        }

        // A command that must follow earlier ones in other slots is deferred. If that is not
        // possible, the client waits for their replies.
        let Pipelining { class, has_short_reply, .. } = pipelining;
        if !session.replies.must_defer(class, request.slot) {
            if !self.forward_now(connection_id, request, pipelining) {
                return false;
            }
        } else if !session.replies.can_defer(&self.connections.budget, &request)
            // A tracked read must directly follow its TRACK, which any change in between would end.
            || session.tracks_reads() && !has_short_reply
        {
            session.pause = Pause::UntilAnswered;
            return false;
        } else {
            let replaces =
                previous.is_some_and(|previous| previous.only_deletes) && command.creates_key(args);
            let timeout = self.forwarder.requests.request_timeout.0;
            let deadlines = Deadlines::new(self.now(), timeout);
            defer(self, call, request, pipelining, deadlines, replaces);
        }
        if let Some((key, session)) = key.zip(self.connections.session(connection_id)) {
            let only_deletes = class == OrderClass::Deletion && has_short_reply && args.len() == 2;
            session.replies.set_previous_command(KeyedCommand { key, class, only_deletes });
        }
        true
    }
}

impl Clients {
    /// Sends or refuses the deferred commands that wait for nothing more.
    #[inline]
    pub(crate) fn send_deferred(&mut self, slots: &mut Slots, env: &mut ShardEnv) {
        if !self.connections.deferred_commands_due.is_empty() {
            self.send_ready_commands(slots, env);
        }
    }

    #[inline(never)]
    fn send_ready_commands(&mut self, slots: &mut Slots, env: &mut ShardEnv) {
        let Self { connections, forwarder, backpressure, .. } = self;
        let may_send = |is_write| !backpressure.pause.is_some_and(|pause| pause.covers(is_write));
        while let Some(connection_id) = connections.deferred_commands_due.pop_front() {
            while let Some(session) = connections.session(connection_id)
                && let Some(command) = session.replies.take_ready_command(
                    |command| {
                        may_send(command.is_write)
                            .then(|| forwarder.path_of(slots, &env.context, command))
                    },
                    forwarder.reroute_count(slots),
                )
            {
                let DeferredCommand { reply_seq, request, resp3, refusal, .. } = command;
                let reply_to = ReplyTo { connection_id, reply_seq, task_part_index: 0 };
                match refusal {
                    Some(error) => connections.deliver(&mut env.context, reply_to, &error),
                    None => ShardIo { connections, forwarder, slots, env }
                        .forward(request, resp3, reply_to),
                }
            }
        }
    }
}

/// Reserves a reply for a command, and defers it. If it `replaces` the key of a deferred DEL, both
/// become one transaction. No client then finds the key absent, so the DEL releases no lock, and
/// need not wait.
fn defer(
    ShardIo { connections, slots, env: ShardEnv { context, .. }, .. }: &mut ShardIo<'_>,
    call: &Invocation<'_>,
    request: SlotRequest<'_>,
    pipelining: Pipelining,
    deadlines: Deadlines,
    replaces: bool,
) {
    let connection_id = call.connection_id;
    let session = connections.session(connection_id).filter(|_| replaces);
    let deletion = session.and_then(|session| session.replies.take_last_deletion());
    let reply_seq = connections.reserve_reply(context, connection_id, ReplyState::Deferred, None);
    let Some(session) = connections.session(connection_id) else { return };
    let SlotRequest { task_part_id, slot, database, kind, is_write, body } = request;
    let (kind, body) = match &deletion {
        Some(deletion) => (RequestKind::Unit, [&deletion.body[..], &body].concat().into()),
        None => (kind, body.into_owned().into()),
    };
    let request = SlotRequest { task_part_id, slot, database, kind, is_write, body };
    let effect = if session.only_reads(call, (&slots.scripts, context.now.moment)) {
        Effect::Read
    } else if call.command.pipelining(&call.args).class == OrderClass::Addition {
        Effect::Addition
    } else {
        Effect::Other
    };
    session.replies.defer_last(call.command, pipelining, request, session.resp3, effect, deadlines);
    if let Some(pending) = session.replies.pending(reply_seq).filter(|_| deletion.is_some()) {
        pending.answers_previous_command = true;
        if session.replies.mark_deferred_due() {
            connections.deferred_commands_due.push_back(connection_id);
        }
    }
    connections.update_charge(connection_id);
}
