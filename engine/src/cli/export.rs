//! The command line of `piccolo export`. It is not part of [`Command`](super::Command), which users
//! of the released library may match exhaustively.

use std::io::Write;

use clap::{ArgMatches, Args, Command, FromArgMatches};
use piccolo_cli::export::{self, ExportError, ExportFlags};

const NAME: &str = "export";

pub(super) fn command() -> Command {
    ExportFlags::augment_args(Command::new(NAME)).display_order(12)
}

/// Runs the command; `None` if `matches` are those of another.
pub fn run(matches: &ArgMatches, out: &mut dyn Write) -> Option<Result<(), ExportError>> {
    let flags = ExportFlags::from_arg_matches(matches.subcommand_matches(NAME)?).ok()?;
    Some(export::run(&flags, out))
}
