//! The files in the data directory that relate its WAL to the RDB file.

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use piccolo_cli::staged_file::StagedFile;

use super::dump::Dump;
use super::if_exists;
use crate::io::fs_directory::is_segment;

/// Has the fingerprint of a file from before its first key is loaded, and becomes [`LOADED`] once
/// all keys are durable. Clients are accepted only after that, so a directory with this marker has
/// no client's write, and can be erased.
pub(super) const LOADING: &str = "rdb.loading";
/// The fingerprint of the file that was last loaded or saved.
pub(super) const LOADED: &str = "rdb.loaded";
/// The fingerprint of the last saved file, from before that file gets its name.
pub(super) const SAVED: &str = "rdb.saved";
/// The WAL's segments after a stop with a final save. Every start adds a segment.
const FINAL: &str = "rdb.final";

/// The markers of the data directory with this path.
#[derive(Clone, Copy)]
pub(super) struct Markers<'a>(pub(super) &'a Path);

impl Markers<'_> {
    pub(super) fn exists(self, name: &str) -> bool {
        self.0.join(name).exists()
    }

    pub(super) fn has(self, name: &str, content: &[u8]) -> io::Result<bool> {
        Ok(if_exists(fs::read(self.0.join(name)))?.as_deref() == Some(content))
    }

    /// Replaces a marker atomically and durably.
    pub(super) fn set(self, name: &str, content: &[u8]) -> io::Result<()> {
        if self.has(name, content)? {
            return Ok(());
        }
        let mut new = StagedFile::create(self.0, 0o666)?;
        new.file.write_all(content)?;
        new.persist(&self.0.join(name))
    }

    /// Whether the WAL has the data of this file, or later data.
    pub(super) fn know(self, dump: &Dump) -> io::Result<bool> {
        Ok(self.has(LOADED, &dump.fingerprint)? || self.has(SAVED, &dump.fingerprint)?)
    }

    /// Records that the last saved file has all data of the WAL, which must be closed. A crash can
    /// only make this marker invalid, so it needs no fsync.
    pub(super) fn set_final(self) -> io::Result<()> {
        fs::write(self.0.join(FINAL), self.segments()?)
    }

    /// Whether the WAL is unchanged since [`Self::set_final`].
    pub(super) fn is_final(self) -> bool {
        self.segments().and_then(|it| self.has(FINAL, it.as_bytes())).unwrap_or(false)
    }

    fn segments(self) -> io::Result<String> {
        let mut lines = Vec::new();
        for entry in fs::read_dir(self.0)? {
            let entry = entry?;
            if let Some(name) = entry.file_name().to_str().filter(|it| is_segment(it)) {
                lines.push(format!("{name} {}\n", entry.metadata()?.len()));
            }
        }
        lines.sort();
        Ok(lines.concat())
    }
}
