//! Replaces the RDB file. After a crash at any step, the file is the old or the new one, and the
//! [markers](super::markers) say that the WAL has its data.

use std::fs::{self, File, Metadata};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use piccolo_cli::export::in_process::{Error, Export, Exporter};
use piccolo_cli::staged_file::StagedFile;
use piccolo_os::sync_directory;
use piccolo_rdb::{Format, origin};

use super::aof::Aof;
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
    origin: Option<Format>,
    aof: Aof,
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
        let (origin, aof) = (find_origin(&files), Aof::new(&files));
        Some(Self { files, directory, own: own.into(), origin, aof })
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
        self.aof.withdraw()?;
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
            origin: self.origin,
        }
    }

    /// For `appendonly yes`, before a write that Redis would not find.
    pub(in crate::io) fn block_redis(&self) {
        self.aof.block_redis();
    }

    /// Before a final save with `appendonly yes`, if nothing has changed since the last save. A
    /// kill during the export then leaves a directory that Redis can use.
    pub(in crate::io) fn offer_last_save_as_aof(&self) {
        let own = self.own.lock().unwrap_or_else(PoisonError::into_inner);
        let found = Dump::find(&self.files.dump()).ok().flatten();
        if found.is_some_and(|it| own.as_ref() == Some(&it.fingerprint)) {
            drop(self.aof.offer(|aof| link(&self.files.dump(), aof)));
        }
    }

    /// After a final save. With `appendonly yes`, Redis ignores the RDB file, but it reads the same
    /// bytes as an AOF.
    pub(in crate::io) fn finish_for_redis(
        &self,
        appends: bool,
        guard: impl Fn(usize) -> io::Result<()>,
    ) {
        let dump = self.files.dump();
        let outcome = match appends {
            true => self.aof.offer(|aof| self.link_or_copy(&dump, aof, guard)),
            false if self.directory.is_some() => self.aof.unblock_redis(),
            false => Ok(()),
        };
        if let Err(error) = outcome {
            tracing::warn!(
                "Redis and Valkey will not start here ({error}): to let them load {}, remove {}, \
                 and set `appendonly no`",
                dump.display(),
                self.aof.manifest.display()
            );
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
            copy_access(&new, &old.path.metadata()?);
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
        self.link_or_copy(&old.path, &kept, guard)?;
        tracing::warn!(
            "the previous RDB file is kept as {}: delete it when you no longer need it",
            kept.display()
        );
        Ok(())
    }

    /// Some file systems have no hard links.
    fn link_or_copy(
        &self,
        from: &Path,
        to: &Path,
        guard: impl Fn(usize) -> io::Result<()>,
    ) -> io::Result<()> {
        link(from, to).or_else(|_| {
            let (metadata, mut copy) =
                (from.metadata()?, StagedFile::create(&self.files.dir, MODE)?);
            guard(metadata.len() as usize)?;
            copy_access(&copy, &metadata);
            io::copy(&mut File::open(from)?, &mut copy.file)?;
            copy.persist(to)
        })
    }
}

fn link(from: &Path, to: &Path) -> io::Result<()> {
    fs::hard_link(from, to)?;
    to.parent().map_or(Ok(()), sync_directory)
}

/// Keeps a file readable for the user of the replaced server.
fn copy_access(new: &StagedFile<'_>, original: &Metadata) {
    new.copy_owner(original);
    // Some file systems have no permissions.
    drop(new.file.set_permissions(original.permissions()));
}

/// The origin of the RDB file, or else that of its latest original.
fn find_origin(files: &RedisFiles) -> Option<Format> {
    let read = |path: PathBuf| {
        origin::read(BufReader::new(path.is_file().then(|| File::open(&path).ok())??))
    };
    read(files.dump()).or_else(|| {
        let prefix = files.dbfilename.with_added_extension("original-");
        let prefix = prefix.as_os_str().as_encoded_bytes();
        let entries = fs::read_dir(&files.dir).ok()?.flatten();
        let originals = entries.filter(|it| it.file_name().as_encoded_bytes().starts_with(prefix));
        read(originals.map(|it| it.path()).max_by_key(|it| modified_unix_seconds(it))?)
    })
}

/// The start of an RDB file's first field; empty if there is none.
fn after_header(path: &Path) -> Vec<u8> {
    let mut start = Vec::new();
    if path.is_file() {
        drop(File::open(path).and_then(|file| file.take(32).read_to_end(&mut start)));
    }
    start.split_off(HEADER_BYTES.min(start.len()))
}
