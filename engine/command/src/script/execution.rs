//! The state that the scripts of one execution share: one EVAL, or all scripts of a transaction.

use piccolo_store::keyspace::{Keyspace, Lookups, UndoLog};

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
    /// The counts at [`Self::begin`]. A request that starts again repeats its lookups.
    lookups_before: Lookups,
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
        self.lookups_before = keyspace.lookups_mut().copied().unwrap_or_default();
        keyspace.begin_undo_log(self.spare_undo_log.take());
    }

    /// Rolls back everything since [`Self::begin`] if a script was aborted; otherwise keeps it.
    /// Ends the undo log, and clears `is_aborted` and the recorded slot size.
    pub(crate) fn finish(&mut self, keyspace: &mut Keyspace<'_>) {
        if std::mem::take(&mut self.is_aborted) {
            keyspace.undo();
            if let Some(lookups) =
                keyspace.lookups_mut().filter(|_| self.restart == Restart::Needed)
            {
                *lookups = self.lookups_before;
            }
        }
        self.spare_undo_log = keyspace.end_undo_log();
        self.slot_bytes_before_writes = None;
    }
}
