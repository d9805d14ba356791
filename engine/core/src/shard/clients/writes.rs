//! Decides whether a client's next command may write, before it runs.

use piccolo_command::script::ScriptingState;
use piccolo_command::spec::Flags;
use piccolo_command::{Command, Executor, SessionCommand};
use piccolo_resp::Args;
use piccolo_schema::time::Moment;

use super::dispatch::Invocation;
use super::session::Session;

impl Session {
    /// Whether `is_write` holds for a command, or for one that an EXEC runs. Scripts that declare
    /// `no-writes` do not count. `None` for FCALL while the shard has no lease on the libraries.
    pub(crate) fn may_write(
        &self,
        command: &Command,
        args: &Args<'_>,
        (scripts, now): (&ScriptingState, Moment),
        is_write: fn(&Command) -> bool,
    ) -> Option<bool> {
        let writes = |command: &Command, args: &Args<'_>, is_queued| match command.executor {
            Executor::Script(_) if is_write(command) => {
                scripts.declares_no_writes(command, args.get(1), is_queued, now).ok().map(|it| !it)
            }
            _ => Some(is_write(command)),
        };
        if !matches!(command.executor, Executor::Session(SessionCommand::Exec)) {
            return writes(command, args, false);
        }
        let queue = self.transaction.iter().flat_map(|it| &it.commands);
        let mut candidates = queue.filter(|it| is_write(it.command));
        Some(
            candidates.any(|it| it.with_args(|args| writes(it.command, args, true)) != Some(false)),
        )
    }

    /// Whether a command is certain to change no value and to publish nothing. PFCOUNT only writes
    /// its cached count.
    pub(crate) fn only_reads(
        &self,
        call: &Invocation<'_>,
        scripts: (&ScriptingState, Moment),
    ) -> bool {
        let is_write = |it: &Command| it.is_write() && !it.flags.contains(Flags::READONLY);
        self.may_write(call.command, &call.args, scripts, is_write) == Some(false)
    }
}
