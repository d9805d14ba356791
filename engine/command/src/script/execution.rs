//! The state that the scripts of one execution share: one EVAL, or all scripts of a transaction.

use piccolo_store::keyspace::{Keyspace, UndoLog};

/// The state that the scripts of one request share: one script, or all of a transaction.
#[derive(Debug, Default)]
pub(crate) struct ScriptExecution {
    /// Whether a script has run.
    pub(super) has_run: bool,
    /// Whether a script was aborted since [`Self::begin`]: nothing more should be executed.
    pub(crate) is_aborted: bool,
    /// The slot's size before the first write of a script.
    pub(super) slot_bytes_before_writes: Option<usize>,
    /// Whether the request starts again as a transaction if a script needs another slot.
    pub(super) restart: Restart,
    /// Kept between executions to reuse its allocation.
    spare_undo_log: Option<Box<UndoLog>>,
}

/// Whether an execution can start again as a transaction across slots.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Restart {
    /// A script that needs another slot gets an error.
    #[default]
    Impossible,
    /// A script that needs another slot is aborted, so that the request can start again.
    Allowed,
    /// A script has needed another slot, and was aborted.
    Needed,
}

impl ScriptExecution {
    /// Starts the undo log. Call before a script, or before the first command of a transaction that
    /// has a script.
    pub(crate) fn begin(&mut self, keyspace: &mut Keyspace<'_>) {
        keyspace.begin_undo_log(self.spare_undo_log.take());
    }

    /// Rolls back everything since [`Self::begin`] if a script was aborted; otherwise keeps it.
    /// Ends the undo log, and clears `is_aborted` and the recorded slot size.
    pub(crate) fn finish(&mut self, keyspace: &mut Keyspace<'_>) {
        if std::mem::take(&mut self.is_aborted) {
            keyspace.undo();
        }
        self.spare_undo_log = keyspace.end_undo_log();
        self.slot_bytes_before_writes = None;
    }
}
