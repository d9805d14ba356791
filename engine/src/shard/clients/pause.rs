//! CLIENT PAUSE: the commands of this node's clients wait for a while.

use piccolo_schema::time::Moment;

use super::session::{Pause, Session};
use crate::command::{Command, Place, SessionCommand};

/// Milliseconds that clients may be paused for: an hour, so that a slip of the finger ends.
pub(crate) const PAUSE_MILLIS_MAX: u64 = 3_600_000;

/// What waits, and until when.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ClientPause {
    until: Moment,
    /// Every command, not only those that write.
    all: bool,
}

impl ClientPause {
    /// One that covers what is asked for, and the pause that is under way.
    pub(super) fn over(old: Option<Self>, until: Moment, all: bool) -> Self {
        let old = old.unwrap_or(Self { until, all });
        Self { until: old.until.max(until), all: old.all || all }
    }

    pub(crate) fn until(self) -> Moment {
        self.until
    }

    /// Whether a command of a client waits; if it is the `first` that is not executed, all
    /// behind it wait with it. What is no command is refused at once.
    pub(super) fn holds_back<E>(
        self,
        command: &Result<&'static Command, E>,
        session: &mut Session,
        first: bool,
    ) -> bool {
        let waits = command.as_ref().is_ok_and(|command| self.covers(command, session));
        if waits && first {
            session.pause = Pause::ByOperator;
        }
        waits
    }

    /// Whether a request of a native client waits, and all behind it.
    pub(super) fn holds_back_request(self, write: bool, session: &mut Session) -> bool {
        let waits = self.all || write;
        if waits {
            session.pause = Pause::ByOperator;
        }
        waits
    }

    fn covers(self, command: &Command, session: &Session) -> bool {
        let exec = matches!(command.place, Place::Session(SessionCommand::Exec));
        let queued = session.transaction.as_ref();
        self.all
            || command.is_write()
            || exec && queued.is_some_and(|t| t.commands.iter().any(|one| one.command.is_write()))
    }
}
