//! `piccolo backup --from` and `piccolo restore`: a whole cluster in one file. `docs/backups.md`
//! describes the design.
//!
//! `take` reads the shards' `streams` through one `node`, and the `writer` groups their pieces by
//! slot in a `new_file`. `restore` sends what the `reader` has verified. First, `relocate`
//! regroups the keys that the target has in other slots.

mod deferred;
mod error;
pub(crate) mod new_file;
pub(crate) mod node;
mod progress;
pub(crate) mod reader;
mod relocate;
mod restore;
mod streams;
pub(crate) mod take;
mod writer;

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use clap::Args;
use piccolo_program::text::escaped;
use piccolo_text::plural::count_phrase;
use piccolo_wal::cluster_backup::file::Manifest;
use rustix::fs::OFlags;

pub use self::error::BackupError;
pub(crate) use self::error::check_interrupt;
use self::new_file::{NewFile, check_name};
use self::node::{Node, Role};
use self::reader::Reader;
use self::relocate::Relocated;
use crate::import::progress::{print_line, unix_millis};
use crate::tls::TlsFlags;
use crate::{interrupt, output};

/// The flags of `piccolo backup` for a cluster. Clap does not validate the address, since its error
/// would repeat the password.
#[derive(Args, Debug, Clone)]
pub struct ClusterBackupFlags {
    /// Back up the cluster of this node: HOST:PORT of its client port, or
    /// redis://USER:PASSWORD@HOST:PORT; rediss:// for TLS
    #[arg(long, env = "PICCOLO_BACKUP_FROM", hide_env_values = true, value_name = "ADDR")]
    from: Option<String>,
    /// Copy TTLs that `piccolo import --follow` has deferred, instead of failing
    #[arg(long)]
    allow_deferred_ttls: bool,
    #[command(flatten)]
    connection: ConnectionFlags,
}

/// The flags of `piccolo restore`.
#[derive(Args, Debug, Clone)]
pub struct RestoreFlags {
    /// A file written by `piccolo backup --from`
    file: PathBuf,
    /// Client address of any node: HOST:PORT, or redis://USER:PASSWORD@HOST:PORT; rediss:// for TLS
    #[arg(
        long,
        env = "PICCOLO_RESTORE_TO",
        hide_env_values = true,
        value_name = "ADDR",
        default_value = "127.0.0.1:7379"
    )]
    to: String,
    /// Only verify the file, without contacting a cluster
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    connection: ConnectionFlags,
}

#[derive(Args, Debug, Clone)]
pub(crate) struct ConnectionFlags {
    /// How long to retry a cluster that makes no progress, as in a failover
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    wait: u32,
    #[command(flatten)]
    tls: TlsFlags,
}

/// Backs up a cluster into a new file, with progress on standard error and a summary on `out`.
/// Handles `SIGINT` and `SIGTERM` for the rest of the process.
///
/// # Errors
///
/// The cluster cannot be read, the file cannot be written, or the backup's time is not recorded.
pub fn back_up(
    path: &Path,
    flags: &ClusterBackupFlags,
    out: &mut dyn Write,
) -> Result<(), BackupError> {
    interrupt::catch();
    let address = flags.from.as_deref().unwrap_or_default();
    let mut node = Node::from_flags(Role::Source, address, &flags.connection)?;
    let manifest =
        write_file(&mut node, path, flags).map_err(|it| it.and("no backup was written"))?;
    // Ignore output errors: the exit code is about the backup.
    let name = escaped(&path.to_string_lossy());
    writeln!(out, "backed up {} to {name}", describe(&manifest)).unwrap_or_default();
    node.record_time(manifest.time)
        .map_err(|it| it.and("the backup is complete, but the metrics do not show it"))
}

/// Verifies a backup, and writes it into an empty cluster. Handles signals as [`back_up`] does.
///
/// # Errors
///
/// The file is not a complete backup, or the cluster is not empty or does not take all keys.
pub fn restore(flags: &RestoreFlags, out: &mut dyn Write) -> Result<(), BackupError> {
    interrupt::catch();
    let untouched = |error: BackupError| error.and("nothing was restored");
    let mut node = Node::from_flags(Role::Target, &flags.to, &flags.connection)?;
    let reader = open_and_verify(&flags.file).map_err(untouched)?;
    let manifest = &reader.manifest;
    if !flags.check {
        restore::check_empty(&mut node).map_err(untouched)?;
        let relocated = node.locator().and_then(|it| Relocated::new(&reader, &it, &flags.file));
        let relocated = relocated.map_err(untouched)?;
        restore::load_libraries(&mut node, manifest).map_err(untouched)?;
        restore::write_slots(&mut node, manifest, &relocated).map_err(|it| {
            it.and(
                "the target has only a part of the backup: run FLUSHALL there, and restore again",
            )
        })?;
        node.record_time(manifest.time).map_err(|it| {
            it.and("all keys are restored, but the metrics do not show the backup")
        })?;
    }
    let verb = if flags.check { "verified" } else { "restored" };
    let seconds = (unix_millis() as u64).saturating_sub(manifest.time.0) / 1000;
    let age = output::format_duration(seconds as u32);
    writeln!(out, "{verb} {}, backed up {age} ago", describe(manifest)).unwrap_or_default();
    Ok(())
}

fn write_file(
    node: &mut Node,
    path: &Path,
    flags: &ClusterBackupFlags,
) -> Result<Manifest, BackupError> {
    check_name(path)?;
    let new = NewFile::create(path)?;
    let manifest = take::take(node, &new.file, path, flags.allow_deferred_ttls)?;
    new.persist().map_err(|error| BackupError::Write(path.into(), error))?;
    Ok(manifest)
}

fn open_and_verify(path: &Path) -> Result<Reader, BackupError> {
    // A blocking open of a FIFO would wait for a writer, and ignore Ctrl-C.
    let file = File::options().read(true).custom_flags(OFlags::NONBLOCK.bits() as i32).open(path);
    let file = file.map_err(|error| BackupError::Open(path.into(), error))?;
    let reader = Reader::open(file, path)?;
    let mut has_deferred_ttls = false;
    reader.verify(|piece| has_deferred_ttls |= deferred::check(piece.records).is_err())?;
    if has_deferred_ttls {
        print_line(
            "warning: the backup has TTLs that end in the years 5455 to 8941: if an unfinished \
             `import --follow` wrote them, run `piccolo import --restore-ttls` after the restore",
        );
    }
    Ok(reader)
}

fn describe(manifest: &Manifest) -> String {
    let keys = count_phrase(manifest.key_count as usize, "key", "keys");
    format!("{keys} ({})", output::bytes(manifest.block_bytes()))
}
