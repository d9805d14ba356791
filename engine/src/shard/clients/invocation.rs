//! A command that is not plain, and what may become of it.

use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;

use crate::command::{Command, Place, SessionCommand, Sweep};
use crate::resp::Args;
use crate::shard::stream::StreamKey;

/// A command that is not plain.
#[derive(Clone, Copy)]
pub(crate) struct Invocation<'a> {
    pub(crate) key: StreamKey,
    pub(crate) command: &'static Command,
    pub(crate) args: Args<'a>,
    /// Of all its keys, if they are known to share one.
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

impl Fate {
    pub(super) fn of(is_taken: bool) -> Self {
        if is_taken { Self::Taken } else { Self::Waits }
    }
}

impl Invocation<'_> {
    /// The one slot that answers it in a database, if there is one.
    pub(super) fn slot_in(&self, database: Database) -> Option<Slot> {
        match self.command.place {
            Place::Slot(_) | Place::Split(..) | Place::Across(_) => {
                self.slot_of(self.command.keys(&self.args), database)
            }
            Place::Sweep(sweep) if sweep != Sweep::FlushAll => database.slot(),
            _ => None,
        }
    }

    /// The slot that the keys at these indices share.
    pub(super) fn slot_of(
        &self,
        keys: impl Iterator<Item = usize>,
        database: Database,
    ) -> Option<Slot> {
        super::batch::slot_of_all(keys, database, &self.args).map(|(slot, _)| slot)
    }
}
