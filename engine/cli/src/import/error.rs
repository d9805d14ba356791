//! The errors of `piccolo import` that a single copy cannot have.

use std::io;

use crate::backup::BackupError;
use crate::transfer::error::ImportError;

/// Why an import in any mode failed, in one line for the user.
#[derive(Debug, thiserror::Error)]
pub enum FollowError {
    /// An error that a single copy can have too.
    #[error(transparent)]
    Import(#[from] ImportError),
    /// The named source accepts no replica, with this message.
    #[error(
        "{0} refuses replication ({1}): allow +psync +replconf, or stop its writers and import \
         without --follow"
    )]
    ReplicationRefused(String, String),
    /// The changes of a Piccolo source cannot be read.
    #[error(transparent)]
    Changes(Box<BackupError>),
    /// The target cannot hold these keys or libraries, which earlier lines have named.
    #[error("the target cannot hold {0}: change or delete them, or choose another target")]
    CannotHold(String),
    /// This key differs, although the source has not changed it since it was copied.
    #[error(
        "{0}, although the source has not changed it: no other client may write to the target \
         before the cut-over, and no key may be evicted there"
    )]
    Altered(String),
    /// The source has this, which the target cannot hold.
    #[error("cannot follow {0}")]
    Unsupported(String),
    /// After this event, only a new snapshot makes the target equal to the source.
    #[error("{0}")]
    Diverged(String),
    /// The target may have executed only some of the writes.
    #[error("the target did not confirm a write ({0})")]
    UnknownOutcome(String),
    /// The named source cannot show that it has all writes that were copied from it.
    #[error(
        "{0} may have lost keys, since a master was restarted, replaced or removed, or its \
         backlog expired, so the copy was not overwritten (--verify without --follow compares \
         both sides)"
    )]
    HistoryLost(String),
    /// This replica of the source has become a second master.
    #[error("the source's replica {0} was promoted, so clients may write to it")]
    Promoted(String),
    /// Two runs have held the target's lock.
    #[error("the target was also in use by another --follow, so it may have applied writes twice")]
    SharedTarget,
    /// The target has evicted keys.
    #[error("the target has evicted keys: raise its maxmemory")]
    Evicted,
    /// The key counts differ at the cut-over.
    #[error(
        "the target has {found} keys instead of {expected}: it has evicted or lost keys, or other \
         clients write to it"
    )]
    KeyCounts {
        /// The source's count.
        expected: usize,
        /// The target's count.
        found: usize,
    },
    /// A client wrote to the source after it had seemed idle.
    #[error("the source accepted a write during the cut-over, which is therefore not safe")]
    WrittenLate,
    /// A temporary file cannot be created, written or read.
    #[error(
        "cannot buffer the source's data in {folder}: {0} (TMPDIR selects another directory)",
        folder = std::env::temp_dir().display()
    )]
    TemporaryFile(io::Error),
    /// A signal stopped the command.
    #[error("interrupted before the cut-over was complete")]
    Interrupted,
    /// `--verify` has found differences.
    #[error("the target differs from the source")]
    Different,
    /// Another error, and the state in which it leaves the target.
    #[error("{0}; {1}")]
    Stopped(Box<FollowError>, &'static str),
    /// The comparison of all keys had to start again and again during a cut-over.
    #[error(
        "the cut-over cannot end, because the comparison of all keys keeps starting again: stop \
         the target's other clients, even those of other databases, and check its nodes and the \
         connection to it"
    )]
    TargetKeepsChanging,
    /// The cut-over has waited for `--wait` seconds, because of the members that this describes.
    #[error("the cut-over cannot end, because {0}")]
    AbsentMembers(String),
}

impl FollowError {
    /// 2 if the command line has to be changed, else 1.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Import(cause) => cause.exit_code(),
            Self::Stopped(cause, _) => cause.exit_code(),
            _ => 1,
        }
    }

    pub(super) fn migration() -> Self {
        Self::Diverged("the source migrates slots".into())
    }
}
