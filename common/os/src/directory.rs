//! Makes the names in a directory durable.

use std::fs::File;
use std::io;
use std::path::Path;

use rustix::io::Errno;

/// Fsyncs a directory. Some file systems do not support that and return EINVAL or EBADF: nothing
/// more can be done there, and PostgreSQL ignores the same two errors.
///
/// # Errors
///
/// The directory cannot be opened, or the disk fails.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    match crate::sync_all(&File::open(path)?) {
        Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::INVAL | Errno::BADF)) => {
            Ok(())
        }
        result => result,
    }
}
