//! `piccolo backup --from` and `piccolo restore`: a whole cluster in one file.
//! `docs/internals/backup-protocol.md` describes the design.
//!
//! `take` reads the shards' `streams` through one `node`, and the `writer` groups their pieces by
//! slot for a `location`. `restore` sends what the `reader` has verified. First, `relocate`
//! reduces it to final values, grouped by the target's slots. `merge` sends them to a cluster that
//! has keys, and `target` orders these steps and those of the `cluster_state`.

mod addresses;
mod catalog;
mod choice;
mod cluster_state;
mod compression;
mod deferred;
mod error;
mod histories;
mod location;
mod merge;
pub(crate) mod new_file;
pub(crate) mod node;
mod origin;
mod parts;
mod pipe;
mod progress;
mod pruning;
pub(crate) mod reader;
mod recording;
mod relocate;
pub(crate) mod replay;
mod restore;
mod s3;
mod sections;
mod selection;
mod store;
pub(crate) mod stored;
mod streams;
pub(crate) mod take;
mod target;
mod writer;

use std::io::Write;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use piccolo_program::text::escaped;
use piccolo_text::plural::count_phrase;
use piccolo_wal::cluster_backup::file::Manifest;

pub use self::error::BackupError;
pub(crate) use self::error::check_interrupt;
use self::location::Location;
use self::node::{Node, Role};
use self::reader::Reader;
use self::target::RestoreOptions;
use crate::tls::TlsFlags;
use crate::transfer::progress::{print_line, unix_millis};
use crate::{interrupt, output};

/// The flags of `piccolo backup` for a cluster. Clap does not validate the address, since its error
/// would repeat the password.
#[derive(Args, Debug, Clone)]
pub struct ClusterBackupFlags {
    /// Back up the cluster of these nodes: HOST:PORT,... of their client ports, or
    /// redis://USER:PASSWORD@HOST:PORT,...; rediss:// for TLS
    #[arg(long, env = "PICCOLO_BACKUP_FROM", hide_env_values = true, value_name = "ADDR")]
    from: Option<String>,
    /// Once the backup is verified, delete all but the latest N in its directory or S3 prefix
    #[arg(long, value_name = "N")]
    keep: Option<NonZeroUsize>,
    /// Copy TTLs that `piccolo import --follow` has deferred, instead of failing
    #[arg(long)]
    allow_deferred_ttls: bool,
    #[command(flatten)]
    recording: recording::FollowFlags,
    #[command(flatten)]
    connection: ConnectionFlags,
}

/// The flags of `piccolo restore`.
#[derive(Args, Debug, Clone)]
pub struct RestoreFlags {
    /// A file, s3://BUCKET/KEY, or - for standard input; DIR/ or s3://BUCKET/PREFIX/ for the latest
    #[arg(value_name = "LOCATION")]
    file: PathBuf,
    /// Client addresses: HOST:PORT,... or redis://USER:PASSWORD@HOST:PORT,...; rediss:// for TLS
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
    time: recording::TimeFlags,
    #[command(flatten)]
    options: RestoreOptions,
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

impl ConnectionFlags {
    fn timeout(&self) -> Duration {
        Duration::from_secs(self.wait.into())
    }
}

/// Backs up a cluster to a location, with progress on standard error and a summary on `out`.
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
    let mut node = Node::from_flags(Role::Source, address, &flags.connection)?.waiting_for_start();
    let unwritten = |error: BackupError| error.and("no backup was written");
    let location = Location::parse(path, flags.connection.timeout()).map_err(unwritten)?;
    if flags.recording.follow {
        return recording::recorder::run(location.store("--follow")?, flags, out);
    }
    let store = flags.keep.map(|_| location.store("--keep")).transpose()?;
    let (manifest, path) = location
        .save(|file, path| {
            let sections = cluster_state::read(&mut node)?;
            take::take(&mut node, file, path, flags.allow_deferred_ttls, sections)
        })
        .map_err(unwritten)?;
    // Ignore output errors: the exit code is about the backup.
    let out = if matches!(location, Location::Pipe) { &mut std::io::stderr() } else { out };
    let name = escaped(&path.to_string_lossy());
    writeln!(out, "backed up {} to {name}", describe(&manifest)).unwrap_or_default();
    let recorded = node.record_time(manifest.time);
    if let Some((store, keep)) = store.zip(flags.keep) {
        let count = pruning::prune(store, &path, keep, Duration::ZERO)
            .map_err(|it| it.and("the backup is complete, but older ones remain"))?;
        let backups = count_phrase(count, "older backup", "older backups");
        writeln!(out, "deleted {backups}").unwrap_or_default();
    }
    recorded.map_err(|it| it.and("the backup is complete, but the metrics do not show it"))
}

/// Verifies a backup, and writes it into a cluster. Handles signals as [`back_up`] does.
///
/// # Errors
///
/// The file is not a complete backup, or the cluster is not empty or does not take all keys.
pub fn restore(flags: &RestoreFlags, out: &mut dyn Write) -> Result<(), BackupError> {
    interrupt::catch();
    let untouched = |error: BackupError| error.and("nothing was restored");
    let mut node =
        Node::from_flags(Role::Target, &flags.to, &flags.connection)?.waiting_for_start();
    let location = Location::parse(&flags.file, flags.connection.timeout()).map_err(untouched)?;
    if flags.time.list {
        return recording::list(&location, out);
    }
    let wants_cluster_state = flags.options.users || flags.options.settings;
    let reader = recording::open(&location, flags.time.until, wants_cluster_state);
    let reader = reader.and_then(verify).map_err(untouched)?;
    if !flags.check {
        return target::restore(&mut node, &reader, &flags.options, out);
    }
    let (keys, age) = (describe(&reader.manifest), age(&reader.manifest));
    writeln!(out, "verified {keys}, backed up {age} ago").unwrap_or_default();
    Ok(())
}

fn verify(reader: Reader) -> Result<Reader, BackupError> {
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

fn age(manifest: &Manifest) -> String {
    let seconds = (unix_millis() as u64).saturating_sub(manifest.time.0) / 1000;
    output::format_duration(seconds as u32)
}
