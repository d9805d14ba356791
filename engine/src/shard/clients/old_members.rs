//! Commands on collections while some member knows none. Such a member calls them malformed, and
//! executes the rest of a transaction.
//!
//! A single command is sent all the same: its slot may be led by a member that has the collection.

use piccolo_schema::link::RequestKind;

use super::requests::Asking;
use crate::command::Command;
use crate::command::run::any_command;
use crate::shard::context::Context;

/// What every version answers to a command that it does not know.
const MALFORMED: &[u8] = b"-ERR malformed request\r\n";

impl Asking {
    /// Whether it is a transaction that might be executed in part.
    #[inline]
    pub(super) fn might_be_halved(&self, context: &Context) -> bool {
        self.head.kind == RequestKind::Unit
            && !context.members.have_collections()
            && self.is_on_collections()
    }

    /// Whether `reply` is that of a member which knows no collections.
    #[inline]
    pub(super) fn was_too_new(&self, reply: &[u8]) -> bool {
        reply == MALFORMED && self.is_on_collections()
    }

    fn is_on_collections(&self) -> bool {
        any_command(self.head.kind, &self.body, Command::is_on_collections)
    }
}
