//! Keeps a default directory from tying its node to the wrong cluster. The operator has not named
//! that directory, and may not know that it exists.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{fs, io};

use piccolo_core::node::Node;
use piccolo_gossip::{Fatal, State};
use piccolo_os::sync_directory;

use super::clock::wall_time;
use super::data_directory::DataDirectory;
use super::error::NodeError;
use crate::config::ServeConfig;

/// A default directory, and what it had when the node started.
#[derive(Debug, Clone)]
pub(super) struct DefaultDirectory {
    path: PathBuf,
    had_cluster: bool,
    had_other_members: bool,
}

impl DefaultDirectory {
    /// `None` if a setting names the directory. A standalone node's directory gets a second name
    /// when the node creates a cluster, so that the node also finds it with `--join`.
    pub(super) fn adopt(
        config: &ServeConfig,
        directory: Option<&DataDirectory>,
    ) -> Result<Option<Self>, NodeError> {
        let Some(directory) = directory.filter(|_| config.has_default_directory) else {
            return Ok(None);
        };
        let (path, roster) = (directory.settings.path.clone(), directory.wal_loader.roster());
        let usual = path.with_file_name(config.default_directory_name());
        if usual != path {
            symlink(path.file_name().unwrap_or_default(), &usual)
                .and_then(|()| sync_parent(&usual))
                .map_err(|error| NodeError::DefaultDirectory(usual, error.into()))?;
        }
        let had_other_members = roster.expected().next().is_some();
        Ok(Some(Self { path, had_cluster: roster.cluster.is_some(), had_other_members }))
    }

    /// Fails if the directory's cluster has only this node, and `--join` names another cluster.
    pub(super) fn check_seeds(&self, node: &Node) -> Result<(), NodeError> {
        if self.had_cluster
            && !self.had_other_members
            && let Some(seed) = node.foreign_seed()
            && node.members().filter(|it| it.state != State::Left).count() <= 1
        {
            return Err(NodeError::LoneDefaultDirectory { path: self.path.clone(), seed });
        }
        Ok(())
    }

    /// Adds the directory to an error about the wrong cluster. If this process has only just
    /// entered that cluster, the directory is renamed, so that the next start can join the right
    /// one. No thread may have the directory open.
    pub(super) fn resolve_cluster_conflict(self, error: NodeError) -> NodeError {
        let NodeError::Fatal(cause @ Fatal::ForeignCluster { .. }) = error else {
            return error;
        };
        let Self { path, had_cluster, .. } = self;
        let kept = path.with_added_extension(format!("abandoned-{}", wall_time().as_millis()));
        if had_cluster || fs::rename(&path, &kept).is_err() {
            return NodeError::WrongDefaultDirectory { cause, path };
        }
        // If the rename is lost, the next start only reports the directory.
        drop(sync_parent(&path));
        NodeError::AbandonedDefaultDirectory { cause, kept }
    }
}

fn sync_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), sync_directory)
}
