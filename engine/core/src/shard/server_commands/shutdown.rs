//! SHUTDOWN: the node begins to leave, as on SIGTERM.

use piccolo_resp::Args;

use super::dispatch::ServerCommandCall;
use crate::shard::context::control::Action;

const SYNTAX_ERROR: &str = "ERR syntax error";
const ABORT_UNSUPPORTED_ERROR: &str =
    "ERR SHUTDOWN ABORT is not supported: a shutdown cannot be canceled";
const SAVE_NEEDS_DATA_DIR_ERROR: &str =
    "ERR SHUTDOWN SAVE is not supported without --data-dir: use SHUTDOWN NOSAVE";

impl ServerCommandCall<'_> {
    /// Asks the node to stop, and closes the connection without a reply. Invalid options get an
    /// error instead.
    pub(super) fn shutdown(&mut self, args: &Args<'_>) {
        match check_options(args, self.env.context.settings.disk.is_some()) {
            Ok(()) => {
                self.audit("shutdown", b"");
                // No reply: as in Redis, the connection just closes.
                self.env.context.actions.push_back(Action::Stop);
                self.clients.connections.close_after_replies(self.connection_id);
            }
            Err(text) => self.send_error(text),
        }
    }
}

/// Validates the options. NOW and FORCE have no effect. Nor do SAVE and NOSAVE on a node with a
/// WAL, which is always fsynced at shutdown.
fn check_options(args: &Args<'_>, has_disk: bool) -> Result<(), &'static str> {
    let (mut save, mut no_save, mut abort) = (false, false, false);
    for word in args.iter().skip(1) {
        match word.to_ascii_lowercase().as_slice() {
            b"save" => save = true,
            b"nosave" => no_save = true,
            b"abort" => abort = true,
            b"now" | b"force" => {}
            _ => return Err(SYNTAX_ERROR),
        }
    }
    match (abort, save, no_save) {
        (true, _, _) if args.len() > 2 => Err(SYNTAX_ERROR),
        (_, true, true) => Err(SYNTAX_ERROR),
        (true, ..) => Err(ABORT_UNSUPPORTED_ERROR),
        (_, true, _) if !has_disk => Err(SAVE_NEEDS_DATA_DIR_ERROR),
        _ => Ok(()),
    }
}
