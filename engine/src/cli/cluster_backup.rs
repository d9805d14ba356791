//! The command line of `piccolo backup --from`.

use std::io::Write;
use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use piccolo_cli::backup::{self, BackupError, ClusterBackupFlags};
use piccolo_program::exit::one_line;

use super::backup::BackupFlags;

/// The flags of `piccolo backup`: those for a directory, and those for a cluster.
pub(super) fn backup_arguments() -> Vec<Arg> {
    let command = BackupFlags::augment_args(Command::new("backup")).next_help_heading("Cluster");
    ClusterBackupFlags::augment_args(command).get_arguments().cloned().collect()
}

/// Runs `piccolo backup`; `None` if `flags` ask for a copy of a data directory.
pub(crate) fn run_unless_local(
    flags: &ArgMatches,
    out: &mut dyn Write,
) -> Option<Result<(), BackupError>> {
    // A flag overrides the other's environment variable.
    if flags.value_source("from") >= flags.value_source("data_dir") {
        return Some(back_up(flags, out));
    }
    let why = "S3, standard output, --keep and --follow need --from instead of --data-dir";
    needs_cluster(flags).then(|| Err(BackupError::Usage(why.into())))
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
    let flags = ClusterBackupFlags::from_arg_matches(flags);
    backup::back_up(path, &flags.map_err(|error| BackupError::Usage(one_line(&error)))?, out)
}
