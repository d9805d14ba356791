//! Replaces the RDB file. After a crash at any step, the file is the old or the new one, and the
//! [markers](super::markers) say that the WAL has its data.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, OnceLock, PoisonError};

use piccolo_cli::export::in_process::{Error, Export, Exporter};
use piccolo_cli::staged_file::StagedFile;
use piccolo_os::sync_directory;

use super::dump::{Dump, fingerprint, modified_unix_seconds};
use super::markers::{LOADED, Markers, SAVED};
use crate::config::{RedisFiles, ServeConfig};

/// Piccolo's files start with this field, and those of other servers with their version.
const FIRST_FIELD: &[u8] = b"\xfa\x05ctime";
const HEADER_BYTES: usize = 9;
/// As with Redis, only the umask limits who can read the file.
const MODE: u32 = 0o666;

/// The RDB file of a node that replaces a Redis.
#[derive(Debug)]
pub(in crate::io) struct DumpFile {
    pub(in crate::io) files: RedisFiles,
    /// `None` without persistence.
    directory: Option<PathBuf>,
    /// The fingerprint of the file that this process has last saved. Without a data directory, it
    /// starts as that of the loaded file, if Piccolo has written that.
    own: Mutex<Option<Vec<u8>>>,
    prefers_valkey: OnceLock<bool>,
    /// Release 0.5.0 does not start beside any AOF.
    may_leave_aof: bool,
}

impl DumpFile {
    /// `None` if there is no file name, or if the file belongs to a server on another port.
    pub(in crate::io) fn of(config: &ServeConfig) -> Option<Self> {
        let files = config.redis_files.as_ref()?.0.clone();
        let directory = config.disk.as_ref().map(|disk| disk.path.clone());
        if files.dbfilename.as_os_str().is_empty()
            || directory == Some(files.data_directory_of_port())
        {
            return None;
        }
        let is_own = directory.is_none() && after_header(&files.dump()).starts_with(FIRST_FIELD);
        let own = is_own.then(|| Some(Dump::find(&files.dump()).ok()??.fingerprint)).flatten();
        let may_leave_aof = directory.is_some()
            && config.given.compatible_with.is_none_or(|release| release.version >= (0, 6));
        Some(Self {
            files,
            directory,
            own: own.into(),
            prefers_valkey: OnceLock::new(),
            may_leave_aof,
        })
    }

    /// Before an existing WAL is opened for writing: the file's time, unless it has all that data.
    pub(in crate::io) fn stale_unix_seconds(&self, now_seconds: u64) -> Option<u64> {
        match modified_unix_seconds(&self.files.dump()) {
            Some(_) if self.markers()?.is_final() => None,
            seconds => seconds.or(Some(now_seconds)),
        }
    }

    /// Returns a summary. `guard` may refuse a write of so many bytes.
    pub(in crate::io) fn save(
        &self,
        exporter: &mut Exporter,
        guard: impl Fn(usize) -> io::Result<()> + Clone + 'static,
    ) -> Result<String, Error> {
        let written = StagedFile::create(&self.files.dir, MODE)
            .map_err(Error::Io)
            .and_then(|new| Ok((exporter.write(self.export(), &new.file, guard.clone())?, new)));
        // After the snapshot, so that the WAL has the file's data. A failed save also gets this.
        let synced = self.directory.as_ref().map_or(Ok(()), |_| exporter.sync_wal());
        let (summary, new) = written?;
        synced?;
        guard(0)?;
        self.replace(new, guard)?;
        Ok(summary)
    }

    pub(in crate::io) fn export(&self) -> Export<'_> {
        Export {
            directory: &self.files.dir,
            choices: &self.files.choices,
            has_keys: true,
            prefers_valkey: *self.prefers_valkey.get_or_init(|| self.has_file_of_valkey()),
        }
    }

    /// After a final save. With `appendonly yes`, Redis ignores the RDB file and would start empty,
    /// but it reads the same bytes as an AOF.
    pub(in crate::io) fn link_as_aof(&self) {
        let (dump, aof) = (self.files.dump(), self.files.dir.join(&self.files.appendfilename));
        let link = || fs::hard_link(&dump, &aof).and_then(|()| sync_directory(&self.files.dir));
        if !self.may_leave_aof || link().is_err() {
            tracing::warn!("Redis and Valkey load {} only with `appendonly no`", dump.display());
        }
    }

    /// After a final save, once the WAL is closed.
    pub(in crate::io) fn mark_final(&self) {
        if let Some(Err(error)) = self.markers().map(Markers::set_final) {
            tracing::warn!("cannot record the final save in the data directory: {error}");
        }
    }

    fn markers(&self) -> Option<Markers<'_>> {
        self.directory.as_deref().map(Markers)
    }

    fn replace(
        &self,
        new: StagedFile<'_>,
        guard: impl Fn(usize) -> io::Result<()>,
    ) -> io::Result<()> {
        let mark = |name, it: &[u8]| self.markers().map_or(Ok(()), |all| all.set(name, it));
        let mut own = self.own.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(old) = Dump::find(&self.files.dump())? {
            // Some file systems have no permissions.
            drop(new.file.set_permissions(old.path.metadata()?.permissions()));
            let is_marked =
                self.markers().map_or(Ok(false), |it| it.has(SAVED, &old.fingerprint))?;
            if is_marked || own.as_ref() == Some(&old.fingerprint) {
                // The last save may have ended before its last step.
                mark(LOADED, &old.fingerprint)?;
            } else {
                self.keep_original(&old, guard)?;
            }
        }
        let fingerprint = fingerprint(&new.file)?;
        mark(SAVED, &fingerprint)?;
        new.persist(&self.files.dump())?;
        mark(LOADED, own.insert(fingerprint))
    }

    /// Gives a file that this node has not written a second name, which no save replaces.
    fn keep_original(&self, old: &Dump, guard: impl Fn(usize) -> io::Result<()>) -> io::Result<()> {
        let mut kept = old.path.with_added_extension(format!("original-{}", old.short_hash()));
        while let Some(other) = Dump::find(&kept)? {
            if other.fingerprint == old.fingerprint {
                return Ok(());
            }
            kept.add_extension("next");
        }
        if fs::hard_link(&old.path, &kept).is_ok() {
            sync_directory(&self.files.dir)?;
        } else {
            let (metadata, mut copy) =
                (old.path.metadata()?, StagedFile::create(&self.files.dir, MODE)?);
            guard(metadata.len() as usize)?;
            drop(copy.file.set_permissions(metadata.permissions()));
            io::copy(&mut File::open(&old.path)?, &mut copy.file)?;
            copy.persist(&kept)?;
        }
        tracing::warn!(
            "the previous RDB file is kept as {}: delete it when you no longer need it",
            kept.display()
        );
        Ok(())
    }

    /// Whether Valkey has written the RDB file, or one of its originals.
    fn has_file_of_valkey(&self) -> bool {
        let name = self.files.dbfilename.as_os_str().as_encoded_bytes();
        let mut entries = fs::read_dir(&self.files.dir).into_iter().flatten().flatten();
        entries.any(|entry| {
            entry.file_name().as_encoded_bytes().starts_with(name)
                && after_header(&entry.path()).starts_with(b"\xfa\x0avalkey-ver")
        })
    }
}

/// The start of an RDB file's first field; empty if there is none.
fn after_header(path: &Path) -> Vec<u8> {
    let mut start = Vec::new();
    if path.is_file() {
        drop(File::open(path).and_then(|file| file.take(32).read_to_end(&mut start)));
    }
    start.split_off(HEADER_BYTES.min(start.len()))
}
