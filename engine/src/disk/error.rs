//! Why a data directory cannot be used.

use std::io;
use std::path::PathBuf;

use super::directory::is_unreadable;

/// The newest format. It adds the record of a rename.
pub(super) const FORMAT: u16 = 4;

const WAY_OUT: &str = "start the node on a backup, or on what `piccolo backup --up-to-damage` \
                       saves of this directory; where other nodes have copies, on an empty one";

/// Why a data directory cannot be used, in one line that says what to do.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// The system refused or failed.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The process may not use it.
    #[error("{error}: {} belongs to user {owner}, and this process runs as user {user}; give it \
         all files (chown -R), or name another directory", .path.display())]
    Forbidden {
        /// What the system said.
        error: io::Error,
        /// A file of the directory, or itself, or the nearest one above it that there is.
        path: PathBuf,
        /// Of that.
        owner: u32,
        /// Of the process.
        user: u32,
    },
    /// Another process has it, which has left this as its id.
    #[error("in use by process {0}: end that one, or give each node a directory of its own")]
    InUse(String),
    /// It is that of the node with this name.
    #[error("belongs to the node {0}: if this is it, say --name {0}, else take another directory")]
    OtherNode(String),
    /// It has a log, and the node is to keep no keys.
    #[error("holds keys, which would grow old in it: name it as --data-dir, or name another one")]
    HasKeys,
    /// The node stops, and its last changes could not be written.
    #[error("writes are lost: {0}")]
    Unsaved(io::Error),
    /// Something lies where a copy is to go.
    #[error("is not empty: name a new directory")]
    Occupied,
    /// No node has used it.
    #[error("no node keeps its keys there: name the --data-dir of one, such as DIR/node-1")]
    Unused,
    /// A later version has written it.
    #[error("has format {0}, and this version reads up to {FORMAT}: run the one that wrote it")]
    Newer(u16),
    /// Neither copy of the file `node` can be read.
    #[error(
        "`node` and `node.copy` are missing or damaged: start the node on a backup; where other \
         nodes have copies, on an empty directory"
    )]
    NodeFile,
    /// The file of this name is not there.
    #[error("{0} is missing: put it back, or {WAY_OUT}")]
    Missing(String),
    /// The file of this name belongs elsewhere.
    #[error("{0} is of another cluster, or was renamed: put the right one back, or {WAY_OUT}")]
    Foreign(String),
    /// What was on disk once is not any more: its bytes are wrong, or cannot be read.
    #[error("{file} is damaged at byte {at}: {WAY_OUT}")]
    Damaged {
        /// Its name.
        file: String,
        /// Where the first block begins that is wrong.
        at: u64,
    },
    /// A block is whole, and makes no sense.
    #[error("holds a change that this version cannot apply: run the one that wrote it")]
    Senseless,
}

impl DiskError {
    /// For a failure to open or read `file`, where everything before byte `at` is right.
    pub(super) fn of_read(error: io::Error, file: String, at: u64) -> Self {
        if is_unreadable(&error) { Self::Damaged { file, at } } else { Self::Io(error) }
    }

    /// Whether another try may go better though nobody does anything.
    pub fn may_pass(&self) -> bool {
        use io::ErrorKind::{NotADirectory, PermissionDenied, ReadOnlyFilesystem};
        match self {
            Self::Io(error) if is_unreadable(error) => false,
            Self::Io(error) => {
                !matches!(error.kind(), NotADirectory | PermissionDenied | ReadOnlyFilesystem)
            }
            other => matches!(other, Self::Unsaved(_) | Self::InUse(_)),
        }
    }

    /// Whether all that was read before it is right.
    pub(crate) fn is_damage(&self) -> bool {
        matches!(self, Self::Missing(_) | Self::Foreign(_) | Self::Damaged { .. })
    }
}
