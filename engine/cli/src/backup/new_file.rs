//! A file that gets its name only when it is complete and durable.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use super::BackupError;

pub(crate) struct NewFile<'a> {
    pub(crate) file: File,
    path: &'a Path,
    /// Its name meanwhile, on a file system without unnamed files.
    partial: Option<PathBuf>,
}

impl<'a> NewFile<'a> {
    /// Only the owner can read the file. Fails if `path` exists.
    pub(crate) fn create(path: &'a Path) -> Result<Self, BackupError> {
        if path.symlink_metadata().is_ok() {
            return Err(BackupError::Exists(path.into()));
        }
        Self::open(path).map_err(|error| BackupError::Open(path.into(), error))
    }

    fn open(path: &'a Path) -> io::Result<Self> {
        if path.as_os_str().as_encoded_bytes().ends_with(b"/") {
            return Err(ErrorKind::IsADirectory.into());
        }
        let mut options = File::options();
        options.read(true).write(true).mode(0o600);
        if let Some(file) = piccolo_os::create_unnamed_file(directory_of(path), options.clone()) {
            return Ok(Self { file, path, partial: None });
        }
        let partial = path.with_added_extension(format!("{}.partial", std::process::id()));
        Ok(Self { file: options.create_new(true).open(&partial)?, path, partial: Some(partial) })
    }

    pub(crate) fn persist(self) -> io::Result<()> {
        self.persist_as(self.path)
    }

    /// Gives the file another name than the planned one, in the same directory.
    pub(crate) fn persist_as(&self, path: &Path) -> io::Result<()> {
        piccolo_os::sync_all(&self.file)?;
        match &self.partial {
            Some(_) if path.exists() => return Err(ErrorKind::AlreadyExists.into()),
            Some(partial) => fs::rename(partial, path)?,
            None => piccolo_os::link_unnamed_file(&self.file, path)?,
        }
        let synced = File::open(directory_of(path)).and_then(|it| piccolo_os::sync_all(&it));
        synced.inspect_err(|_| drop(fs::remove_file(path)))
    }
}

impl Drop for NewFile<'_> {
    fn drop(&mut self) {
        drop(self.partial.as_ref().map(fs::remove_file));
    }
}

/// Refuses an argument that was not meant as the name of a file.
pub(crate) fn check_name(path: &Path) -> Result<(), BackupError> {
    let why = match &*path.to_string_lossy() {
        "-" => "cannot write to standard output: give the name of a file",
        // The name may have a password.
        name if name.contains("://") => "give the file to write, and name the cluster with --from",
        _ => return Ok(()),
    };
    Err(BackupError::Usage(why.into()))
}

pub(crate) fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."))
}
