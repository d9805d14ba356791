//! The private temporary directory of one run of `piccolo dev`.

use std::fs::{self, DirBuilder};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// Writable even in a container with a read-only root file system.
const FALLBACK_PARENT: &str = "/dev/shm";

/// Dropping it removes the directory.
#[derive(Debug)]
pub(super) struct Scratch {
    pub(super) path: PathBuf,
    /// Whether a process that outlives `dev` still needs the directory.
    pub(super) is_kept: bool,
}

impl Scratch {
    pub(super) fn create() -> io::Result<Self> {
        Self::create_in(&std::env::temp_dir())
            .or_else(|error| Self::create_in(Path::new(FALLBACK_PARENT)).map_err(|_| error))
    }

    fn create_in(parent: &Path) -> io::Result<Self> {
        let name = format!("piccolo-dev-{:08x}", RandomState::new().hash_one(0) as u32);
        let path = std::path::absolute(parent.join(name))?;
        DirBuilder::new().mode(0o700).create(&path)?;
        Ok(Self { path, is_kept: false })
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if !self.is_kept {
            fs::remove_dir_all(&self.path).unwrap_or_default();
        }
    }
}
