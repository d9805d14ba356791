//! `piccolo export`: writes a running cluster, a backup or a recording as an RDB file.
//!
//! It opens a backup, or takes one into a temporary file, and converts it slot by slot. The
//! backup's `replay` turns a slot's records into keys. The `encoder` writes them, and keeps the
//! `report`.

mod encoder;
mod file;
pub mod in_process;
mod module;
pub(crate) mod report;
mod stream;

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use piccolo_command::{luau_extension_line, server_global_line};
use piccolo_program::text::escaped;
use piccolo_rdb::{Format, functions};
use piccolo_schema::time::UnixMillis;
use piccolo_text::plural::count_phrase;

use self::encoder::{Encoder, Target};
use self::report::{Droppable, Obstacle, Report};
use crate::backup::new_file::directory_of;
use crate::backup::node::{Node, Role};
use crate::backup::reader::Reader;
use crate::backup::replay::repeats::Repeats;
use crate::backup::replay::{Key, RecordSink, Value, malformed, replay};
use crate::backup::stored::{self, Until};
use crate::backup::take::take;
use crate::backup::{BackupError, ConnectionFlags, check_interrupt};
use crate::transfer::progress::{Progress, print_line, unix_millis};
use crate::{interrupt, output, temporary, write_guard};

const BUFFER_BYTES: usize = 256 << 10;

/// Export all databases of a cluster or a backup as an RDB file for Redis or Valkey
///
/// Clients may keep writing. The file is a snapshot: it has every write that was acknowledged
/// before the command began, and only whole transactions. It lacks the writes that follow the
/// snapshot, so to move to the other server, stop the writers first, or use `import --follow`.
///
/// With --backup, the command needs no running node.
///
/// If that server cannot hold some data, the command says which, writes nothing and exits with 1.
#[derive(Args, Debug, Clone)]
pub struct ExportFlags {
    /// The file to write; an existing RDB file is replaced only on success
    file: PathBuf,
    /// Client address of any node: HOST:PORT, or redis://USER:PASSWORD@HOST:PORT; rediss:// for TLS
    #[arg(
        long,
        env = "PICCOLO_EXPORT_FROM",
        hide_env_values = true,
        value_name = "ADDR",
        default_value = "127.0.0.1:7379"
    )]
    from: String,
    /// Read this backup instead of a cluster: a file, s3://BUCKET/KEY, or - for standard input;
    /// DIR/ or s3://BUCKET/PREFIX/ for the latest
    #[arg(long, value_name = "LOCATION", conflicts_with = "from")]
    backup: Option<PathBuf>,
    /// Export what `backup --follow` has recorded up to a time like 2026-05-04T09:30:00Z, or
    /// `latest`
    #[arg(long, value_name = "TIME", requires = "backup", conflicts_with = "from")]
    until: Option<Until>,
    /// The server that will load the file [default: redis-7.0]
    #[arg(long, value_parser = format_parser())]
    format: Option<Format>,
    /// The setting `databases` of that server
    #[arg(long, value_name = "COUNT", default_value_t = 16)]
    databases: u32,
    /// Leave this out of the file, instead of failing
    #[arg(long, value_name = "WHAT", value_delimiter = ',')]
    drop: Vec<Droppable>,
    /// Copy TTLs that `piccolo import --follow` has deferred, instead of failing
    #[arg(long)]
    allow_deferred_ttls: bool,
    #[command(flatten)]
    connection: ConnectionFlags,
}

impl ExportFlags {
    fn target(&self) -> Target {
        Target {
            format: self.format.unwrap_or(Format::Redis7),
            is_portable: self.format.is_none(),
            origin: None,
            databases: self.databases,
            drop: self.drop.clone(),
        }
    }
}

/// Why an export failed, in one line for the user.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// The cluster or the backup cannot be read, or a file cannot be written.
    #[error("{0}; no file was written or changed")]
    Failed(#[from] BackupError),
    /// The target cannot hold some data.
    #[error("{0}; no file was written or changed")]
    Unfit(String),
    /// The directory cannot be synced.
    #[error("the file is complete, but may not survive a power failure: {0}")]
    NotDurable(io::Error),
}

impl ExportError {
    /// 2 if the command line has to be changed, else 1.
    pub fn exit_code(&self) -> u8 {
        if let Self::Failed(cause) = self { cause.exit_code() } else { 1 }
    }
}

/// Writes the file, with progress on standard error and a summary on `out`. Handles `SIGINT` and
/// `SIGTERM` for the rest of the process.
///
/// # Errors
///
/// See [`ExportError`].
pub fn run(flags: &ExportFlags, out: &mut dyn Write) -> Result<(), ExportError> {
    interrupt::catch();
    let path = flags.file.as_path();
    let write_error = |error| BackupError::Write(path.into(), error);
    let summary = file::replace(path, |file| {
        let backup = open_source(flags)?;
        let report = convert(&backup, flags, file);
        check_interrupt()?;
        let report = report.map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData if flags.backup.is_some() => {
                BackupError::Read(backup.path().into(), error)
            }
            _ => error.downcast().unwrap_or_else(write_error),
        })?;
        if let Some(refusal) = report.refusal(flags.target().format) {
            return Err(ExportError::Unfit(refusal));
        }
        if flags.backup.is_some() && report.key_count == 0 && report.expired_count > 0 {
            print_line("warning: every key to export has expired");
        }
        let bytes = file.metadata().map_err(write_error)?.len();
        Ok(summary(flags, &report, bytes, backup.manifest.time))
    })?;
    // Ignore output errors: the exit code is about the file.
    write!(out, "{summary}").unwrap_or_default();
    Ok(())
}

/// What keeps Redis or Valkey from loading a function library, each with its line in `code`. Only
/// Valkey has the global `server`.
pub(crate) fn library_obstacles(
    code: &[u8],
    is_valkey: bool,
) -> impl Iterator<Item = (Obstacle, usize)> {
    let syntax = luau_extension_line(code).map(|line| (Obstacle::LuauSyntax, line));
    let global = server_global_line(code).filter(|_| !is_valkey);
    syntax.into_iter().chain(global.map(|line| (Obstacle::ServerGlobal, line)))
}

fn open_source(flags: &ExportFlags) -> Result<Reader, BackupError> {
    let ExportFlags { file: path, allow_deferred_ttls, connection, .. } = flags;
    if let Some(location) = &flags.backup {
        return stored::open(location, flags.until, *allow_deferred_ttls, connection);
    }
    let mut node = Node::from_flags(Role::Source, &flags.from, connection)?;
    let backup = temporary::file(directory_of(path));
    let backup = backup.map_err(|error| BackupError::Write(path.clone(), error))?;
    take(&mut node, &backup, path, *allow_deferred_ttls, Vec::new())?;
    Reader::open(backup, path)
}

fn convert(backup: &Reader, flags: &ExportFlags, file: &File) -> io::Result<Report> {
    let (manifest, directory) = (&backup.manifest, directory_of(&flags.file));
    let (target, libraries) = (flags.target(), decode_libraries(&manifest.libraries)?);
    let sink = BufWriter::with_capacity(BUFFER_BYTES, file);
    // As in a restore, keys that have expired since a stored backup are left out and counted.
    let present = flags.backup.as_ref().map(|_| UnixMillis(unix_millis() as u64));
    let now = present.map_or(manifest.time, |it| it.max(manifest.time));
    let mut encoder = Encoder::new(&target, directory, now, &libraries, sink)?;
    let mut progress = Progress::start("writing", manifest.key_count);
    progress.advance(0, 0);
    add_keys(backup, directory, |key, value| {
        check_interrupt().map_err(io::Error::other)?;
        encoder.add(key, value).map(|()| progress.advance(1, 1))
    })?;
    encoder.finish()
}

fn decode_libraries(payload: &[u8]) -> io::Result<Vec<Vec<u8>>> {
    functions::decode(payload, usize::MAX).map_err(|_| malformed())
}

/// Passes each key of the backup to `add`.
fn add_keys(
    backup: &Reader,
    directory: &Path,
    mut add: impl FnMut(Key<'_>, Value<'_>) -> io::Result<()>,
) -> io::Result<()> {
    for (&slot, blocks) in &backup.manifest.blocks {
        let read = |sink: RecordSink<'_>| {
            backup.blocks(slot).try_for_each(|block| {
                write_guard::check(0)?;
                block.map_err(io::Error::other)?.pieces().try_for_each(|piece| sink(piece.records))
            })
        };
        let repeats = Repeats::for_records(blocks.iter().map(|block| block.bytes).sum());
        replay(directory, repeats, read, &mut add)?;
    }
    Ok(())
}

fn summary(flags: &ExportFlags, report: &Report, bytes: u64, time: UnixMillis) -> String {
    let (keys, size) = (report.keys(), output::bytes(bytes));
    let (name, seconds) = (escaped(&flags.file.to_string_lossy()), time.0 / 1000);
    let clock = format!("{:02}:{:02}:{:02}", seconds / 3600 % 24, seconds / 60 % 60, seconds % 60);
    let (moment, skipped) = match (&flags.backup, report.expired_count) {
        (None, _) => (format!("{clock} UTC"), String::new()),
        (Some(_), 0) => (stored::format_time(time), String::new()),
        (Some(_), count) => {
            let keys = count_phrase(count, "expired key", "expired keys");
            (stored::format_time(time), format!("skipped {keys}\n"))
        }
    };
    format!(
        "exported {keys} ({size}) to {name} for {}, {} with a TTL\n{skipped}{report}\
         note: a server with `appendonly yes` ignores the file\n\
         the file is a snapshot of {moment}, with only whole transactions and no later writes\n",
        flags.target().format,
        report.keys_with_ttl
    )
}

fn format_parser() -> impl TypedValueParser<Value = Format> {
    PossibleValuesParser::new(Format::KNOWN.iter().map(|it| it.name()))
        .map(|name| Format::named(name.as_bytes()).expect("clap has checked the name"))
}
