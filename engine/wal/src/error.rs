//! Errors of opening, reading and writing a data directory.

use std::io;
use std::path::PathBuf;

use super::directory::is_unreadable;

/// The first format whose `node` file has the votes byte.
pub(super) const VOTES_FORMAT: u16 = 7;
/// The first format whose `node` file has a locator.
pub(super) const LOCATOR_FORMAT: u16 = 8;
/// The format of a data directory that this build writes, and the newest that it reads.
pub(super) const FORMAT: u16 = 10;

const RECOVERY_ADVICE: &str = "start the node on a backup, or on the output of `piccolo backup \
    --up-to-damage` for this directory, or on an empty directory if other nodes have replicas";

/// Why a data directory cannot be used. Each message is one line that says what to do.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// An I/O error from the operating system.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The process lacks permission for the directory.
    #[error("{error}: {} belongs to user {owner}, and this process runs as user {user}; use \
             another directory, or if this one is only for Piccolo, make user {user} the owner of \
             its files", .path.display())]
    Forbidden {
        /// The error from the operating system.
        error: io::Error,
        /// A file in the directory, the directory itself, or its nearest existing ancestor.
        path: PathBuf,
        /// The user id that owns `path`.
        owner: u32,
        /// The user id of this process.
        user: u32,
    },
    /// Another process has locked the directory. Holds the process id found in the lock file.
    #[error("in use by process {0}: stop that process, or give each node its own directory")]
    InUse(String),
    /// The directory belongs to the node with this name.
    #[error(
        "belongs to the node {0}: pass --name {0} if this is that node, or use another directory"
    )]
    OtherNode(String),
    /// The directory contains a WAL, but the node is configured not to persist keys.
    #[error(
        "holds keys, which would become stale: pass it as --data-dir, or use another directory"
    )]
    HasKeys,
    /// The node is stopping, and its last changes could not be written.
    #[error("the last writes were not saved: {0}")]
    Unsaved(io::Error),
    /// The target directory of a backup is not empty.
    #[error("is not empty: use a new directory")]
    Occupied,
    /// No node has used the directory.
    #[error("not a data directory: pass a node's --data-dir, such as DIR/node-1")]
    Unused,
    /// A newer release has written the directory, in this format.
    #[error("has format {0}, and this version reads up to {FORMAT}: run the version that wrote it")]
    Newer(u16),
    /// Neither copy of the file `node` can be read.
    #[error(
        "`node` and `node.copy` are missing or damaged: start the node on a backup, or on an empty \
         directory if other nodes have replicas"
    )]
    NodeFile,
    /// The file with this name is missing.
    #[error("{0} is missing: put it back, or {RECOVERY_ADVICE}")]
    Missing(String),
    /// The file with this name belongs to another cluster, or was renamed.
    #[error(
        "{0} is from another cluster, or was renamed: put the right file back, or {RECOVERY_ADVICE}"
    )]
    Foreign(String),
    /// Durable data is corrupt or unreadable.
    #[error("{file} is damaged at byte {at}: {RECOVERY_ADVICE}")]
    Damaged {
        /// The name of the file.
        file: String,
        /// The offset of the first bad block.
        at: u64,
    },
    /// A block has a valid checksum, but its items cannot be applied.
    #[error("holds a change that this version cannot apply: run the version that wrote it")]
    Senseless,
}

impl DiskError {
    /// Classifies a failure to open or read `file`, which is valid before offset `at`.
    pub(super) fn from_read_error(error: io::Error, file: String, at: u64) -> Self {
        if is_unreadable(&error) { Self::Damaged { file, at } } else { Self::Io(error) }
    }

    /// Whether a retry may succeed without action by the operator.
    pub fn is_transient(&self) -> bool {
        use io::ErrorKind::{NotADirectory, PermissionDenied, ReadOnlyFilesystem};
        match self {
            Self::Io(error) if is_unreadable(error) => false,
            Self::Io(error) => {
                !matches!(error.kind(), NotADirectory | PermissionDenied | ReadOnlyFilesystem)
            }
            other => matches!(other, Self::Unsaved(_) | Self::InUse(_)),
        }
    }

    /// Whether the error is damage at one point of the WAL, so that everything before it is valid.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Missing(_) | Self::Foreign(_) | Self::Damaged { .. })
    }
}
