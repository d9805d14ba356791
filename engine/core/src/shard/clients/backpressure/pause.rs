//! Pauses the commands of this node's clients: for CLIENT PAUSE, or while the disk is behind.

use piccolo_command::Command;
use piccolo_command::script::ScriptingState;
use piccolo_resp::{Args, Span};
use piccolo_schema::time::Moment;

use crate::shard::clients::session::{Pause, Session};
use crate::shard::mesh::shard_request::PauseTimes;

/// Maximum pause in milliseconds: one hour, so that a pause from a typo ends by itself.
pub(crate) const PAUSE_MILLIS_MAX: u64 = 3_600_000;

/// Which commands are paused, and until when.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ClientPause {
    until: Moment,
    /// While CLIENT PAUSE waits for earlier commands: the end of that wait, else 0.
    held_until: Moment,
    /// A client has asked for the pause. Otherwise the disk is behind.
    is_requested: bool,
    /// All commands are paused, not only writes.
    includes_reads: bool,
}

impl ClientPause {
    /// A pause of writes for the disk.
    pub(super) fn of_writes(until: Moment) -> Self {
        Self { until, held_until: Moment(0), is_requested: false, includes_reads: false }
    }

    /// A pause that covers both the requested pause and the active one.
    pub(super) fn merged(old: Option<Self>, times: PauseTimes, includes_reads: bool) -> Self {
        let old = old.unwrap_or(Self::of_writes(times.until));
        Self {
            until: old.until.max(times.until),
            held_until: old.held_until.max(times.held_until),
            is_requested: true,
            includes_reads: old.includes_reads || includes_reads,
        }
    }

    /// Lets the timeout count from the reply to CLIENT PAUSE. A later command keeps its own hold.
    pub(super) fn restart(&mut self, times: PauseTimes) {
        if self.is_requested {
            self.until = self.until.max(times.until);
        }
        if self.held_until == times.held_until {
            self.held_until = Moment(0);
        }
    }

    pub(super) fn is_requested(self) -> bool {
        self.is_requested
    }

    pub(crate) fn until(self) -> Moment {
        self.until.max(self.held_until)
    }

    /// Whether a client's command must wait. If it is the `first` unexecuted command, the session
    /// is paused, so later commands wait too. The arguments come in parts, so that the parser can
    /// keep its [`Args`] in registers.
    #[cold]
    #[inline(never)]
    pub(crate) fn blocks_command(
        self,
        command: &Command,
        (input, spans): (&[u8], &[Span]),
        scripts: (&ScriptingState, Moment),
        session: &mut Session,
        first: bool,
    ) -> bool {
        let args = Args::new(input, spans);
        // A pause must not keep the node from saving and stopping. Without a lease, FCALL waits for
        // one, and is then checked again.
        let waits = self.includes_reads && !session.login.is_loader
            || session.may_write(command, &args, scripts, Command::is_write) == Some(true);
        if waits && first {
            session.pause = Pause::UntilUnpaused;
        }
        waits
    }

    pub(crate) fn covers(self, is_write: bool) -> bool {
        self.includes_reads || is_write
    }

    /// Whether a native client's request must wait. If so, the session is paused.
    pub(crate) fn blocks_request(self, write: bool, session: &mut Session) -> bool {
        let waits = self.covers(write);
        if waits {
            session.pause = Pause::UntilUnpaused;
        }
        waits
    }
}
