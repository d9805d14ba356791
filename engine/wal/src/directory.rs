//! The file system interface of the WAL.

use std::io;

/// The files of one directory, by name. Only fsynced state is sure to survive a power loss: file
/// contents after [`Self::sync`], directory entries after [`Self::sync_names`].
///
/// [`Self::names`], [`Self::open`] and [`Self::read`] fail with [`io::ErrorKind::InvalidData`] if
/// the disk has lost the data, for example to a bad sector.
#[expect(clippy::missing_errors_doc, reason = "each method returns the error of its system call")]
pub trait Directory {
    /// Lists the names of all files.
    fn names(&mut self) -> io::Result<Vec<String>>;
    /// Opens a file and returns its size. It stays readable until [`Self::close`], even if removed.
    fn open(&mut self, name: &str) -> io::Result<u64>;
    /// Closes a file that is not needed for now.
    fn close(&mut self, name: &str);
    /// Fills `bytes` from the file, starting at offset `at`.
    fn read(&mut self, name: &str, at: u64, bytes: &mut [u8]) -> io::Result<()>;
    /// Writes all of `bytes` at offset `at`, creating the file if necessary.
    fn write(&mut self, name: &str, at: u64, bytes: &[u8]) -> io::Result<()>;
    /// Truncates a file to a length of `bytes`.
    fn truncate(&mut self, name: &str, bytes: u64) -> io::Result<()>;
    /// Fsyncs a file. After a failure the written data may be lost, even if a retry succeeds.
    fn sync(&mut self, name: &str) -> io::Result<()>;
    /// Starts a background fsync of a file, while writes continue. Only one may run at a time.
    fn begin_sync(&mut self, name: &str) -> io::Result<()>;
    /// The result of the background fsync; `None` if it is still running and `wait` is false.
    fn end_sync(&mut self, wait: bool) -> Option<io::Result<()>>;
    /// Renames a file, replacing any file named `to`.
    fn rename(&mut self, from: &str, to: &str) -> io::Result<()>;
    /// Deletes a file.
    fn remove(&mut self, name: &str) -> io::Result<()>;
    /// Fsyncs the directory itself, which makes creations, renames and deletions durable.
    fn sync_names(&mut self) -> io::Result<()>;
    /// Free space, in bytes.
    fn free_bytes(&mut self) -> io::Result<u64>;
}

/// Whether a call failed because the disk has lost data, so that a retry would fail too.
pub(super) fn is_unreadable(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData
}

/// Whether a write has failed because the disk or the quota is full.
pub(super) fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
