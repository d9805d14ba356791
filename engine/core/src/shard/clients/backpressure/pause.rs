//! Pauses the commands of this node's clients: for CLIENT PAUSE, or while the disk is behind.

use piccolo_command::{Command, Place, SessionCommand};
use piccolo_schema::time::Moment;

use crate::shard::clients::session::{Pause, Session};

/// Maximum pause in milliseconds: one hour, so that a pause from a typo ends by itself.
pub(crate) const PAUSE_MILLIS_MAX: u64 = 3_600_000;

/// Which commands are paused, and until when.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ClientPause {
    until: Moment,
    /// All commands are paused, not only writes.
    includes_reads: bool,
}

impl ClientPause {
    /// A pause that covers both the requested pause and the active one.
    pub(crate) fn merged(old: Option<Self>, until: Moment, includes_reads: bool) -> Self {
        let old = old.unwrap_or(Self { until, includes_reads });
        Self { until: old.until.max(until), includes_reads: old.includes_reads || includes_reads }
    }

    pub(crate) fn until(self) -> Moment {
        self.until
    }

    /// Whether a client's command must wait. If it is the `first` unexecuted command, the session
    /// is paused, so later commands wait too. An invalid command is refused without waiting.
    pub(crate) fn blocks_command<E>(
        self,
        command: &Result<&'static Command, E>,
        session: &mut Session,
        first: bool,
    ) -> bool {
        let waits = command.as_ref().is_ok_and(|command| self.applies_to(command, session));
        if waits && first {
            session.pause = Pause::UntilUnpaused;
        }
        waits
    }

    /// Whether a native client's request must wait. If so, the session is paused.
    pub(crate) fn blocks_request(self, write: bool, session: &mut Session) -> bool {
        let waits = self.includes_reads || write;
        if waits {
            session.pause = Pause::UntilUnpaused;
        }
        waits
    }

    /// Whether the pause covers a command. A write pause also covers an EXEC with a queued write.
    fn applies_to(self, command: &Command, session: &Session) -> bool {
        let exec = matches!(command.place, Place::Session(SessionCommand::Exec));
        let queued = session.transaction.as_ref();
        self.includes_reads
            || command.is_write()
            || exec && queued.is_some_and(|t| t.commands.iter().any(|one| one.command.is_write()))
    }
}
