//! The real file system implementation of [`Directory`]: locking and file I/O.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

use piccolo_core::stats::durations::Durations;
use piccolo_os::sync_directory;
use piccolo_wal::{Directory, DiskError};
use rustix::fs::{statfs, statvfs};
use rustix::io::Errno;

use super::file_closer::FileCloser;
use super::signals::ignore_sigxfsz;
use super::wal_fsync::{FsyncThread, sync};

/// Attempts to lock the directory: the previous process may still be exiting.
const LOCK_TRIES: u32 = 200;
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(50);
/// Risky file systems by magic number (source: statfs(2)), and the warning for each.
const FILE_SYSTEM_WARNINGS: [(i128, &str); 3] = [
    (0x0102_1994, "is in memory (tmpfs): its data is lost when the machine or the container stops"),
    (
        0x794c_7630,
        "is in a container's own layer (overlayfs): its data is lost when the container is removed",
    ),
    (0x6969, "is on NFS, which may lose the lock that keeps a second node out of it"),
];

/// Error numbers that mean lost data: a bad sector or a wrong checksum of btrfs and ZFS, a medium
/// or integrity error of the block layer, and bad metadata of ext4 and XFS.
const DATA_LOSS_ERRNOS: [Errno; 5] =
    [Errno::IO, Errno::NODATA, Errno::ILSEQ, Errno::BADMSG, piccolo_os::BAD_METADATA_ERRNO];
/// Advice for damage to the directory itself, not to a WAL file.
const DAMAGED_DIRECTORY_ADVICE: &str = "the directory is damaged; repair its file system, or start \
    the node on a backup, or on an empty directory if other nodes have replicas";

/// A data directory in the file system.
#[derive(Debug, Default)]
pub(crate) struct FsDirectory {
    path: PathBuf,
    /// The lock file; `None` if the directory is opened read-only.
    lock: Option<File>,
    /// The handles of the files that are open, by name.
    files: BTreeMap<String, Arc<File>>,
    /// An open file whose name now refers to a different inode, for as long as that is so.
    replaced_file: Option<(String, Arc<File>)>,
    /// The thread for background fsyncs, started by the first one.
    fsync_thread: Option<FsyncThread>,
    /// Started when the first segment is deleted.
    closer: Option<FileCloser>,
    /// A histogram of how long the fsyncs of files took.
    pub(super) fsync_durations: Durations,
    /// While set, `sync` skips the WAL's segments. The thread that loads an RDB file at the first
    /// start sets it, and fsyncs the segments itself after clearing it.
    pub(super) skips_wal_fsyncs: Arc<AtomicBool>,
}

impl FsDirectory {
    /// Opens a directory read-only and without the lock, so a running node may be using it.
    pub(crate) fn open_read_only(path: &Path) -> Self {
        Self { path: path.to_owned(), ..Self::default() }
    }

    /// Creates the directory if it is missing, and locks it exclusively for this process. Waits up
    /// to 10 s for another holder, and writes this process's id into the lock file.
    pub(crate) fn lock(path: &Path) -> Result<Self, DiskError> {
        ignore_sigxfsz()?;
        let file = create_dir_durably(path)
            .and_then(|()| options(true).create(true).open(path.join("lock")));
        let file = file.map_err(|error| {
            explain_permission_error(path, add_damaged_directory_advice(error).into())
        })?;
        for tried in 0..LOCK_TRIES {
            match file.try_lock() {
                Ok(()) => {
                    return Ok(Self {
                        lock: Some(write_pid_to_lock_file(file)),
                        ..Self::open_read_only(path)
                    });
                }
                Err(TryLockError::Error(error)) => return Err(error.into()),
                Err(TryLockError::WouldBlock) if tried == 0 => {
                    tracing::info!("{} is in use: waiting 10 s for it", path.display());
                }
                Err(TryLockError::WouldBlock) => thread::park_timeout(LOCK_RETRY_DELAY),
            }
        }
        let holder = fs::read_to_string(path.join("lock")).unwrap_or_default();
        Err(DiskError::InUse(holder.chars().filter(char::is_ascii_digit).collect()))
    }

    /// A warning for the operator if the directory is on a risky file system.
    pub(super) fn file_system_warning(&self) -> Option<&'static str> {
        let kind = i128::from(statfs(&self.path).ok()?.f_type);
        FILE_SYSTEM_WARNINGS
            .iter()
            .find(|(magic, _)| *magic == kind)
            .map(|(_, file_system_warning)| *file_system_warning)
    }

    /// Fails while this process's files are replaced by others, which may be another node's or a
    /// backup. Recreates the lock file if it was deleted.
    fn verify_lock(&mut self) -> io::Result<()> {
        let Some(lock) = &self.lock else { return Ok(()) };
        let mut open = self.replaced_file.take().into_iter().chain(self.files.clone());
        self.replaced_file = open.find(|(name, file)| is_replaced(file, &self.path.join(name)));
        let path = self.path.join("lock");
        if self.replaced_file.is_some() || is_replaced(lock, &path) {
            return Err(io::Error::other("this node's files were replaced while it was running"));
        }
        if !path.exists() {
            let file = options(true).create_new(true).open(path)?;
            file.try_lock()?;
            self.lock = Some(write_pid_to_lock_file(file));
        }
        Ok(())
    }

    /// The cached handle of a file, opened on first use. Verifies the lock before opening with
    /// `create`.
    fn get_or_open_file(&mut self, name: &str, create: bool) -> io::Result<&Arc<File>> {
        if !self.files.contains_key(name) {
            if create {
                self.verify_lock()?;
            }
            let file = options(self.lock.is_some()).create(create).open(self.path.join(name));
            let file = file.map_err(|error| {
                io::Error::new(reported_error_kind(&error), format!("{name}: {error}"))
            })?;
            self.files.insert(name.to_owned(), Arc::new(file));
        }
        Ok(&self.files[name])
    }
}

pub(super) fn is_segment(name: &str) -> bool {
    name.ends_with(".segment")
}

impl Directory for FsDirectory {
    fn names(&mut self) -> io::Result<Vec<String>> {
        self.verify_lock()?;
        let entries = fs::read_dir(&self.path).map_err(add_damaged_directory_advice)?;
        let name = |entry: fs::DirEntry| entry.file_name().to_string_lossy().into_owned();
        entries.map(|entry| entry.map(name).map_err(add_damaged_directory_advice)).collect()
    }

    fn open(&mut self, name: &str) -> io::Result<u64> {
        let is_read_only = self.lock.is_none();
        let file = self.get_or_open_file(name, false)?;
        // A larger read-ahead halves the CPU time of reading. But it may make more bytes around a
        // bad sector unreadable, which a backup would then lack.
        if !is_read_only {
            piccolo_os::advise_sequential_reads(file);
        }
        Ok(file.metadata().map_err(|error| name_and_log_read_error(name, &error))?.len())
    }

    fn close(&mut self, name: &str) {
        self.files.remove(name);
    }

    fn read(&mut self, name: &str, at: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.get_or_open_file(name, false)?
            .read_exact_at(bytes, at)
            .map_err(|error| name_and_log_read_error(name, &error))
    }

    fn write(&mut self, name: &str, at: u64, bytes: &[u8]) -> io::Result<()> {
        self.get_or_open_file(name, true)?.write_all_at(bytes, at).map_err(|error| {
            match error.kind() {
                kind @ ErrorKind::FileTooLarge => io::Error::new(
                    kind,
                    format!("{name}: {error}: remove the limit of `ulimit -f` or LimitFSIZE="),
                ),
                _ => error,
            }
        })
    }

    fn truncate(&mut self, name: &str, bytes: u64) -> io::Result<()> {
        self.get_or_open_file(name, false)?.set_len(bytes)
    }

    fn sync(&mut self, name: &str) -> io::Result<()> {
        if self.skips_wal_fsyncs.load(SeqCst) && is_segment(name) {
            return Ok(());
        }
        sync(self.get_or_open_file(name, false)?).map(|took| self.fsync_durations.add(took, 1))
    }

    fn begin_sync(&mut self, name: &str) -> io::Result<()> {
        let file = Arc::clone(self.get_or_open_file(name, false)?);
        let fsync_thread = match &mut self.fsync_thread {
            Some(fsync_thread) => fsync_thread,
            none => none.insert(FsyncThread::start(thread::current())?),
        };
        fsync_thread.files_to_fsync.send(file).map_err(|_| ErrorKind::BrokenPipe.into())
    }

    fn end_sync(&mut self, wait: bool) -> Option<io::Result<()>> {
        let results = &self.fsync_thread.as_ref()?.fsync_micros_results;
        let result = if wait { results.recv().ok() } else { results.try_recv().ok() };
        Some(result?.map(|took| self.fsync_durations.add(took, 1)))
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.close(from);
        self.close(to);
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        self.close(name);
        let path = self.path.join(name);
        // While a file is open, its deletion only removes the name.
        let segment = is_segment(name).then(|| File::open(&path).ok()).flatten();
        fs::remove_file(path)?;
        if let Some(segment) = segment {
            // Without the thread, the segment is closed here.
            self.closer = self.closer.take().or_else(|| FileCloser::start().ok());
            if let Some(closer) = &self.closer {
                closer.close(segment);
            }
        }
        Ok(())
    }

    fn sync_names(&mut self) -> io::Result<()> {
        sync_directory(&self.path)
    }

    fn free_bytes(&mut self) -> io::Result<u64> {
        // Read first, so that a file that is closed meanwhile does not make the disk look full.
        let pending_bytes = self.closer.as_ref().map_or(0, FileCloser::pending_bytes);
        let system = statvfs(&self.path)?;
        let free_bytes = system.f_bavail * system.f_frsize + pending_bytes;
        // Some file systems report no size.
        Ok(if system.f_blocks == 0 { 1 << 60 } else { free_bytes })
    }
}

/// The kind of an error as a [`Directory`] reports it: `InvalidData` for `DATA_LOSS_ERRNOS`.
fn reported_error_kind(error: &io::Error) -> ErrorKind {
    let is_lost =
        Errno::from_io_error(error).is_some_and(|errno| DATA_LOSS_ERRNOS.contains(&errno));
    if is_lost { ErrorKind::InvalidData } else { error.kind() }
}

/// Adds the file name to a read error. If data is lost, the OS error is also logged, since a damage
/// report has only file and offset, and a bad copy of the file `node` is not reported at all.
fn name_and_log_read_error(name: &str, error: &io::Error) -> io::Error {
    let named =
        io::Error::new(reported_error_kind(error), format!("{name} cannot be read: {error}"));
    if named.kind() == ErrorKind::InvalidData {
        tracing::warn!("{named}; check the disk");
    }
    named
}

/// Adds advice if the directory itself cannot be read.
fn add_damaged_directory_advice(error: io::Error) -> io::Error {
    match reported_error_kind(&error) {
        kind @ ErrorKind::InvalidData => {
            io::Error::new(kind, format!("{error}: {DAMAGED_DIRECTORY_ADVICE}"))
        }
        _ => error,
    }
}

/// Whether `path` now refers to a different inode than the open `file`.
fn is_replaced(file: &File, path: &Path) -> bool {
    let both = file.metadata().ok().zip(path.metadata().ok());
    both.is_some_and(|(held, found)| (held.dev(), held.ino()) != (found.dev(), found.ino()))
}

/// Writes this process's id into the lock file. Best effort: the disk may be full.
fn write_pid_to_lock_file(lock: File) -> File {
    drop(lock.write_all_at(format!("{:<10}\n", std::process::id()).as_bytes(), 0));
    lock
}

/// Options to read, and to write if `write` is set. New files get mode 0600.
fn options(write: bool) -> fs::OpenOptions {
    let mut options = File::options();
    options.read(true).write(write).mode(0o600);
    options
}

/// Creates a directory and its missing parents, and makes each durable with an fsync of its parent.
fn create_dir_durably(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let Some(parent) = path.parent().filter(|_| !path.exists()) else { return Ok(()) };
    if let Ok(target) = fs::read_link(&path) {
        let (link, target) = (path.display(), target.display());
        return Err(io::Error::other(format!(
            "{link} is a link to {target}, which does not exist: restore that directory, or delete \
             the link to start empty"
        )));
    }
    create_dir_durably(parent)?;
    DirBuilder::new().mode(0o700).recursive(true).create(&path)?;
    sync_directory(parent)
}

/// Turns a permission error about the directory `path` into one that names the file and its owner,
/// if a file of another user is the cause.
pub(super) fn explain_permission_error(path: &Path, error: DiskError) -> DiskError {
    let user = rustix::process::geteuid().as_raw();
    match (error, find_path_owned_by_other_user(path, user)) {
        (DiskError::Io(error), Some((path, owner)))
            if error.kind() == ErrorKind::PermissionDenied =>
        {
            DiskError::Forbidden { error, path, owner, user }
        }
        (other, _) => other,
    }
}

/// Finds a path that `user` does not own, and its owner. Checks the nearest existing ancestor of
/// `path` (or `path` itself), then the files in `path`.
fn find_path_owned_by_other_user(path: &Path, user: u32) -> Option<(PathBuf, u32)> {
    let nearest =
        std::path::absolute(path).ok()?.ancestors().find(|path| path.exists())?.to_owned();
    let entries = path.read_dir().into_iter().flatten().flatten();
    let files = entries.map(|entry| entry.path()).filter(|path| path.is_file());
    let owned = |path: PathBuf| path.metadata().ok().map(|found| (path, found.uid()));
    std::iter::once(nearest).chain(files).filter_map(owned).find(|(_, owner)| *owner != user)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn unsupported_directory_fsync_is_not_an_error() {
        let refused = piccolo_os::sync_all(&File::open("/proc").unwrap()).unwrap_err();
        assert_eq!(Errno::from_io_error(&refused), Some(Errno::INVAL));
        FsDirectory::open_read_only(Path::new("/proc")).sync_names().unwrap();
        assert!(FsDirectory::open_read_only(Path::new("/proc/missing")).sync_names().is_err());
    }

    fn scratch(name: &str) -> PathBuf {
        std::env::temp_dir().join(format!("piccolo-{name}-{}", std::process::id()))
    }

    #[test]
    fn a_segment_loses_its_name_at_once_and_its_space_in_the_background() {
        let path = scratch("deletion");
        let mut directory = FsDirectory::lock(&path).unwrap();
        directory.write("1.segment", 0, &vec![1; 1 << 20]).unwrap();
        directory.remove("1.segment").unwrap();
        assert_eq!(directory.names().unwrap(), ["lock"]);
        let closer = directory.closer.as_ref().expect("the writer has freed the space itself");
        while closer.pending_bytes() > 0 {
            thread::yield_now();
        }
        fs::remove_dir_all(path).unwrap();
    }

    #[test]
    fn a_link_to_a_missing_directory_is_named() {
        let link = scratch("link");
        std::os::unix::fs::symlink("moved", &link).unwrap();
        let error = FsDirectory::lock(&link).unwrap_err().to_string();
        fs::remove_file(link).unwrap();
        assert!(error.contains("is a link to moved, which does not exist"), "{error}");
    }

    #[test]
    fn data_loss_is_permanent_and_out_of_memory_is_transient() {
        for (errno, is_transient) in
            [(Errno::IO, false), (piccolo_os::BAD_METADATA_ERRNO, false), (Errno::NOMEM, true)]
        {
            for error in [
                name_and_log_read_error("node", &errno.into()),
                add_damaged_directory_advice(errno.into()),
            ] {
                assert_eq!(DiskError::Io(error).is_transient(), is_transient, "{errno}");
            }
        }
    }
}
