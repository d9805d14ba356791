//! Replaces a file, so that a crash leaves either the old contents or the new.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

use crate::temporary;

/// A file that gets its name only when it is whole and durable. Where possible it has no name while
/// it is written, so that a killed process leaves nothing.
#[derive(Debug)]
pub struct StagedFile<'a> {
    /// Open for reading and writing.
    pub file: File,
    directory: &'a Path,
    temporary: PathBuf,
    is_named: bool,
}

impl<'a> StagedFile<'a> {
    /// The umask limits `mode`.
    ///
    /// # Errors
    ///
    /// `directory` is not writable.
    pub fn create(directory: &'a Path, mode: u32) -> io::Result<Self> {
        let temporary = temporary::name(directory);
        let mut options = File::options();
        options.read(true).write(true).mode(mode);
        let unnamed = piccolo_os::create_unnamed_file(directory, options.clone());
        let is_named = unnamed.is_none();
        let file = unnamed.map_or_else(|| options.create_new(true).open(&temporary), Ok)?;
        Ok(Self { file, directory, temporary, is_named })
    }

    /// Gives the file the owner and the group of `original`, as far as that is allowed.
    pub fn copy_owner(&self, original: &Metadata) {
        let Ok(own) = self.file.metadata() else { return };
        let group = Some(original.gid()).filter(|it| *it != own.gid());
        let user = Some(original.uid()).filter(|it| *it != own.uid() && own.uid() == 0);
        if user.or(group).is_some() && !may_be_killed_for_chown() {
            drop(fchown(&self.file, user, group));
        }
    }

    /// Atomically and durably takes the place of any file at `path`, in the same directory.
    ///
    /// # Errors
    ///
    /// The disk fails. `path` is then the old file or the new one.
    pub fn persist(self, path: &Path) -> io::Result<()> {
        let directory = self.directory;
        self.rename(path)?;
        piccolo_os::sync_directory(directory)
    }

    /// As [`Self::persist`], but the new name is not durable yet. An error leaves the old file.
    pub(crate) fn rename(mut self, path: &Path) -> io::Result<()> {
        piccolo_os::sync_all(&self.file)?;
        if !self.is_named {
            piccolo_os::link_unnamed_file(&self.file, &self.temporary)?;
            self.is_named = true;
        }
        fs::rename(&self.temporary, path)?;
        self.is_named = false;
        Ok(())
    }
}

impl Drop for StagedFile<'_> {
    fn drop(&mut self) {
        if self.is_named {
            drop(fs::remove_file(&self.temporary));
        }
    }
}

/// Whether the process has a system call filter like that of Debian's `redis-server.service`, which
/// kills it instead of returning an error. Docker's filter allows the call, and by default comes
/// with neither of these signs.
fn may_be_killed_for_chown() -> bool {
    let status = piccolo_os::read_proc("self/status").unwrap_or_default();
    let has = |line| status.lines().any(|it| it == line);
    has("Seccomp:\t2") && (has("NoNewPrivs:\t1") || std::env::var_os("INVOCATION_ID").is_some())
}
