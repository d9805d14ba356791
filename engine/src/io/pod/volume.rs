//! Erases the directory of a pod that has left. Kubernetes keeps the volume, and the pod may return
//! to it when the cluster has long forgotten the members on its roster.

use std::io;

use piccolo_core::node::Persistence;
use piccolo_wal::{Directory, DiskError};

use crate::config::ServeConfig;
use crate::io::{FsDirectory, NodeError};

/// Exists while files are deleted, so that a crash leaves no partial WAL to replay.
const MARKER_NAME: &str = "erasing";

/// Deletes the node's files. Its threads must have closed the directory.
pub(in crate::io) fn erase(config: &ServeConfig) -> Result<(), NodeError> {
    let (path, persistence) = match (&config.disk, &config.members_dir) {
        (Some(disk), _) => (&disk.path, Persistence::Keys),
        (None, Some(path)) => (path, Persistence::Members),
        (None, None) => return Ok(()),
    };
    tracing::info!("other members hold all slots of this node: erasing {}", path.display());
    let erase = || -> Result<(), DiskError> {
        let mut directory = FsDirectory::lock(path)?;
        directory.write(MARKER_NAME, 0, b"")?;
        directory.sync_names()?;
        Ok(finish_erasure(&mut directory)?)
    };
    erase().map_err(|error| NodeError::from_disk_error(persistence, path, error))
}

/// Completes an erasure, if one has begun. Files that no node has written stay.
pub(in crate::io) fn finish_erasure(directory: &mut FsDirectory) -> io::Result<()> {
    let names = directory.names()?;
    if !names.iter().any(|name| name == MARKER_NAME) {
        return Ok(());
    }
    erase_directory(directory)?;
    directory.remove(MARKER_NAME)?;
    directory.sync_names()
}

/// Durably deletes the node's files. The caller needs a marker to repeat this after a crash.
pub(in crate::io) fn erase_directory(directory: &mut FsDirectory) -> io::Result<()> {
    let names = directory.names()?;
    names.iter().filter(|name| is_node_file(name)).try_for_each(|name| directory.remove(name))?;
    directory.sync_names()
}

fn is_node_file(name: &str) -> bool {
    match name.split_once('.').unwrap_or((name, "")) {
        ("node" | "users" | "settings", "" | "copy" | "vote") => true,
        (number, "segment") => {
            u64::from_str_radix(number, 16).is_ok_and(|it| format!("{it:016x}") == number)
        }
        _ => false,
    }
}
