//! The command lines of `piccolo backup --from` and `piccolo restore`. They are not part of
//! [`Command`](super::Command), which users of the released library may match exhaustively.

use std::io::Write;
use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use piccolo_cli::backup::{self, BackupError, ClusterBackupFlags, RestoreFlags};
use piccolo_program::exit::one_line;

/// The flags that `piccolo backup` has for a cluster.
pub(super) fn backup_arguments() -> Vec<Arg> {
    let command = ClusterBackupFlags::augment_args(Command::new("backup"));
    command.get_arguments().map(|flag| flag.clone().help_heading("Cluster")).collect()
}

pub(super) fn restore_command() -> Command {
    RestoreFlags::augment_args(Command::new("restore"))
        .about("Restore a cluster's backup into a cluster of any size")
        .display_order(8)
}

/// Runs the command; `None` if it is neither of the two.
pub fn run(matches: &ArgMatches, out: &mut dyn Write) -> Option<Result<(), BackupError>> {
    match matches.subcommand()? {
        ("restore", flags) => Some(parse(flags).and_then(|flags| backup::restore(&flags, out))),
        // A flag overrides the other's environment variable.
        ("backup", flags) if flags.value_source("from") >= flags.value_source("data_dir") => {
            Some(back_up(flags, out))
        }
        ("backup", flags) if needs_cluster(flags) => {
            let why = "S3, standard output, --keep and --follow need --from instead of --data-dir";
            Some(Err(BackupError::Usage(why.into())))
        }
        _ => None,
    }
}

fn needs_cluster(flags: &ArgMatches) -> bool {
    let is_given = |id: &str| flags.value_source(id) == Some(ValueSource::CommandLine);
    let path: &PathBuf = flags.get_one("target").expect("the argument is required");
    path.starts_with("s3://")
        || path.as_os_str() == "-"
        || flags.ids().any(|id| matches!(id.as_str(), "keep" | "follow") && is_given(id.as_str()))
}

fn back_up(flags: &ArgMatches, out: &mut dyn Write) -> Result<(), BackupError> {
    let usage = |why| Err(BackupError::Usage(format!("{why} (see `piccolo backup --help`)")));
    if flags.value_source("from") == flags.value_source("data_dir") {
        return usage("give either --from for a cluster, or --data-dir for one node's directory");
    }
    if flags.value_source("up_to_damage") == Some(ValueSource::CommandLine) {
        return usage("--up-to-damage needs --data-dir");
    }
    let path: &PathBuf = flags.get_one("target").expect("the argument is required");
    backup::back_up(path, &parse(flags)?, out)
}

fn parse<T: FromArgMatches>(flags: &ArgMatches) -> Result<T, BackupError> {
    T::from_arg_matches(flags).map_err(|error| BackupError::Usage(one_line(&error)))
}
