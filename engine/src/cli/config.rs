//! The command line of `piccolo config`. It is not part of [`Command`](super::Command), which users
//! of the released library may match exhaustively.

use std::io::Write;

use clap::{ArgMatches, Args, Command, FromArgMatches};
use piccolo_cli::config::{self, ConfigError, ConfigFlags};

const NAME: &str = "config";

pub(super) fn command() -> Command {
    ConfigFlags::augment_args(Command::new(NAME)).display_order(7)
}

/// Runs the command; `None` if `matches` are those of another.
pub fn run(matches: &ArgMatches, out: &mut dyn Write) -> Option<Result<(), ConfigError>> {
    let flags = ConfigFlags::from_arg_matches(matches.subcommand_matches(NAME)?).ok()?;
    Some(config::run(&flags, out))
}
