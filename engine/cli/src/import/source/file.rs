//! Imports from an RDB file.

use std::env;
use std::fs::File;
use std::io::{self, BufReader, IsTerminal, Read, Seek, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::Path;

use piccolo_rdb::{Content, Element, Entry, RdbError, Reader, Record};
use piccolo_schema::collection::Kind;
use piccolo_wal::cluster_backup::file::MAGIC;

use crate::import::keys::summary::SkipReason;
use crate::import::keys::{CollectionSink, KeySink, StreamSink};
use crate::temporary;
use crate::transfer::error::ImportError;
use crate::transfer::progress::{Progress, print_line, unix_millis};

const BUFFER_BYTES: usize = 256 << 10;
/// Unlike `/tmp`, it is rarely in memory.
const DEFAULT_TEMPORARY_DIRECTORY: &str = "/var/tmp";

/// An open Redis snapshot (RDB) that is the source of an import.
pub(crate) struct RdbFile {
    /// What messages call the file: its path, or "standard input".
    name: String,
    file: File,
    /// The file's size; `None` for a pipe, which can be read only once.
    bytes: Option<u64>,
}

impl RdbFile {
    /// Opens `path`, or standard input for `-`.
    pub(crate) fn open(path: &Path) -> Result<Self, ImportError> {
        let (name, file) = if path == Path::new("-") {
            ("standard input".to_owned(), io::stdin().as_fd().try_clone_to_owned().map(File::from))
        } else {
            (path.to_string_lossy().replace(char::is_control, "?"), File::open(path))
        };
        let cannot_open = |error| ImportError::CannotOpen(without_password(&name), error);
        let file = file.map_err(cannot_open)?;
        let metadata = file.metadata().map_err(cannot_open)?;
        if metadata.is_dir() {
            return Err(ImportError::Unfit(name, "is a directory: give a file, such as dump.rdb"));
        }
        if file.is_terminal() {
            return Err(ImportError::Unfit(name, "is a terminal: pipe an RDB file into it"));
        }
        let mut start = [0; MAGIC.len()];
        if file.read_exact_at(&mut start, 0).is_ok() && start == MAGIC {
            let why = "is a backup of Piccolo: use `piccolo restore`; no key was imported";
            return Err(ImportError::Unfit(name, why));
        }
        Ok(Self { name, file, bytes: metadata.is_file().then_some(metadata.len()) })
    }

    /// Imports the file's keys. The checksum comes last, so the file is checked in a first pass:
    /// then a damaged file overwrites no keys. That pass copies a pipe to a temporary file.
    pub(crate) fn import_into(&self, target: &mut impl KeySink) -> Result<(), ImportError> {
        if self.bytes.is_some() {
            self.check(None, target)?;
        } else if let Some(file) = temporary_file() {
            let bytes = Some(self.check(Some(&file), target)?);
            return Self { name: self.name.clone(), file, bytes }.write_keys(target);
        } else {
            print_line("TMPDIR is not writable: keys are written before the input is verified");
        }
        self.write_keys(target)
    }

    /// Reads the whole file, and rewinds it or its `copy`. Returns its size.
    fn check(&self, copy: Option<&File>, target: &impl KeySink) -> Result<u64, ImportError> {
        let mut pass = self.pass("checking", copy, target)?;
        while !matches!(pass.record()?, Record::End { .. }) {}
        copy.unwrap_or(&self.file).rewind().map_err(|error| self.error(error.into()))?;
        Ok(pass.reader.position())
    }

    /// Imports the keys and libraries. Any other record at most adds a note to the summary.
    fn write_keys(&self, target: &mut impl KeySink) -> Result<(), ImportError> {
        let mut pass = self.pass("importing", None, target)?;
        loop {
            let mut note = |text: &str| _ = target.summary().notes.insert(text.to_owned());
            match pass.record()? {
                Record::Entry(entry) => pass.import_entry(entry, target)?,
                Record::Functions => target.library(pass.reader.take_library().as_deref())?,
                Record::OfCluster => {
                    note("the file is from one node of a cluster: import each master's file");
                }
                Record::OfAppendOnly => {
                    note("the file is only the base of an AOF: later writes are missing");
                }
                Record::End { verified: true } => return Ok(()),
                Record::End { verified: false } => {
                    note("the file has no checksum: damage may go undetected");
                    return Ok(());
                }
            }
        }
    }

    /// Starts a pass at the file's current position, with a progress display labeled `verb`.
    fn pass<'a>(
        &'a self,
        verb: &'static str,
        copy: Option<&'a File>,
        target: &impl KeySink,
    ) -> Result<RdbReadPass<'a>, ImportError> {
        let source = BufReader::with_capacity(BUFFER_BYTES, Tee { file: &self.file, copy });
        let reader =
            Reader::new(source, target.string_bytes_max()).map_err(|error| self.error(error))?;
        Ok(RdbReadPass {
            file: self,
            reader: reader.with_streams().with_modules(),
            progress: Progress::start(verb, self.bytes.unwrap_or(0)),
        })
    }

    fn error(&self, error: RdbError) -> ImportError {
        ImportError::File(self.name.clone(), error)
    }
}

/// One sequential pass over a file.
struct RdbReadPass<'a> {
    file: &'a RdbFile,
    reader: Reader<BufReader<Tee<'a>>>,
    progress: Progress,
}

impl RdbReadPass<'_> {
    /// Reads the next record, and advances the progress display.
    fn record(&mut self) -> Result<Record, ImportError> {
        let before = self.reader.position();
        let record = self.reader.record().map_err(|error| self.file.error(error))?;
        let keys = matches!(record, Record::Entry(_)).into();
        self.progress.advance(keys, self.reader.position() - before);
        Ok(record)
    }

    /// Reads the next element of the current collection, and advances the progress display. `None`
    /// after the last element.
    fn element(&mut self) -> Result<Option<Element>, ImportError> {
        let before = self.reader.position();
        let element = self.reader.element().map_err(|error| self.file.error(error))?;
        self.progress.advance(0, self.reader.position() - before);
        Ok(element)
    }

    /// Selects the entry's database and writes the key. Counts it as skipped instead if it has
    /// expired, is too long, or has a type or database that is not imported.
    fn import_entry(&mut self, entry: Entry, target: &mut impl KeySink) -> Result<(), ImportError> {
        let reason = match entry.content {
            _ if entry.expiry.is_some_and(|at| at <= unix_millis()) => SkipReason::Expired,
            _ if !target.select_source_database(entry.database)? => {
                SkipReason::Database(entry.database)
            }
            Content::String(key, value) => return target.string(&key, &value, entry.expiry),
            Content::Collection(key, Kind::Stream) => {
                return self.copy_stream(target.stream(&key, entry.expiry)?);
            }
            Content::Collection(key, kind) => {
                return self.copy_elements(target.collection(&key, kind, entry.expiry));
            }
            Content::TooLong => SkipReason::TooLong(target.string_bytes_max()),
            Content::Other(name) => match self.reader.take_module() {
                Some((key, Ok(value))) => return target.module(&key, &value, entry.expiry),
                Some((_, Err(why))) => SkipReason::of_module(why, target.string_bytes_max()),
                None => SkipReason::Type(name.to_owned()),
            },
        };
        target.skip(reason);
        Ok(())
    }

    fn copy_stream(&mut self, mut stream: impl StreamSink) -> Result<(), ImportError> {
        loop {
            let before = self.reader.position();
            let part = self.reader.stream_part().map_err(|error| self.file.error(error))?;
            self.progress.advance(0, self.reader.position() - before);
            let Some(part) = part else { return stream.finish() };
            stream.add(part)?;
        }
    }

    /// Copies a collection's unexpired elements and finishes it; an element that is too long skips
    /// the whole key.
    fn copy_elements(&mut self, mut collection: impl CollectionSink) -> Result<(), ImportError> {
        while let Some(element) = self.element()? {
            match element {
                Element::TooLong => collection.skip_as_too_long(),
                Element::Whole { expiry: Some(at), .. } if at <= unix_millis() => {}
                Element::Whole { name, value: None, .. } => collection.add(&[name], None)?,
                Element::Whole { name, value: Some(value), expiry } => {
                    collection.add(&[name, value], expiry)?;
                }
            }
        }
        collection.finish()
    }
}

/// Reads a file, and appends what it reads to `copy`.
struct Tee<'a> {
    file: &'a File,
    copy: Option<&'a File>,
}

impl Read for Tee<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(buffer)?;
        if let Some(Err(error)) = self.copy.map(|mut copy| copy.write_all(&buffer[..count])) {
            let why = format!("its temporary copy failed: {error} (set TMPDIR to a larger disk)");
            return Err(io::Error::other(why));
        }
        Ok(count)
    }
}

fn temporary_file() -> Option<File> {
    let directory = env::var_os("TMPDIR").unwrap_or_else(|| DEFAULT_TEMPORARY_DIRECTORY.into());
    if directory.is_empty() { None } else { temporary::file(directory.as_ref()).ok() }
}

/// Hides a possible password: a name that cannot be opened may be a mistyped URL.
fn without_password(name: &str) -> String {
    name.rsplit_once('@').map_or_else(|| name.to_owned(), |(_, rest)| format!("...@{rest}"))
}
