//! The directory of a node that has neither `--data-dir` nor `--members-dir`.

use std::env;
use std::path::{Path, PathBuf};

use piccolo_wal::DiskSettings;

use super::{ConfigError, ServeConfig, Start};

/// systemd sets it to the writable directories of a service, and the image to its volume.
const STATE_VARIABLE: &str = "STATE_DIRECTORY";

impl ServeConfig {
    /// It has the port and not the node's name, since a default name may change. The peer address
    /// of a standalone node has the port for clients.
    pub(crate) fn default_directory_name(&self) -> String {
        name(self.peer.port())
    }

    /// Gives the node its default directory, unless it has another one.
    pub(super) fn add_default_directory(&mut self) {
        let parent = default_parent();
        // A node that has run standalone keeps its keys when it creates a cluster.
        let [usual, former] = [self.peer, self.client].map(|at| parent.join(name(at.port())));
        let was_standalone = self.start == Start::Create && !usual.exists() && former.exists();
        let path = if was_standalone { former } else { usual };
        // An older release would not update a new directory, so a second upgrade would find stale
        // data there. To ignore one that exists would lose its data.
        let may_be_downgraded = self.given.compatible_with.is_some() && !path.exists();
        if self.disk.is_some() || self.members_dir.is_some() || may_be_downgraded {
            return;
        }
        self.has_default_directory = true;
        if self.given.is_cache() {
            self.members_dir = Some(path);
        } else {
            let sync = self.given.sync.unwrap_or_default();
            self.disk = Some(DiskSettings { path, sync });
        }
    }

    pub(super) fn check_sync_has_wal(&self) -> Result<(), ConfigError> {
        if self.given.sync.is_some() && self.disk.is_none() {
            return Err(ConfigError::SyncWithoutDataDir);
        }
        Ok(())
    }
}

fn name(port: u16) -> String {
    format!("piccolo-{port}")
}

/// Empty for the working directory. A service or a container starts in `/`, which is not writable.
fn default_parent() -> PathBuf {
    let is_in_root = env::current_dir().is_ok_and(|it| it == Path::new("/"));
    let list = env::var_os(STATE_VARIABLE).filter(|_| is_in_root).unwrap_or_default();
    env::split_paths(&list).next().unwrap_or_default()
}
