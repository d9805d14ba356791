//! `piccolo backup`: makes a verified copy of a data directory, on which a node can be started.

use std::io::Write;
use std::path::{Path, PathBuf};

use clap::Args;
use piccolo_cli::CliError;
use piccolo_cli::output::bytes;
use piccolo_core::users::{SettingsTable, UserTable};
use piccolo_program::open_files;
use piccolo_program::text::escaped;
use piccolo_wal::backup::Backup;
use piccolo_wal::{Directory, DiskError};

use crate::io::{FsDirectory, user_files};

/// Maximum number of open segments: 8 TiB of WAL.
const OPEN_WAL_SEGMENTS_MAX: u64 = 1 << 16;

/// The flags of `piccolo backup`.
#[derive(Args, Debug, Clone)]
pub(crate) struct BackupFlags {
    /// With --from, a new file, DIR/, s3://BUCKET/KEY, s3://BUCKET/PREFIX/ or - for standard
    /// output; with --data-dir, a new or empty directory
    #[arg(value_name = "DEST")]
    pub(crate) target: PathBuf,
    /// The data directory to back up; its node may be running
    #[arg(long, env = "PICCOLO_DATA_DIR", value_name = "DIR", required = false)]
    pub(crate) data_dir: PathBuf,
    /// If the WAL is damaged, copy it up to the damage; all later writes are lost
    #[arg(long)]
    pub(crate) up_to_damage: bool,
}

/// Verifies the WAL, copies it with the users and settings, and prints how to start a node on it.
///
/// # Errors
///
/// The directory is not a data directory or is damaged, the target is not empty, or a disk fails.
pub(crate) fn run(flags: &BackupFlags, out: &mut dyn Write) -> Result<(), CliError> {
    let BackupFlags { target, data_dir, up_to_damage } = flags;
    let failed = |path: &Path, error| CliError::Disk { path: path.to_owned(), error };
    if target.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(failed(target, DiskError::Occupied));
    }
    if !data_dir.is_dir() {
        return Err(failed(data_dir, DiskError::Unused));
    }
    // If the limit stays too low for this WAL, opening it reports that.
    drop(open_files::raise(OPEN_WAL_SEGMENTS_MAX));
    let mut source = FsDirectory::open_read_only(data_dir);
    let mut backup = Backup::verify(&mut source).map_err(|error| failed(data_dir, error))?;
    if let Some(damage) = backup.damage.take_if(|_| !up_to_damage) {
        return Err(failed(data_dir, damage));
    }
    let unreadable = |error: std::io::Error| failed(data_dir, error.into());
    let users: Option<UserTable> = user_files::read_table(data_dir).map_err(unreadable)?;
    let settings: Option<SettingsTable> = user_files::read_table(data_dir).map_err(unreadable)?;
    let copied = FsDirectory::lock(target).and_then(|mut copy| {
        fill_or_clear(&mut copy, |copy| {
            users.iter().try_for_each(|table| user_files::write_table(target, table))?;
            settings.iter().try_for_each(|table| user_files::write_table(target, table))?;
            backup.copy(&mut source, copy)
        })
    });
    let blamed =
        |error: DiskError| failed(if error.is_damage() { data_dir } else { target }, error);
    let copied = bytes(copied.map_err(blamed)?);
    let (name, target) = (&backup.node.name, escaped(&target.to_string_lossy()));
    let damage_note =
        if backup.damage.is_some() { "; WRITES AFTER THE DAMAGE ARE MISSING" } else { "" };
    let others = if backup.node.roster.expected().next().is_some() {
        ", and each other member on its own backup: newer replicas win"
    } else {
        ""
    };
    writeln!(out, "verified and copied {copied} of the WAL of {name}{damage_note}")
        .and_then(|()| writeln!(out, "to restore it, start a node on a copy of {target}{others}"))
        .map_err(CliError::Output)
}

/// Lets `write` fill a locked, empty directory. A partial copy is removed, since it would keep the
/// disk full and make the next attempt fail.
fn fill_or_clear(
    directory: &mut FsDirectory,
    write: impl FnOnce(&mut FsDirectory) -> Result<u64, DiskError>,
) -> Result<u64, DiskError> {
    // Another backup may have held the lock first.
    if directory.names()?.iter().any(|name| name != "lock") {
        return Err(DiskError::Occupied);
    }
    write(directory).inspect_err(|_| {
        directory.names().iter().flatten().for_each(|name| drop(directory.remove(name)));
    })
}
