//! Commands on collections during a rolling upgrade, while some member does not support them. Such
//! a member rejects them as malformed, but executes the rest of a transaction.
//!
//! A single command is sent anyway: its slot's leader may be a member that has the collection.

use piccolo_command::Command;
use piccolo_command::run::any_command;
use piccolo_schema::link::RequestKind;

use super::requests::PendingRequest;
use crate::shard::context::Context;

/// The reply of every version to a forwarded command that it does not know.
const MALFORMED: &[u8] = b"-ERR malformed request\r\n";

impl PendingRequest {
    /// Whether this is a transaction that an old member might execute only in part.
    #[inline]
    pub(super) fn may_apply_partially(&self, context: &Context) -> bool {
        self.head.kind == RequestKind::Unit
            && !context.members.all_support_collections()
            && self.is_on_collections()
    }

    /// Whether `reply` comes from a member that does not support collections.
    #[inline]
    pub(super) fn is_rejected_by_old_member(&self, reply: &[u8]) -> bool {
        reply == MALFORMED && self.is_on_collections()
    }

    fn is_on_collections(&self) -> bool {
        any_command(self.head.kind, &self.body, Command::is_on_collections)
    }
}
