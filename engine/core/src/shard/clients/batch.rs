//! A batch of commands, parsed in place so that their entries can be prefetched before any runs.

use std::ops::Range;

use piccolo_command as command;
use piccolo_command::blocking::{Blocking, Timeout};
use piccolo_command::script::declared_keys;
use piccolo_command::spec::Flags;
use piccolo_command::{Command, Executor, ResolveError};
use piccolo_resp::parse::{Parsed, Parser, ProtocolError};
use piccolo_resp::prefix::CommandPrefix;
use piccolo_resp::{Args, Span};
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::locator::Locator;
use piccolo_store::LONG_VALUE_BYTES_MIN;

use super::dispatch::moved::{differ, hash_slots};
use super::session::{ListenerKind, Session};
use crate::shard::transport::ConnectionId;

/// Maximum commands that are prefetched and executed together: their entries fit the L1 cache.
pub(crate) const BATCH_COMMANDS_MAX: usize = 128;

/// Capacity for argument spans that stays allocated between batches.
const SPANS_CAPACITY_KEPT: usize = 64 << 10;

/// The commands of a batch. Reused between batches to avoid allocations.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) commands: Vec<ParsedCommand>,
    /// Where the arguments of all `commands` lie in their connections' input.
    pub(crate) argument_spans: Vec<Span>,
    /// The connections in order, each with the end index of its commands in `commands`.
    pub(crate) connection_end_indices: Vec<(ConnectionId, usize)>,
    /// The leading bytes of the last command that its name alone identified, cached so that a
    /// command that starts the same needs no lookup.
    pub(super) last_command_prefix: Option<CommandPrefix<&'static Command>>,
}

/// A command that is parsed but not executed yet.
#[derive(Debug)]
pub(crate) struct ParsedCommand {
    /// The entry of the command table, or why the input is rejected.
    pub(crate) command: Result<&'static Command, Box<Rejection>>,
    /// The range of its arguments in the batch's spans.
    pub(super) argument_span_range: (u32, u32),
    /// Its offset in the connection's unread bytes as of the start of the batch.
    pub(crate) input_start_offset: u32,
    pub(crate) input_end_offset: u32,
    /// The slot and hash of its keys; `None` if it cannot take the fast path, for example because
    /// it has no keys or keys in several slots.
    pub(crate) key_location: Option<KeyLocation>,
}

/// The location of a command's keys.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyLocation {
    /// The slot of all the keys.
    pub(crate) slot: Slot,
    /// The slot's index in this shard, if this shard leads it.
    pub(crate) slot_index: Option<u32>,
    /// The hash of the first key.
    pub(crate) hash: u64,
}

impl KeyLocation {
    /// The slot and the hash, unless this shard leads the slot.
    pub(crate) fn unless_led(self) -> Option<(Slot, u64)> {
        self.slot_index.is_none().then_some((self.slot, self.hash))
    }
}

/// Why parsed input is not executed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Rejection {
    /// An empty line, which is not answered.
    #[error("no command")]
    Blank,
    /// The command or subcommand is unknown, or has the wrong number of arguments.
    #[error(transparent)]
    Command(ResolveError),
    /// Malformed RESP. The rest of the input cannot be parsed either, so the connection is closed.
    #[error("ERR {error}{}", if *authenticated { "" } else { " (before AUTH)" })]
    Protocol { error: ProtocolError, authenticated: bool },
}

impl Batch {
    /// The batch length at which to stop when reading up to `read_ahead` more commands.
    pub(super) fn command_count_limit(&self, read_ahead: u8) -> usize {
        BATCH_COMMANDS_MAX.min(self.commands.len() + usize::from(read_ahead))
    }

    /// Frees memory after a command with very many arguments.
    pub(crate) fn shrink(&mut self) {
        self.argument_spans.shrink_to(SPANS_CAPACITY_KEPT);
    }

    /// Parses the command at `unread[at..]` if it has the same prefix as the last one.
    #[inline]
    pub(super) fn parse_same_prefix(
        &mut self,
        parser: &Parser,
        unread: &[u8],
        at: usize,
    ) -> Option<(Parsed, &'static Command)> {
        let last_command_prefix = self.last_command_prefix.as_ref()?;
        let parsed = last_command_prefix.read(parser, unread, at, &mut self.argument_spans)?;
        Some((parsed, last_command_prefix.meaning))
    }

    /// Slot index and hash of each key whose slot this shard leads.
    pub(crate) fn led_slot_indices_and_hashes(&self) -> impl Iterator<Item = (usize, u64)> + Clone {
        self.key_locations()
            .filter_map(|key_location| Some((key_location.slot_index? as usize, key_location.hash)))
    }

    /// The slot index of each write whose slot this shard leads.
    pub(crate) fn led_slot_indices_of_writes(&self) -> impl Iterator<Item = usize> + Clone {
        let is_write = |item: &&ParsedCommand| item.command.as_ref().is_ok_and(|it| it.is_write());
        let writes = self.commands.iter().filter(is_write);
        writes.filter_map(|item| Some(item.key_location?.slot_index? as usize))
    }

    /// The key locations of the batch's commands.
    pub(crate) fn key_locations(&self) -> impl Iterator<Item = KeyLocation> + Clone {
        self.commands.iter().filter_map(|item| item.key_location)
    }
}

/// Looks up the command at `unread[at..]`. If its name alone identifies it, caches its prefix for
/// the next command.
pub(super) fn resolve(
    prefix: &mut Option<CommandPrefix<&'static Command>>,
    unread: &[u8],
    at: usize,
    args: &Args<'_>,
) -> Result<&'static Command, ResolveError> {
    let command = command::resolve(args)?;
    if command::is_resolved_by_name(command) {
        *prefix = CommandPrefix::new(unread, at, args, command);
    }
    Ok(command)
}

/// The slot that all keys of a command share, and the index of the first key. `None` for a command
/// that never takes the fast path, such as WATCH.
#[inline]
pub(super) fn shared_slot(
    locator: &Locator,
    command: &Command,
    session: &Session,
    args: &Args<'_>,
) -> Option<(Slot, usize)> {
    let first = usize::from(command.keys.first);
    let may_use_fast_path =
        first != 0 && matches!(command.executor, Executor::Slot(_) | Executor::Split(..));
    if may_use_fast_path && command.keys.is_single_key() {
        return Some((locator.slot(session.database, args.get(first)), first));
    }
    shared_slot_of_several_keys(locator, command, session, args)
}

#[inline(never)]
fn shared_slot_of_several_keys(
    locator: &Locator,
    command: &Command,
    session: &Session,
    args: &Args<'_>,
) -> Option<(Slot, usize)> {
    let waits = || Blocking::parse(command, args).is_some_and(|it| it.timeout != Timeout::NoWait);
    let database = session.database;
    match command.executor {
        // Keys that only the locator puts together must get CROSSSLOT.
        _ if session.listener_kind == ListenerKind::Cluster
            && differ(hash_slots(command, args)) =>
        {
            None
        }
        _ if command.flags.contains(Flags::BLOCKING) && waits() => None,
        Executor::Slot(_) | Executor::Split(..) if command.keys.first != 0 => {
            slot_of_all(locator, command.keys(args), database, args)
        }
        Executor::Script(_) => {
            slot_of_all(locator, declared_keys(args.get(2), args.len()).ok()?, database, args)
        }
        _ => None,
    }
}

/// The slot that the keys at these indices share, with the first index.
pub(super) fn slot_of_all(
    locator: &Locator,
    mut keys: impl Iterator<Item = usize>,
    database: Database,
    args: &Args<'_>,
) -> Option<(Slot, usize)> {
    let first = keys.next()?;
    let slot = locator.slot(database, args.get(first));
    keys.all(|index| locator.slot(database, args.get(index)) == slot).then_some((slot, first))
}

impl ParsedCommand {
    /// An item from the lookup result, its range in the batch's spans, and its byte range.
    #[inline]
    pub(super) fn new(
        command: Result<&'static Command, Box<Rejection>>,
        spans: Range<usize>,
        bytes: Range<usize>,
    ) -> Self {
        let (input_start_offset, input_end_offset) = (bytes.start as u32, bytes.end as u32);
        Self {
            command,
            argument_span_range: (spans.start as u32, spans.end as u32),
            input_start_offset,
            input_end_offset,
            key_location: None,
        }
    }

    /// Whether any of a connection's commands is long enough for its value to be shared, not
    /// copied.
    #[inline]
    pub(crate) fn has_long_command(items: &[Self]) -> bool {
        let is_long = |bytes: u32| bytes as usize >= LONG_VALUE_BYTES_MIN;
        items.last().is_some_and(|last| is_long(last.input_end_offset))
            && items.iter().any(|item| is_long(item.input_end_offset - item.input_start_offset))
    }

    /// Its argument spans.
    #[inline]
    pub(crate) fn spans_of<'a>(&self, spans: &'a [Span]) -> &'a [Span] {
        &spans[self.argument_span_range.0 as usize..self.argument_span_range.1 as usize]
    }
}
