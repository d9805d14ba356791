//! The exported file. It has no name while it is written, so a killed export leaves nothing.

use std::fs::{self, File};
use std::path::Path;

use piccolo_program::text::escaped;

use super::ExportError;
use crate::backup::BackupError;
use crate::backup::new_file::{NewFile, directory_of};
use crate::temporary;

/// Lets `write` fill a new file, which then atomically takes the place of any file at `path`.
pub(super) fn replace<T>(
    path: &Path,
    write: impl FnOnce(&File) -> Result<T, ExportError>,
) -> Result<T, ExportError> {
    check_replaceable(path)?;
    let staged = temporary::name(directory_of(path));
    let new = NewFile::create(&staged).map_err(|error| match error {
        BackupError::Open(_, cause) => BackupError::Open(path.into(), cause),
        other => other,
    })?;
    let result = write(&new.file)?;
    if let Err(error) = new.persist().and_then(|()| fs::rename(&staged, path)) {
        drop(fs::remove_file(&staged));
        return Err(BackupError::Write(path.into(), error).into());
    }
    File::open(directory_of(path)).and_then(|it| it.sync_all()).map_err(ExportError::NotDurable)?;
    Ok(result)
}

/// A rename would destroy a device or a link instead of writing to it.
fn check_replaceable(path: &Path) -> Result<(), BackupError> {
    let name = escaped(&path.to_string_lossy());
    let why = if name.contains("://") {
        // The name may have a password.
        "give the file to write, and name the cluster with --from".to_owned()
    } else if name == "-"
        || name.ends_with('/')
        || path.symlink_metadata().is_ok_and(|it| !it.is_file())
    {
        format!("{name} is not a regular file: give a name such as dump.rdb")
    } else {
        return Ok(());
    };
    Err(BackupError::Usage(why))
}
