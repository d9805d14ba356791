//! The exported file. It has no name while it is written, so a killed export leaves nothing.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use piccolo_program::text::escaped;

use super::ExportError;
use crate::backup::BackupError;
use crate::backup::new_file::{check_name, directory_of};
use crate::staged_file::StagedFile;

/// Lets `write` fill a new file, which then atomically takes the place of an RDB file at `path`.
pub(super) fn replace<T>(
    path: &Path,
    write: impl FnOnce(&File) -> Result<T, ExportError>,
) -> Result<T, ExportError> {
    check_replaceable(path)?;
    let directory = directory_of(path);
    let new = StagedFile::create(directory, 0o600)
        .map_err(|error| BackupError::Open(path.into(), error))?;
    let result = write(&new.file)?;
    // A backup may have taken the name meanwhile.
    check_replaceable(path)?;
    new.rename(path).map_err(|error| BackupError::Write(path.into(), error))?;
    piccolo_os::sync_directory(directory).map_err(ExportError::NotDurable)?;
    Ok(result)
}

/// A rename would destroy a device or a link instead of writing to it.
fn check_replaceable(path: &Path) -> Result<(), BackupError> {
    check_name(path)?;
    let name = escaped(&path.to_string_lossy());
    let why = if name.ends_with('/') || path.symlink_metadata().is_ok_and(|it| !it.is_file()) {
        "is not a regular file: give a name such as dump.rdb"
    } else if has_other_data(path).map_err(|error| BackupError::Open(path.into(), error))? {
        "already exists, and is not an RDB file: choose a new name"
    } else {
        return Ok(());
    };
    Err(BackupError::Usage(format!("{name} {why}")))
}

fn has_other_data(path: &Path) -> io::Result<bool> {
    let mut start = Vec::new();
    match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        file => _ = file?.take(6).read_to_end(&mut start)?,
    }
    Ok(!matches!(&start[..], b"" | b"REDIS0" | b"VALKEY"))
}
