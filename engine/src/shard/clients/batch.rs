//! The commands that came in, read in place and fetched together before the first is executed.

use std::ops::Range;

use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;

use crate::command;
use crate::command::script::declared_keys;
use crate::command::{Command, Place, Refuse};
use crate::resp::opening::Opening;
use crate::resp::parse::{Parsed, Parser, ProtocolError};
use crate::resp::{Args, Span};
use crate::shard::stream::StreamKey;
use crate::store::HELD_BYTES_MIN;

/// Commands that are fetched and executed together at most: what the first-level cache holds of
/// their entries.
pub(crate) const BATCH_COMMANDS: usize = 128;

/// Arguments whose places stay allocated between batches.
const SPANS_KEPT: usize = 64 << 10;

/// The commands of a batch. Kept between batches for its memory.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) items: Vec<Item>,
    pub(crate) spans: Vec<Span>,
    /// Whose they are, in order: each connection with the end of its own among the items.
    pub(crate) streams: Vec<(StreamKey, usize)>,
    /// How the last command began whose name told what it is.
    pub(super) opening: Option<Opening<&'static Command>>,
}

/// A command read but not executed.
#[derive(Debug)]
pub(crate) struct Item {
    pub(crate) command: Result<&'static Command, Box<Rejection>>,
    /// Its arguments among the spans of the batch.
    pub(super) spans: (u32, u32),
    /// Where it lies in what the connection had unread when the batch began.
    pub(crate) start: u32,
    pub(crate) end: u32,
    /// `None` without keys or with several slots.
    pub(crate) keyed: Option<Keyed>,
}

/// Where the keys of a command are.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Keyed {
    /// Of all of them.
    pub(crate) slot: Slot,
    /// Where the slot is in this shard, if it is led here.
    pub(crate) place: Option<u32>,
    /// Of the first.
    pub(crate) hash: u64,
}

/// Why what was read is not executed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Rejection {
    /// An empty line, which is not answered.
    #[error("no command")]
    Blank,
    #[error(transparent)]
    Command(Refuse),
    /// What follows on the connection cannot be read either: it is closed.
    #[error("ERR {error}{}", if *authenticated { "" } else { " (before AUTH)" })]
    Protocol { error: ProtocolError, authenticated: bool },
}

impl Batch {
    /// How many commands there are when so many more of a connection are read, at most.
    pub(super) fn full(&self, ahead: u8) -> usize {
        BATCH_COMMANDS.min(self.items.len() + usize::from(ahead))
    }

    /// Gives memory back if one command had very many arguments.
    pub(crate) fn shrink(&mut self) {
        self.spans.shrink_to(SPANS_KEPT);
    }

    /// Reads the command at `unread[at..]` if it begins like the last one.
    #[inline]
    pub(super) fn read_known(
        &mut self,
        parser: &Parser,
        unread: &[u8],
        at: usize,
    ) -> Option<(Parsed, &'static Command)> {
        let opening = self.opening.as_ref()?;
        let parsed = opening.read(parser, unread, at, &mut self.spans)?;
        Some((parsed, opening.meaning))
    }

    /// Place and hash of the keys that are led here.
    pub(crate) fn keys_here(&self) -> impl Iterator<Item = (usize, u64)> + Clone {
        self.keys().filter_map(|keyed| Some((keyed.place? as usize, keyed.hash)))
    }

    /// The keys of its commands.
    pub(crate) fn keys(&self) -> impl Iterator<Item = Keyed> + Clone {
        self.items.iter().filter_map(|item| item.keyed)
    }
}

/// Finds out what the command at `unread[at..]` is, and keeps that for the next one if its name
/// told.
pub(super) fn resolve(
    opening: &mut Option<Opening<&'static Command>>,
    unread: &[u8],
    at: usize,
    args: &Args<'_>,
) -> Result<&'static Command, Refuse> {
    let command = command::resolve(args)?;
    if command::is_told_by_name(command) {
        *opening = Opening::new(unread, at, args, command);
    }
    Ok(command)
}

/// The slot that all keys of a command share, with the index of the first. None for a command that
/// is never plain, such as WATCH.
#[inline]
pub(super) fn shared_slot(
    command: &Command,
    database: Database,
    args: &Args<'_>,
) -> Option<(Slot, usize)> {
    let first = usize::from(command.keys.first);
    let is_plain = first != 0 && matches!(command.place, Place::Slot(_) | Place::Split(..));
    if is_plain && command.keys.is_one() {
        return Some((database.home(args.get(first)), first));
    }
    slot_of_several(command, database, args)
}

#[inline(never)]
fn slot_of_several(
    command: &Command,
    database: Database,
    args: &Args<'_>,
) -> Option<(Slot, usize)> {
    match command.place {
        Place::Slot(_) | Place::Split(..) if command.keys.first != 0 => {
            slot_of_all(command.keys(args), database, args)
        }
        Place::Script(_) => {
            slot_of_all(declared_keys(args.get(2), args.len()).ok()?, database, args)
        }
        _ => None,
    }
}

/// The slot that the keys at these indices share, with the first index.
pub(super) fn slot_of_all(
    mut keys: impl Iterator<Item = usize>,
    database: Database,
    args: &Args<'_>,
) -> Option<(Slot, usize)> {
    let first = keys.next()?;
    let slot = database.home(args.get(first));
    keys.all(|index| database.home(args.get(index)) == slot).then_some((slot, first))
}

impl Item {
    /// What was read, where its arguments lie among the spans of the batch, and where its bytes.
    #[inline]
    pub(super) fn new(
        command: Result<&'static Command, Box<Rejection>>,
        spans: Range<usize>,
        bytes: Range<usize>,
    ) -> Self {
        let (start, end) = (bytes.start as u32, bytes.end as u32);
        Self { command, spans: (spans.start as u32, spans.end as u32), start, end, keyed: None }
    }

    /// Whether one of a connection's commands has a value that may be held where it lies.
    #[inline]
    pub(crate) fn any_long(items: &[Self]) -> bool {
        let is_long = |bytes: u32| bytes as usize >= HELD_BYTES_MIN;
        items.last().is_some_and(|last| is_long(last.end))
            && items.iter().any(|item| is_long(item.end - item.start))
    }

    /// Its arguments among the spans of the batch.
    #[inline]
    pub(crate) fn spans_of<'a>(&self, spans: &'a [Span]) -> &'a [Span] {
        &spans[self.spans.0 as usize..self.spans.1 as usize]
    }
}
