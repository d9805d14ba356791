//! `piccolo export`: writes a running cluster as an RDB file.
//!
//! It takes a backup into a temporary file, and converts that slot by slot. `replay` turns a slot's
//! records into keys, with the help of `renames`, `collection` and `list`. The `encoder` writes
//! them, and keeps the `report`. What may outgrow memory is in a `sorter` or a `spool`.

mod collection;
mod encoder;
mod file;
#[doc(hidden)]
pub mod in_process;
mod list;
mod module;
mod renames;
mod repeats;
pub(crate) mod replay;
mod report;
mod sorter;
mod spool;
mod stream;

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use piccolo_program::text::escaped;
use piccolo_rdb::{Format, functions};
use piccolo_schema::time::UnixMillis;

use self::encoder::{Encoder, Target};
use self::repeats::Repeats;
use self::replay::{Key, RecordSink, Value, malformed, replay};
use self::report::{Droppable, Report};
use crate::backup::new_file::directory_of;
use crate::backup::node::{Node, Role};
use crate::backup::reader::Reader;
use crate::backup::take::take;
use crate::backup::{BackupError, ConnectionFlags, check_interrupt};
use crate::import::progress::Progress;
use crate::{interrupt, output, temporary, write_guard};

const BUFFER_BYTES: usize = 256 << 10;

/// Export all databases of a running cluster as an RDB file for Redis or Valkey
///
/// Clients may keep writing. The file is a snapshot: it has every write that was acknowledged
/// before the command began, and only whole transactions. It lacks the writes that follow the
/// snapshot, so stop the writers first if you move to the other server.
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
        Target { format: self.format, databases: self.databases, drop: self.drop.clone() }
    }
}

/// Why an export failed, in one line for the user.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ExportError {
    /// The cluster cannot be read, or a file cannot be written.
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
    let mut node = Node::from_flags(Role::Source, &flags.from, &flags.connection)?;
    let path = flags.file.as_path();
    let write_error = |error| BackupError::Write(path.into(), error);
    let summary = file::replace(path, |file| {
        let backup = temporary::file(directory_of(path)).map_err(write_error)?;
        take(&mut node, &backup, path, flags.allow_deferred_ttls, Vec::new())?;
        let backup = Reader::open(backup, path)?;
        let report = convert(&backup, flags, file);
        check_interrupt()?;
        let report = report.map_err(write_error)?;
        if let Some(refusal) = report.refusal(flags.target().format()) {
            return Err(ExportError::Unfit(refusal));
        }
        let bytes = file.metadata().map_err(write_error)?.len();
        Ok(summary(flags, &report, bytes, backup.manifest.time))
    })?;
    // Ignore output errors: the exit code is about the file.
    write!(out, "{summary}").unwrap_or_default();
    Ok(())
}

fn convert(backup: &Reader, flags: &ExportFlags, file: &File) -> io::Result<Report> {
    let (manifest, directory) = (&backup.manifest, directory_of(&flags.file));
    let (target, libraries) = (flags.target(), decode_libraries(&manifest.libraries)?);
    let sink = BufWriter::with_capacity(BUFFER_BYTES, file);
    let mut encoder = Encoder::new(&target, directory, manifest.time, &libraries, sink)?;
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
    format!(
        "exported {keys} ({size}) to {name} for {}, {} with a TTL\n{report}\
         note: a server with `appendonly yes` ignores the file\n\
         the file is a snapshot of {clock} UTC, with only whole transactions and no later writes\n",
        flags.target().format(),
        report.keys_with_ttl
    )
}

fn format_parser() -> impl TypedValueParser<Value = Format> {
    PossibleValuesParser::new(Format::ALL.map(Format::name))
        .map(|name| Format::named(name.as_bytes()).expect("clap has checked the name"))
}
