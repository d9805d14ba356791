//! What becomes of a command that was read: it is run at once, queued, asked of one slot or of
//! several, or left to the console.

use std::borrow::Cow;
use std::ops::ControlFlow;

use piccolo_schema::ids::Slot;
use piccolo_schema::link::RequestKind;

use super::Clients;
use super::batch::{Item, Rejection};
use super::budget::QUEUE_OUT_OF_MEMORY;
use super::connection::Connection;
use super::redirect::{CROSS_SLOT, misplaced_command};
use super::sweeps::{sweep_kind, swept_slots};
use crate::command::spec::Flags;
use crate::command::{Command, Place, SessionCommand};
use crate::measures::calls::{CallResult, OTHER};
use crate::resp::{Args, Span};
use crate::shard::around::Around;
use crate::shard::context::Context;
use crate::shard::slots::Slots;
use crate::shard::slots::plain::{Call, Siblings, run_at_sibling};
use crate::shard::stream::StreamKey;
use crate::shard::stream::inbox::Inbox;
use crate::shard::task;
use crate::shard::task::{Ask, Queued, Split, TRANSACTION_BYTES_MAX, Task, Transaction};

/// A command that is not plain.
pub(crate) struct Invocation<'a> {
    pub(crate) key: StreamKey,
    pub(crate) command: &'static Command,
    pub(crate) args: Args<'a>,
    /// Of all its keys, if they share one.
    pub(crate) slot: Option<Slot>,
    /// All of it, in RESP.
    pub(crate) body: &'a [u8],
}

/// What has become of it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fate {
    /// It is answered, or has its place among the replies.
    Taken,
    /// It has to wait for what was asked before it, and is read again.
    Waits,
    /// It is about the connection, the node or the cluster.
    ForConsole(SessionCommand),
}

impl Clients {
    /// Executes commands for as long as each is plain, here or in a sibling that can be had.
    /// Returns how many.
    #[inline]
    pub(crate) fn run_while_plain(
        &mut self,
        slots: &mut Slots,
        around: &mut Around,
        key: StreamKey,
        items: &[Item],
        spans: &[Span],
        siblings: &mut dyn Siblings,
    ) -> usize {
        let Some(stream) = self.connections.get_mut(key) else { return items.len() };
        let Connection { inbox, outbox, session, turn_end, .. } = stream;
        if !session.is_open() {
            return 0;
        }
        let (unread, mut last) = (inbox.unread(), None);
        let (Around { context, lender, .. }, mut done) = (around, 0);
        for item in items {
            let (Some(keyed), Ok(command)) = (item.keyed, &item.command) else { break };
            if outbox.is_beyond(*turn_end) {
                break;
            }
            let args = Args::new(unread, item.spans_of(spans))
                .with_hash(u16::from(command.keys.first), keyed.hash);
            let call = Call { command, args, slot: keyed.slot, lender };
            let start = outbox.bytes.len();
            let mut reply = outbox.reply(session.resp3);
            let plain = if let Some(place) = keyed.place {
                slots.run_plain(context, place as usize, context.now, &call, &mut reply)
            } else {
                let there = slots.share.sibling_of(keyed.slot);
                there.is_some_and(|at| run_at_sibling(siblings, at, context, &call, &mut reply))
            };
            if !plain {
                break;
            }
            match outbox.bytes.get(start) {
                Some(b'-') => {
                    context.counters.calls.count_error(command.number, &outbox.bytes[start..]);
                }
                _ => context.counters.calls.count_ok(command.number),
            }
            (done, last) = (done + 1, Some(*command));
        }
        if let Some(command) = last {
            context.counters.commands += done as u64;
            session.last_command = command.name;
            session.active = context.now.moment;
            session.read_further();
        }
        done
    }

    /// Begins with what is not plain. Returns the command, and the inbox in which it lies: that is
    /// taken out until [`Self::end_command`]. Or else whether it is done with, by being rejected.
    pub(crate) fn begin_command(
        &mut self,
        context: &mut Context,
        key: StreamKey,
        item: &Item,
    ) -> ControlFlow<bool, (&'static Command, Inbox)> {
        let Some(Connection { inbox, outbox, session, .. }) = self.connections.get_mut(key) else {
            return ControlFlow::Break(true);
        };
        if outbox.is_full() {
            // Read again once the client has taken some.
            return ControlFlow::Break(false);
        }
        session.active = context.now.moment;
        session.ahead = session.ahead.saturating_mul(2);
        match &item.command {
            Ok(command) => {
                session.last_command = command.name;
                (session.calling, session.said) = (Some(command.number), CallResult::Ok);
                ControlFlow::Continue((command, std::mem::take(inbox)))
            }
            Err(rejection) => {
                self.reject(context, key, rejection);
                ControlFlow::Break(true)
            }
        }
    }

    fn reject(&mut self, context: &mut Context, key: StreamKey, rejection: &Rejection) {
        let session = self.connections.session(key);
        let Some(session) = session.filter(|_| !matches!(rejection, Rejection::Blank)) else {
            return;
        };
        let text = session.refuse(rejection);
        self.say_error(key, &text);
        context.counters.calls.count(OTHER, CallResult::Error);
        if let Some(session) = self.connections.session(key) {
            session.end_skip();
        }
        if matches!(rejection, Rejection::Protocol { .. }) {
            self.close_after_replies(key);
        }
    }

    /// Takes the inbox back, and counts a command that was `taken` unless its answer is to come.
    pub(crate) fn end_command(
        &mut self,
        context: &mut Context,
        key: StreamKey,
        inbox: Inbox,
        taken: bool,
    ) {
        context.counters.commands += u64::from(taken);
        let Some(stream) = self.connections.get_mut(key) else { return };
        stream.inbox = inbox;
        if taken {
            if let Some(number) = stream.session.calling.take() {
                context.counters.calls.count(number, stream.session.said);
            }
            stream.session.end_skip();
        }
    }

    /// Sends a command on its way.
    pub(crate) fn dispatch(
        &mut self,
        slots: &mut Slots,
        around: &mut Around,
        call: &Invocation<'_>,
    ) -> Fate {
        let Invocation { key, command, ref args, slot, body } = *call;
        let Some(Connection { outbox, session, .. }) = self.connections.get_mut(key) else {
            return Fate::Taken;
        };
        if !session.authenticated && !command.flags.contains(Flags::NO_AUTH) {
            return self.deny(key, "NOAUTH Authentication required.");
        }
        if around.context.reads_log() && !command.flags.contains(Flags::LOADING) {
            session.transaction.iter_mut().for_each(Transaction::fail);
            return self.deny(key, "LOADING this node is reading its keys from disk");
        }
        if !session.admits(outbox.unsent_bytes(), self.requests.are_crowded()) {
            return Fate::Waits;
        }
        if session.transaction.is_some() && !ends_transaction(command) {
            self.queue(slots, &around.context, call);
            return Fate::Taken;
        }
        let (context, door) = (&around.context, session.door);
        let keyed = matches!(command.place, Place::Slot(_) | Place::Split(..));
        if keyed && let Some(text) = misplaced_command(slots, context, door, slot, command, args) {
            return self.deny(key, &text);
        }
        let taken = match (command.place, slot) {
            (Place::Session(which), _) => return Fate::ForConsole(which),
            // Without a subcommand, only COMMAND comes through.
            (Place::Container(_), _) => return Fate::ForConsole(SessionCommand::Command),
            (Place::Sweep(sweep), _) => match sweep_kind(context, sweep, args) {
                Ok(kind) => {
                    let sweep = task::Sweep::new(kind, swept_slots(slots, context, door));
                    self.begin_task(&mut around.context, key, || Task::Sweep(sweep))
                }
                Err(text) => return self.deny(key, text),
            },
            (Place::Slot(_) | Place::Split(..), Some(slot)) => {
                let (kind, write) = (RequestKind::Command, command.is_write());
                let ask = Ask { part: 0, slot, kind, write, body: Cow::Borrowed(body) };
                self.ask_in_order(slots, around, key, ask)
            }
            (Place::Split(_, merge), None) => {
                if let Some(text) = slots.refusal_ahead(context, command, None, args) {
                    return self.deny(key, text);
                }
                let bytes_max = self.connections.budget.bytes_max();
                let split = || Split::new(command, merge, args, &around.lender, bytes_max);
                self.begin_task(&mut around.context, key, || Task::Split(split()))
            }
            (Place::Slot(_), None) => return self.deny(key, CROSS_SLOT),
        };
        if taken { Fate::Taken } else { Fate::Waits }
    }

    fn deny(&mut self, key: StreamKey, text: &str) -> Fate {
        self.say_error(key, text);
        Fate::Taken
    }

    /// Queues a command for EXEC, or says why not; EXEC refuses then.
    fn queue(&mut self, slots: &Slots, context: &Context, call: &Invocation<'_>) {
        let Invocation { key, command, ref args, slot, body } = *call;
        let Some(session) = self.connections.session(key) else { return };
        let door = session.door;
        let bytes = session.transaction.as_ref().map_or(0, |queued| queued.bytes) + body.len();
        let crowded = !self.connections.budget.takes(bytes - body.len(), body.len());
        let short = slots.refusal_ahead(context, command, slot, args);
        let refusal = match command.place {
            _ if bytes > TRANSACTION_BYTES_MAX => {
                Some("ERR transaction of more than 64 MiB".to_owned())
            }
            _ if command.stands_alone() => {
                Some("ERR Command not allowed inside a transaction".to_owned())
            }
            _ if crowded => Some(QUEUE_OUT_OF_MEMORY.to_owned()),
            _ if short.is_some() => short.map(str::to_owned),
            _ => misplaced_command(slots, context, door, slot, command, args),
        };
        let session = self.connections.session(key);
        let Some(queued) = session.and_then(|session| session.transaction.as_mut()) else { return };
        if let Some(text) = refusal {
            queued.fail();
            return self.say_error(key, &text);
        }
        if !queued.failed {
            queued.bytes = bytes;
            queued.commands.push(Queued { command, slot, body: body.to_vec() });
            self.connections.count(key);
        }
        self.say(key, |reply| reply.status("QUEUED"));
    }
}

/// Commands that MULTI does not queue.
fn ends_transaction(command: &Command) -> bool {
    use SessionCommand as C;
    matches!(
        command.place,
        Place::Session(C::Multi | C::Exec | C::Discard | C::Watch | C::Reset | C::Quit)
    )
}
