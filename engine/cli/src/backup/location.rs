//! Where a backup is written to or read from.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use piccolo_schema::time::UnixMillis;
use piccolo_wal::cluster_backup::file::Manifest;

use super::catalog::Kind;
use super::new_file::{NewFile, directory_of};
use super::origin::Origin;
use super::reader::Reader;
use super::s3::S3;
use super::store::{Store, file_in_tmpdir, open_file};
use super::{BackupError, catalog, pipe, recording};
use crate::temporary;

/// A cluster runs at most four backups at once.
const NAME_RETRIES_MAX: u64 = 3;

pub(super) enum Location {
    Pipe,
    File(PathBuf),
    Object(Arc<S3>, String),
    /// Backups that the [`catalog`] names.
    Store(Store),
}

impl Location {
    /// Requests to S3 are retried for `timeout`.
    pub(super) fn parse(path: &Path, timeout: Duration) -> Result<Self, BackupError> {
        let text = path.to_string_lossy();
        Ok(if let Some(rest) = text.strip_prefix("s3://") {
            let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
            let (prefix, name) = key.split_at(key.rfind('/').map_or(0, |at| at + 1));
            if key.split_terminator('/').any(|it| matches!(it, "" | "." | "..")) {
                return Err(BackupError::Usage("write the S3 key without //, . or ..".into()));
            }
            let s3 = Arc::new(S3::from_environment(bucket, prefix, timeout)?);
            if name.is_empty() { Self::Store(Store::S3(s3)) } else { Self::Object(s3, name.into()) }
        } else if text.contains("://") {
            // The text may have a password.
            let why = "give a file, DIRECTORY/ or s3://BUCKET/PREFIX/, and name the cluster with \
                       --from or --to";
            return Err(BackupError::Usage(why.into()));
        } else if text == "-" {
            Self::Pipe
        } else if text.ends_with('/') {
            Self::Store(Store::Directory(path.into()))
        } else {
            Self::File(path.into())
        })
    }

    /// The store that `flag` needs.
    pub(super) fn store(&self, flag: &str) -> Result<&Store, BackupError> {
        let Self::Store(store) = self else {
            let what = "a directory or an S3 prefix, written with a trailing slash";
            return Err(BackupError::Usage(format!("{flag} needs {what}")));
        };
        Ok(store)
    }

    /// Opens the backup, which in a store is the latest.
    pub(super) fn open(&self) -> Result<Reader, BackupError> {
        match self {
            Self::Pipe => Reader::open(pipe::receive()?, pipe::INPUT.as_ref()),
            Self::File(path) => Reader::open(open_file(path)?, path),
            Self::Object(s3, name) => {
                Reader::open(Store::S3(Arc::clone(s3)).open(name)?, &s3.path(name))
            }
            Self::Store(store) => recording::open_latest_backup(store),
        }
    }

    /// Lets `write` fill a file, given its path for messages, and stores it. Returns where it is.
    pub(super) fn save(
        &self,
        write: impl FnOnce(&File, &Path) -> Result<Manifest, BackupError>,
    ) -> Result<(Manifest, PathBuf), BackupError> {
        match self {
            Self::Pipe => {
                pipe::refuse_terminal(&io::stdout(), pipe::OUTPUT)?;
                let (file, path) = file_in_tmpdir()?;
                let manifest = write(&file, &path)?;
                pipe::send(&file, &path).map(|()| (manifest, pipe::OUTPUT.into()))
            }
            Self::File(path) if path.is_dir() => {
                let advice = "add a slash to put a backup into it";
                Err(BackupError::Usage(format!("{} is a directory: {advice}", path.display())))
            }
            Self::File(path) => {
                let new = NewFile::create(path)?;
                let manifest = write(&new.file, path)?;
                new.persist().map_err(|error| BackupError::Write(path.clone(), error))?;
                Ok((manifest, path.clone()))
            }
            Self::Object(s3, name) => save_in_s3(s3, Some(name), write),
            Self::Store(Store::S3(s3)) => save_in_s3(s3, None, write),
            Self::Store(Store::Directory(directory)) => save_in_directory(directory, write),
        }
    }
}

fn save_in_directory(
    directory: &Path,
    write: impl FnOnce(&File, &Path) -> Result<Manifest, BackupError>,
) -> Result<(Manifest, PathBuf), BackupError> {
    create_directory(directory).map_err(|error| BackupError::Open(directory.into(), error))?;
    let staged = temporary::name(directory);
    let new = NewFile::create(&staged)?;
    let manifest = write(&new.file, directory)?;
    let name = save_with_new_name(&verify(&new.file, directory)?, |name| {
        let path = directory.join(name);
        new.persist_as(&path).map_err(|error| match error.kind() {
            ErrorKind::AlreadyExists => BackupError::Exists(path),
            _ => BackupError::Write(path, error),
        })
    })?;
    Ok((manifest, directory.join(name)))
}

/// Creates no parents, since a missing one may be a volume that is not mounted.
pub(super) fn create_directory(path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        created => created.and_then(|()| piccolo_os::sync_all(&File::open(directory_of(path))?)),
    }
}

fn save_in_s3(
    s3: &S3,
    name: Option<&str>,
    write: impl FnOnce(&File, &Path) -> Result<Manifest, BackupError>,
) -> Result<(Manifest, PathBuf), BackupError> {
    // Also finds wrong credentials before the scan.
    let probe = name.map_or_else(|| catalog::name(UnixMillis(0), 0, Kind::Plain), String::from);
    if s3.size(&probe)?.is_some() {
        return Err(BackupError::Exists(s3.path(&probe)));
    }
    let (file, path) = file_in_tmpdir()?;
    let manifest = write(&file, &path)?;
    let (backup, upload) = (verify(&file, &path)?, |name: &str| s3.upload(name, &file, &path));
    let name = match name {
        Some(name) => upload(name).map(|()| name.into())?,
        None => save_with_new_name(&backup, upload)?,
    };
    Ok((manifest, s3.path(&name)))
}

/// Of concurrent backups whose cuts fall into the same millisecond, the later ones take the next.
fn save_with_new_name(
    backup: &Reader,
    save: impl Fn(&str) -> Result<(), BackupError>,
) -> Result<String, BackupError> {
    let mut retries = 0;
    loop {
        let time = UnixMillis(backup.manifest.time.0 + retries);
        let name = catalog::name(time, Origin::of(backup).unwrap_or_default().history, Kind::Plain);
        match save(&name) {
            Err(BackupError::Exists(_)) if retries < NAME_RETRIES_MAX => retries += 1,
            outcome => return outcome.map(|()| name),
        }
    }
}

pub(super) fn verify(file: &File, path: &Path) -> Result<Reader, BackupError> {
    let file = file.try_clone().map_err(|error| BackupError::Read(path.into(), error))?;
    let backup = Reader::open(file, path)?;
    backup.verify(|_| {}).map(|()| backup)
}
