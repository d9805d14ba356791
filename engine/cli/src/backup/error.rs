//! The errors of a cluster's backup and restore.

use std::io;
use std::path::PathBuf;

use piccolo_program::exit::USAGE;
use piccolo_schema::ids::Slot;

use crate::interrupt;
use crate::transfer::error::{ImportError, Replaced};

/// Why a backup or a restore failed, in one line for the user. A `String` names the server.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The command line cannot be used.
    #[error("{0}")]
    Usage(String),
    /// The server is unreachable, or has refused a command.
    #[error(transparent)]
    Server(#[from] ImportError),
    /// The server lacks the commands.
    #[error("{0} is not a node of Piccolo")]
    Unsupported(String),
    /// A reply cannot be decoded.
    #[error("{0} sent a malformed reply: use the same version of `piccolo` as the nodes")]
    Malformed(String),
    /// A shard's queue of changes overflowed repeatedly.
    #[error(
        "clients write faster than the backup reads: run it on a faster network or disk, or at a \
         quieter time"
    )]
    Overflow,
    /// A slot had to start again too often.
    #[error(
        "slot {0} had to start again too often: its leader keeps changing, or it gets writes above \
         64 MiB (see `piccolo status`)"
    )]
    Restarts(Slot),
    /// A slot is in another era or cluster than when the backup began.
    #[error(
        "slot {0} may have lost writes meanwhile: its node in a cache has failed, or most of its \
         replicas have, or the cluster was created again"
    )]
    Recovered(Slot),
    /// No attempt at a cut succeeded for this many seconds.
    #[error(
        "found no consistent point within {0} s (--wait): leaders keep changing, or transactions \
         or this connection are too slow (see `piccolo status`)"
    )]
    NoCut(u64),
    /// This key of this database has an expiry time that looks deferred.
    #[error(
        "the key {0} of database {1} expires in the years 5455 to 8941, like the keys of an \
         unfinished `import --follow`: let that import cut over, or run `piccolo import \
         --restore-ttls` if it was killed; if your application set the TTL, add \
         --allow-deferred-ttls instead"
    )]
    DeferredTtl(String, u8),
    /// A signal has stopped the command.
    #[error("interrupted")]
    Interrupted,
    /// The target has data.
    #[error("{0} is not empty: it has {1}")]
    NotEmpty(String, &'static str),
    /// The function libraries need a request of this many KiB.
    #[error("{0} cannot take the function libraries: start it with --value-bytes-max {1}k or more")]
    LongLibraries(String, usize),
    /// A client wrote to a slot before it was restored.
    #[error("{0} got keys from a client or from another restore, so stop those")]
    Written(String),
    /// The file to write exists.
    #[error("{0} already exists: choose a new name")]
    Exists(PathBuf),
    /// The file cannot be opened or created.
    #[error("cannot open {0}: {1}")]
    Open(PathBuf, io::Error),
    /// The disk is full or has failed.
    #[error("cannot write {0}: {1}")]
    Write(PathBuf, io::Error),
    /// The disk has failed.
    #[error("cannot read {0}: {1}")]
    Read(PathBuf, io::Error),
    /// An old backup cannot be pruned.
    #[error("cannot delete {0}: {1}")]
    Delete(PathBuf, io::Error),
    /// A request to S3 has failed, as this text explains.
    #[error("{0}")]
    Store(String),
    /// The directory or prefix has no backup with a generated name.
    #[error("{0} has no backup named piccolo-TIME-ID.backup: give the full name of any other")]
    NoBackup(PathBuf),
    /// The file is not a complete backup, for this reason.
    #[error("{0} {1}")]
    Invalid(PathBuf, String),
    /// Another error, and the state in which it has left things.
    #[error("{0}; {1}")]
    Stopped(Box<Self>, &'static str),
}

impl BackupError {
    /// 2 if the command line has to be changed, else 1.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Usage(_) | Self::Exists(_) | Self::Open(..) => USAGE,
            Self::Server(cause) => cause.exit_code(),
            Self::Stopped(cause, _) => cause.exit_code(),
            _ => 1,
        }
    }

    /// Whether every address of the cluster that still answers leads to another one.
    pub(super) fn is_cluster_replaced(&self) -> bool {
        match self {
            Self::Server(ImportError::Unreachable(_, error)) => Replaced::is_cause_of(error),
            Self::Stopped(cause, _) => cause.is_cluster_replaced(),
            _ => false,
        }
    }

    /// Adds the outcome, unless the error has a more exact one.
    pub(crate) fn and(self, outcome: &'static str) -> Self {
        match self {
            Self::Stopped(..) => self,
            cause => Self::Stopped(Box::new(cause), outcome),
        }
    }
}

pub(crate) fn check_interrupt() -> Result<(), BackupError> {
    if interrupt::is_requested() { Err(BackupError::Interrupted) } else { Ok(()) }
}
