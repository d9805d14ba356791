//! A command that cannot take the fast path, and the result of dispatching it.

use piccolo_command::{Command, Place, SessionCommand, Sweep};
use piccolo_resp::Args;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;

use crate::shard::transport::ConnectionId;

/// A command that cannot take the fast path.
#[derive(Clone, Copy)]
pub(crate) struct Invocation<'a> {
    pub(crate) connection_id: ConnectionId,
    pub(crate) command: &'static Command,
    pub(crate) args: Args<'a>,
    /// The slot of all its keys, if they are known to share one.
    pub(crate) slot: Option<Slot>,
    /// The whole command in RESP.
    pub(crate) body: &'a [u8],
}

/// The result of dispatching a command.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DispatchResult {
    /// It is answered, or has a position in the reply order.
    Taken,
    /// It must wait for earlier commands, and is parsed again later.
    Waits,
    /// It is about the connection, the node or the cluster.
    ForServer(SessionCommand),
}

impl DispatchResult {
    pub(super) fn of(is_taken: bool) -> Self {
        if is_taken { Self::Taken } else { Self::Waits }
    }
}

impl Invocation<'_> {
    /// The single slot that answers the command in `database`, if there is one.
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
