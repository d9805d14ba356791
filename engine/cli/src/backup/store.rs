//! A directory or a prefix in S3: named objects, each of which appears whole or not at all.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::OFlags;

use super::BackupError;
use super::s3::S3;
use crate::temporary;

#[derive(Clone)]
pub(super) enum Store {
    Directory(PathBuf),
    S3(Arc<S3>),
}

pub(super) struct Object {
    pub(super) name: String,
    pub(super) bytes: u64,
}

impl Store {
    /// What messages call the object.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        match self {
            Self::Directory(directory) => directory.join(name),
            Self::S3(s3) => s3.path(name),
        }
    }

    /// An object in S3 is downloaded into a temporary file.
    pub(super) fn open(&self, name: &str) -> Result<File, BackupError> {
        let Self::S3(s3) = self else { return open_file(&self.path(name)) };
        let (file, path) = self.temporary_file()?;
        s3.download(name, &file, &path).map(|()| file)
    }

    /// The objects whose names start with `prefix`, sorted by name, without subdirectories.
    pub(super) fn list(&self, prefix: &str) -> Result<Vec<Object>, BackupError> {
        let mut objects = match self {
            Self::Directory(path) => {
                list_files(path, prefix).map_err(|error| BackupError::Open(path.clone(), error))?
            }
            Self::S3(s3) => s3.list(prefix)?,
        };
        objects.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(objects)
    }

    /// Succeeds also if the object does not exist.
    pub(super) fn delete(&self, name: &str) -> Result<(), BackupError> {
        match self {
            Self::Directory(_) => match fs::remove_file(self.path(name)) {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                result => result.map_err(|error| BackupError::Delete(self.path(name), error)),
            },
            Self::S3(s3) => s3.delete(name),
        }
    }

    /// An unnamed file, in the directory if that can be written, and a path for messages.
    pub(super) fn temporary_file(&self) -> Result<(File, PathBuf), BackupError> {
        if let Self::Directory(directory) = self
            && let Ok(file) = temporary::file(directory)
        {
            return Ok((file, temporary::name(directory)));
        }
        file_in_tmpdir()
    }
}

pub(super) fn file_in_tmpdir() -> Result<(File, PathBuf), BackupError> {
    let directory = std::env::temp_dir();
    let path = PathBuf::from(format!("a temporary file in {} (TMPDIR)", directory.display()));
    match temporary::file(&directory) {
        Ok(file) => Ok((file, path)),
        Err(error) => Err(BackupError::Write(path, error)),
    }
}

pub(super) fn open_file(path: &Path) -> Result<File, BackupError> {
    // A blocking open of a FIFO would wait for a writer, and ignore Ctrl-C.
    let file = File::options().read(true).custom_flags(OFlags::NONBLOCK.bits() as i32).open(path);
    file.map_err(|error| BackupError::Open(path.into(), error))
}

fn list_files(directory: &Path, prefix: &str) -> io::Result<Vec<Object>> {
    let mut objects = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().into_string().ok().filter(|it| it.starts_with(prefix));
        let Some(name) = name else { continue };
        match fs::metadata(entry.path()) {
            Ok(file) if file.is_file() => objects.push(Object { name, bytes: file.len() }),
            // Another process may have pruned it meanwhile.
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(objects)
}
