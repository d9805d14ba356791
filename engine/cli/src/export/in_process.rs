//! The export as a node runs it on one of its threads, for SAVE and SYNC.

use std::fs::File;
use std::io::{self, BufReader, Seek, Write};
use std::num::NonZeroU64;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use clap::ValueEnum;
use piccolo_rdb::{Format, Record};
use piccolo_schema::limits::VALUE_BYTES_MAX;
use piccolo_schema::time::UnixMillis;

use super::encoder::{Encoder, Target};
use super::report::{Droppable, Report};
use super::{BUFFER_BYTES, add_keys, decode_libraries};
use crate::backup::BackupError;
use crate::backup::node::Node;
use crate::backup::reader::Reader;
use crate::backup::take::take;
use crate::transfer::progress::unix_millis;
use crate::transfer::remote::address::Address;
use crate::{temporary, write_guard};

/// How long the node may make no progress, such as during a long script.
const TIMEOUT: Duration = Duration::from_secs(10);
/// One fsync of the whole file would delay those of the WAL, and with them the clients.
const UNSYNCED_BYTES_MAX: u64 = 16 << 20;

/// The directives that stand for `--format` and `--drop`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Choices {
    format: Option<Format>,
    drop: Vec<Droppable>,
}

impl Choices {
    /// Sets `format` or `drop`.
    ///
    /// # Errors
    ///
    /// The advice for an invalid name or value.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        match name {
            "format" => {
                let names: Vec<_> = Format::KNOWN.iter().map(|it| it.name()).collect();
                let advice = || format!("write one of: {}", names.join(" "));
                self.format = Some(Format::named(value.as_bytes()).ok_or_else(advice)?);
            }
            "drop" => {
                let parsed = value.split_terminator(',').map(|it| Droppable::from_str(it, true));
                self.drop = (parsed.collect::<Result<_, _>>())
                    .or(Err("write values of `piccolo export --drop`, separated by commas"))?;
            }
            _ => return Err("unknown directive: correct or remove it".to_owned()),
        }
        Ok(())
    }
}

/// Why a node has written no file.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The node cannot be read.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// A file cannot be written, or the guard has refused that.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// No format holds the data.
    #[error(
        "{0}; `piccolo export` has these flags, and `piccolo redis-server` has the directives \
         piccolo-rdb-format and piccolo-rdb-drop"
    )]
    Unfit(String),
}

/// What to export, and how.
#[derive(Debug, Clone, Copy)]
pub struct Export<'a> {
    /// For temporary files.
    pub directory: &'a Path,
    /// The operator's choices.
    pub choices: &'a Choices,
    /// Without the keys, the file has only the function libraries.
    pub has_keys: bool,
    /// The server that the data has come from, and is likely to return to.
    pub origin: Option<Format>,
}

/// A connection to a node of this process.
pub struct Exporter(Node);

impl std::fmt::Debug for Exporter {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Exporter").finish_non_exhaustive()
    }
}

impl Exporter {
    /// Calls `connect` at the first request.
    pub fn new(connect: impl Fn() -> io::Result<UnixStream> + Send + Sync + 'static) -> Self {
        Self(Node::in_process(Address::in_process(Arc::new(connect)), TIMEOUT))
    }

    /// Fills `file` in the first format that holds the data, and returns a summary in one line.
    /// `guard` gets the size of each write to any file, and may refuse it.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub fn write(
        &mut self,
        export: Export<'_>,
        file: &File,
        guard: impl Fn(usize) -> io::Result<()> + 'static,
    ) -> Result<String, Error> {
        write_guard::with(Box::new(guard), || {
            let snapshot = self.snapshot(export)?;
            let (mut refusals, mut refusal_of_origin) = (Vec::new(), String::new());
            for target in export.targets() {
                let (report, format) =
                    (snapshot.convert(&target, export.directory, file)?, target.format);
                let Some(refusal) = report.refusal(format) else {
                    let summary =
                        format!("{} for {format}\n{report}{refusal_of_origin}", report.keys());
                    return Ok(summary.trim_end().replace('\n', "; "));
                };
                if !target.is_portable {
                    refusal_of_origin.clone_from(&refusal);
                }
                // An older format's obstacles may be none in the latest.
                if export.choices.format.is_some()
                    || matches!(format, Format::Redis8 | Format::Valkey9)
                {
                    refusals.push(refusal);
                }
            }
            Err(Error::Unfit(refusals.join("; ")))
        })
    }

    /// Waits until each shard has paused its clients' writes, and the running ones have ended.
    ///
    /// # Errors
    ///
    /// If that takes too long.
    pub fn pause_writes(&mut self) -> Result<(), Error> {
        Ok(self.0.call(&[b"CLIENT", b"PAUSE", b"50", b"WRITE"]).map(drop)?)
    }

    /// Waits until the node's writes so far are durable.
    ///
    /// # Errors
    ///
    /// If its disk fails.
    pub fn sync_wal(&mut self) -> Result<(), Error> {
        Ok(self.0.call(&[b"SAVE"]).map(drop)?)
    }

    fn snapshot(&mut self, export: Export<'_>) -> Result<Snapshot, Error> {
        if !export.has_keys {
            let libraries = decode_libraries(&self.0.dump_libraries()?)?;
            return Ok(Snapshot { time: UnixMillis(unix_millis() as u64), libraries, keys: None });
        }
        let file = temporary::file(export.directory)?;
        let manifest = take(&mut self.0, &file, export.directory, true, Vec::new())?;
        let keys = Some(Reader::open(file, export.directory)?);
        Ok(Snapshot {
            time: manifest.time,
            libraries: decode_libraries(&manifest.libraries)?,
            keys,
        })
    }
}

/// Reads an RDB file to its end.
///
/// # Errors
///
/// If it is unreadable or damaged.
pub fn verify(path: &Path) -> io::Result<()> {
    let source = BufReader::with_capacity(BUFFER_BYTES, File::open(path)?);
    let reader = piccolo_rdb::Reader::new(source, VALUE_BYTES_MAX).map_err(io::Error::other)?;
    let mut reader = reader.with_streams().with_modules();
    while !matches!(reader.record().map_err(io::Error::other)?, Record::End { .. }) {}
    Ok(())
}

impl Export<'_> {
    /// The format that all servers load, that of the origin, and then the others.
    fn targets(self) -> Vec<Target> {
        // Redis has no content types, and SYNC has no way to ask for this.
        let drop = [&self.choices.drop[..], &[Droppable::ContentTypes]].concat();
        let origin = self.origin;
        let target = |format, is_portable| Target {
            format,
            is_portable,
            origin,
            databases: u32::MAX,
            drop: drop.clone(),
        };
        if let Some(chosen) = self.choices.format {
            return vec![target(chosen, false)];
        }
        let mut others: Vec<_> =
            Format::KNOWN.iter().copied().filter(|it| it.has_field_ttls()).collect();
        if let Some(origin) = origin {
            let rank = |format| Format::KNOWN.iter().position(|it| *it == format);
            others.retain(|it| it.is_valkey() != origin.is_valkey() || rank(*it) > rank(origin));
            others.sort_by_key(|it| it.is_valkey() != origin.is_valkey());
        }
        let mut targets = vec![target(Format::Redis7, true)];
        targets.extend(origin.map(|it| target(it, false)));
        targets.extend(others.into_iter().map(|it| target(it, true)));
        targets
    }
}

struct Snapshot {
    time: UnixMillis,
    libraries: Vec<Vec<u8>>,
    keys: Option<Reader>,
}

impl Snapshot {
    /// Replaces the contents of `file`. Stops at the first key that the target cannot hold.
    fn convert(&self, target: &Target, directory: &Path, mut file: &File) -> io::Result<Report> {
        file.set_len(0)?;
        file.rewind()?;
        let sink = io::BufWriter::with_capacity(BUFFER_BYTES, GuardedFile { file, bytes: 0 });
        let mut encoder = Encoder::new(target, directory, self.time, &self.libraries, sink)?;
        let added = self.keys.as_ref().map_or(Ok(()), |backup| {
            add_keys(backup, directory, |key, value| {
                encoder.add(key, value)?;
                if encoder.has_refused() { Err(io::ErrorKind::Unsupported.into()) } else { Ok(()) }
            })
        });
        if !encoder.has_refused() {
            added?;
        }
        encoder.finish()
    }
}

struct GuardedFile<'a> {
    file: &'a File,
    bytes: u64,
}

impl Write for GuardedFile<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        write_guard::check(bytes.len())?;
        let (before, count) = (self.bytes, self.file.write(bytes)?);
        self.bytes += count as u64;
        if let Some(end) = NonZeroU64::new(self.bytes - self.bytes % UNSYNCED_BYTES_MAX)
            && end.get() > before
        {
            piccolo_os::sync_data(self.file)?;
            piccolo_os::drop_cached_pages(self.file, end);
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
