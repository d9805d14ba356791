//! Parses RESP commands in place in the inbox, and consumes them once they are executed.

use std::ops::{ControlFlow, Range};

use piccolo_command as command;
use piccolo_command::acl::depends_on_arguments;
use piccolo_command::command_names::CommandNames;
use piccolo_command::{Command, ResolveError};
use piccolo_resp::parse::{Limits, Parsed, Parser};
use piccolo_resp::prefix::CommandPrefix;
use piccolo_resp::{Args, Span};
use piccolo_schema::ids::Slot;

use super::Clients;
use super::batch::{
    BATCH_COMMANDS_MAX, Batch, KeyLocation, ParsedCommand, Rejection, resolve, shared_slot,
};
use super::connection::Connection;
use super::session::{Pause, Session};
use crate::shard::clients::session::ListenerKind;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::protocol::encode_command;
use crate::shard::slots::Slots;
use crate::shard::transport::ConnectionId;
use crate::shard::transport::inbox::Inbox;

impl Clients {
    /// Parses a connection's commands into the batch. Returns how many, and whether no more are
    /// available now.
    #[inline]
    pub(crate) fn read_commands(
        &mut self,
        slots: &Slots,
        context: &Context,
        connection_id: ConnectionId,
        batch: &mut Batch,
    ) -> (usize, bool) {
        let before = batch.commands.len();
        let is_exhausted = self.parse_until_batch_full(slots, context, connection_id, batch);
        let read = batch.commands.len() - before;
        if read > 0 {
            batch.connection_end_indices.push((connection_id, batch.commands.len()));
        }
        (read, is_exhausted)
    }

    /// Parses commands into the batch, up to its size or the client's read-ahead, without consuming
    /// them. Returns whether no more commands are available now.
    #[inline]
    fn parse_until_batch_full(
        &mut self,
        slots: &Slots,
        context: &Context,
        connection_id: ConnectionId,
        batch: &mut Batch,
    ) -> bool {
        let (limits, paused) = (context.settings.limits, self.backpressure.pause);
        let Some(connection) = self.connections.get_mut(connection_id) else { return true };
        let Some(limits) = begin_parsing(connection, limits) else { return true };
        let Connection { inbox, session, .. } = connection;
        let (mut at, len_limit) = (0, batch.command_count_limit(session.read_ahead_commands));
        while batch.commands.len() < len_limit {
            let (first, unread) = (batch.argument_spans.len(), inbox.unread());
            let (parsed, known) = match batch.parse_same_prefix(&session.parser, unread, at) {
                Some((parsed, command)) => (Ok(parsed), Some(command)),
                None => (session.parser.next(unread, at, &mut batch.argument_spans), None),
            };
            match parsed {
                Ok(Parsed::Command { end, arguments }) => {
                    let args = Args::new(unread, &batch.argument_spans[first..first + arguments]);
                    let prefix = &mut batch.last_command_prefix;
                    let command = if let Some(command) = known {
                        command::check_key_length(command, &args)
                    } else if let Some(names) = context.command_names() {
                        let spans = &batch.argument_spans[first..first + arguments];
                        match resolve_renamed(names, session, inbox, at, spans, prefix) {
                            ControlFlow::Continue(command) => command,
                            ControlFlow::Break(translated) => {
                                batch.argument_spans.truncate(first);
                                if !rewrite(session, inbox, limits, at..end, &translated) {
                                    return false;
                                }
                                inbox.has_translated_command = true;
                                continue;
                            }
                        }
                    } else {
                        resolve(prefix, unread, at, &args)
                    }
                    .map_err(|error| Box::new(Rejection::Command(error)));
                    if let Some(paused) = paused
                        && let Ok(command) = command
                        && let words = (unread, &batch.argument_spans[first..])
                        && let scripts = (&*slots.scripts, context.now.moment)
                        && paused.blocks_command(command, words, scripts, session, at == 0)
                    {
                        session.parser = Parser::new(limits);
                        batch.argument_spans.truncate(first);
                        return at == 0;
                    }
                    let row = command.as_ref().ok();
                    let key_location =
                        row.and_then(|row| locate_keys(slots, context, row, session, &args));
                    let item = ParsedCommand::new(command, first..first + arguments, at..end);
                    batch.commands.push(ParsedCommand { key_location, ..item });
                    at = end;
                }
                Ok(Parsed::Nothing { end }) => {
                    push_rejection(batch, Rejection::Blank, end..end);
                    at = end;
                }
                Ok(Parsed::Incomplete { .. }) if at > 0 => return true,
                Ok(Parsed::Incomplete { bytes_wanted }) => {
                    let bytes = inbox.len() + bytes_wanted;
                    self.backpressure.input_limiter.reserve(connection_id, inbox, bytes);
                    return true;
                }
                Ok(Parsed::Rewritten { end, command }) => {
                    if !rewrite(session, inbox, limits, at..end, &command) {
                        return false;
                    }
                }
                Err(_) if at > 0 => {
                    // The earlier commands run first, since an AUTH changes the limits.
                    session.parser = Parser::new(limits);
                    return false;
                }
                Err(error) => {
                    let fatal = Rejection::Protocol { error, authenticated: session.authenticated };
                    push_rejection(batch, fatal, at..inbox.len());
                    return true;
                }
            }
        }
        false
    }

    /// Lends the inbox of a connection with long commands to the code that executes them. Returns
    /// the token for [`Self::restore_inbox`].
    #[cold]
    pub(crate) fn lend_inbox(&mut self, env: &mut ShardEnv, connection_id: ConnectionId) -> usize {
        let memory = self
            .connections
            .get_mut(connection_id)
            .and_then(|connection| connection.inbox.share_buffer());
        env.shared_command_buffers.open(memory.unwrap_or_default())
    }

    /// Ends the loan that `lend_inbox` began. `opened` is the token that it returned.
    #[cold]
    pub(crate) fn restore_inbox(
        &mut self,
        env: &mut ShardEnv,
        connection_id: ConnectionId,
        opened: usize,
    ) {
        env.shared_command_buffers.close(opened);
        if let Some(connection) = self.connections.get_mut(connection_id) {
            connection.inbox.unshare_buffer();
        }
    }

    /// Consumes a connection's executed commands. Also marks it dirty, notes it for the slow log,
    /// and ends its long upload, if any.
    #[inline]
    pub(crate) fn consume_executed_commands(
        &mut self,
        context: &mut Context,
        connection_id: ConnectionId,
        executed: &[ParsedCommand],
    ) {
        let Some(last) = executed.last() else { return };
        // The command may have closed its own connection.
        context.slowlog.record_client_command(connection_id);
        if let Some(connection) = self.connections.get_mut(connection_id) {
            if connection.session.listener_kind == ListenerKind::Cluster {
                let on_keys = executed.iter().filter(|it| it.key_location.is_some());
                context.counters.routed_commands += on_keys.count() as u64;
            }
            if connection.inbox.has_long_command() {
                self.backpressure.input_limiter.remove(connection_id);
            }
            connection
                .inbox
                .consume_command(last.input_start_offset as usize..last.input_end_offset as usize);
            self.connections.mark_dirty(connection_id);
        }
    }

    /// Discards the commands parsed after the first `done`; they are parsed again later. The next
    /// read-ahead is about `done` commands.
    pub(crate) fn restart_parser(
        &mut self,
        context: &Context,
        connection_id: ConnectionId,
        done: usize,
    ) {
        let limits = context.settings.limits;
        if let Some(session) = self.connections.session(connection_id) {
            session.parser = Parser::new(limits);
            session.read_ahead_commands = done.clamp(1, BATCH_COMMANDS_MAX) as u8;
        }
    }

    /// Whether a connection's commands must not run now: it is paused, closing or closed.
    #[inline]
    pub(crate) fn is_paused(&self, connection_id: ConnectionId) -> bool {
        let Some(connection) = self.connections.get(connection_id) else { return true };
        // Commands after QUIT are not executed.
        let session = &connection.session;
        connection.is_closing || session.pause != Pause::No
    }
}

/// Sets and returns the limits of a connection's parser; `None` if its commands cannot run now.
#[inline]
fn begin_parsing(connection: &mut Connection, limits: Limits) -> Option<Limits> {
    let Connection { outbox, session, is_closing, .. } = connection;
    if *is_closing || !session.try_resume() || outbox.is_full() {
        return None;
    }
    let limits = if session.authenticated { limits } else { Limits::BEFORE_AUTH };
    session.parser.set_limits(limits);
    Some(limits)
}

/// Replaces the input at `bytes` with `command`, which is parsed next. Returns false if earlier
/// commands must run first, because the batch refers to their input.
#[cold]
fn rewrite(
    session: &mut Session,
    inbox: &mut Inbox,
    limits: Limits,
    bytes: Range<usize>,
    command: &[u8],
) -> bool {
    session.parser = Parser::new(limits);
    if bytes.start == 0 {
        inbox.replace_unread_prefix(bytes.end, command);
    }
    bytes.start == 0
}

/// As [`resolve`], on a node with renamed commands. Breaks with a command that replaces this one.
#[cold]
fn resolve_renamed(
    names: &CommandNames,
    session: &Session,
    inbox: &Inbox,
    at: usize,
    spans: &[Span],
    prefix: &mut Option<CommandPrefix<&'static Command>>,
) -> ControlFlow<Vec<u8>, Result<&'static Command, ResolveError>> {
    let args = &Args::new(inbox.unread(), spans);
    // All clients share the cached prefix, so it is only for names that they can always use.
    if session.login.is_loader || at == 0 && inbox.has_translated_command {
        return ControlFlow::Continue(command::resolve(args));
    }
    ControlFlow::Continue(match names.translate(args) {
        Ok(Some(words)) => return ControlFlow::Break(encode_command(&words)),
        Ok(None) => {
            let command = resolve(prefix, inbox.unread(), at, args);
            prefix.take_if(|it| depends_on_arguments(it.meaning));
            command
        }
        Err(error) => Err(error),
    })
}

/// Adds an item for the input at `bytes`, which is no command.
#[inline]
fn push_rejection(batch: &mut Batch, rejection: Rejection, bytes: Range<usize>) {
    batch.commands.push(ParsedCommand::new(Err(rejection.into()), 0..0, bytes));
}

/// Locates a command's keys. `None` unless they share one slot and it may take the fast path.
#[inline]
fn locate_keys(
    slots: &Slots,
    context: &Context,
    command: &Command,
    session: &Session,
    args: &Args<'_>,
) -> Option<KeyLocation> {
    let (slot, first) = shared_slot(&context.locator, command, session, args)?;
    Some(locate_key(slots, context, slot, args.get(first)))
}

/// Locates a key of `slot`, and prefetches the slot's state if this shard leads it.
#[expect(clippy::inline_always, reason = "a call would cost every command")]
#[inline(always)]
pub(crate) fn locate_key(slots: &Slots, context: &Context, slot: Slot, key: &[u8]) -> KeyLocation {
    let slot_index = context
        .counters
        .entry_and_byte_totals
        .led_slots()
        .contains(slot)
        .then(|| slots.slot_index(slot) as u32);
    if let Some(slot_index) = slot_index {
        slots.local_slots[slot_index as usize].prefetch_self();
    }
    KeyLocation { slot, slot_index, hash: context.hasher.hash(key) }
}
