//! An RDB file as the source.

use std::fs::File;
use std::io::{self, BufReader, IsTerminal, Seek};
use std::os::fd::AsFd;
use std::path::Path;

use super::error::ImportError;
use super::progress::{Progress, unix_millis};
use super::summary::Reason;
use super::target::Target;
use crate::rdb::{Content, Entry, RdbError, Reader, Record};

const BUFFER_BYTES: usize = 256 << 10;

pub(super) struct RdbFile {
    name: String,
    file: File,
    /// None of a pipe, which can be read only once.
    bytes: Option<u64>,
}

impl RdbFile {
    /// Opens `path`, or standard input for `-`.
    pub(super) fn open(path: &Path) -> Result<Self, ImportError> {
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
        Ok(Self { name, file, bytes: metadata.is_file().then_some(metadata.len()) })
    }

    /// The checksum comes last, so a file is read twice: a damaged one then overwrites nothing.
    pub(super) fn copy(&self, target: &mut Target) -> Result<(), ImportError> {
        if self.bytes.is_some() {
            self.read("checking", target.string_bytes_max, |_| Ok(()))?;
            (&self.file).rewind().map_err(|error| self.error(error.into()))?;
        }
        self.read("importing", target.string_bytes_max, |record| Self::take(record, target))
    }

    fn read(
        &self,
        verb: &'static str,
        string_bytes_max: usize,
        mut each: impl FnMut(Record) -> Result<(), ImportError>,
    ) -> Result<(), ImportError> {
        let source = BufReader::with_capacity(BUFFER_BYTES, &self.file);
        let mut reader =
            Reader::new(source, string_bytes_max).map_err(|error| self.error(error))?;
        let mut progress = Progress::start(verb, self.bytes.unwrap_or(0));
        loop {
            let before = reader.position();
            let record = reader.record().map_err(|error| self.error(error))?;
            if matches!(record, Record::End { .. }) {
                return each(record);
            }
            progress.advance(matches!(record, Record::Entry(_)).into(), reader.position() - before);
            each(record)?;
        }
    }

    fn take(record: Record, target: &mut Target) -> Result<(), ImportError> {
        let note = match record {
            Record::Entry(entry) => return Self::take_entry(entry, target),
            Record::End { verified: true } => return Ok(()),
            Record::End { verified: false } => "the file has no checksum: damage may go unseen",
            Record::Functions => "the file's functions are left out: Piccolo has no FCALL",
            Record::OfCluster => "the file is of one node of a cluster: import that of each master",
            Record::OfAppendOnly => "the file is only the base of an AOF: later writes are missing",
        };
        target.summary.notes.insert(note);
        Ok(())
    }

    fn take_entry(entry: Entry, target: &mut Target) -> Result<(), ImportError> {
        let reason = match entry.content {
            _ if entry.expiry.is_some_and(|at| at <= unix_millis()) => Reason::Ended,
            _ if !target.turn_to(entry.database)? => Reason::Database(entry.database),
            Content::String(key, value) => return target.put(&key, &value, entry.expiry),
            Content::TooLong => Reason::TooLong(target.string_bytes_max),
            Content::Other(name) => Reason::Type(name.to_owned()),
        };
        target.leave_out(reason);
        Ok(())
    }

    fn error(&self, error: RdbError) -> ImportError {
        ImportError::File(self.name.clone(), error)
    }
}

/// What is no file may be a mistyped URL.
fn without_password(name: &str) -> String {
    name.rsplit_once('@').map_or_else(|| name.to_owned(), |(_, rest)| format!("...@{rest}"))
}
