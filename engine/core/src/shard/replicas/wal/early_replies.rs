//! Early replies: the fast path puts a reply into its client's outbox before the kernel has the
//! change that the reply depends on. The outbox is then held until the turn's block is written.
//!
//! This is allowed only while the shard runs the commands of one known client. At any other time,
//! such a command takes the slow path, where its reply waits for the change itself.

use std::cell::Cell;

use super::WalState;
use crate::shard::context::Context;
use crate::shard::replicas::Replicas;
use crate::shard::replicas::observer::Observer;
use crate::simulation::Path;

/// The flags are in cells, because a predicate sets them.
#[derive(Debug, Default)]
pub(super) struct EarlyReplies {
    are_allowed: bool,
    /// The current client has got one.
    is_given: Cell<bool>,
    /// One of this turn depends on a block of a sibling. The WAL has a single order, so this shard
    /// waits for a later block of its own instead.
    pub(super) needs_own_block: Cell<bool>,
}

impl EarlyReplies {
    /// Returns whether the current command may reply early, and records that it does.
    #[inline]
    pub(super) fn try_give(&self) -> bool {
        self.is_given.set(self.are_allowed);
        self.are_allowed
    }

    #[inline]
    fn end(&mut self) -> bool {
        self.are_allowed = false;
        self.is_given.take()
    }
}

impl<O: Observer> Replicas<O> {
    /// Call before the commands of a client.
    #[inline]
    pub(crate) fn allow_early_replies(&mut self) {
        if let Some(disk) = &mut self.feed.disk {
            disk.early_replies.are_allowed = true;
        }
    }

    /// Call after those commands. Returns whether the client has got an early reply.
    #[inline]
    pub(crate) fn end_early_replies(&mut self) -> bool {
        self.feed.disk.as_mut().is_some_and(|disk| disk.early_replies.end())
    }

    /// Calls `run` on this sleeping shard, for a client of the sibling whose WAL is `requester`.
    /// The sibling must pass this shard's sealed blocks to the writer when it releases the shard.
    pub(crate) fn run_for_sibling(
        &mut self,
        context: &mut Context,
        requester: &WalState,
        run: impl FnOnce(&mut Self, &mut Context) -> bool,
    ) -> bool {
        // Pending replies are left to this shard's own thread, which can send them.
        if self.pending_replies.len() == 0
            && let Some(disk) = self.feed.disk.as_mut().filter(|it| it.wal.has_unstored_changes())
        {
            disk.wal.on_written(context.own_state().written_block_seq.get());
            disk.has_changes_stored_for_sibling = true;
            self.for_each_stored_change(O::on_commit);
        }
        if requester.early_replies.are_allowed && !requester.commands_must_check_disk {
            self.allow_early_replies();
        }
        let has_run = run(self, context);
        if self.end_early_replies() && has_run {
            Path::EarlyReplyAtSibling.count();
            self.feed.disk.iter_mut().for_each(|disk| disk.wal.seal_if_not_empty());
            requester.early_replies.is_given.set(true);
            requester.early_replies.needs_own_block.set(true);
        }
        has_run
    }
}
