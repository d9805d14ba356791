//! The errors of `piccolo import`.

use std::io;

use piccolo_program::exit::USAGE;
use piccolo_rdb::RdbError;
use piccolo_schema::identity::Mismatch;
use piccolo_text::plural::count_phrase;

use crate::backup::BackupError;
use crate::tls::advice_unless_tls;

const QUOTED_BYTES_MAX: usize = 100;

/// Why an import failed, in one line for the user. A leading `String` field names the file or the
/// server; no field holds a password.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The command line contradicts itself.
    #[error("{0} (see `piccolo import --help`)")]
    Usage(&'static str),
    /// An address is invalid, or names something that cannot be used.
    #[error("{0} {1}")]
    Unfit(String, &'static str),
    /// The file is missing or unreadable.
    #[error("cannot open {0}: {1} (give an RDB file, or redis://HOST:PORT)")]
    CannotOpen(String, io::Error),
    /// The file is not a complete, valid RDB file.
    #[error("{0} {1}")]
    File(String, RdbError),
    /// The server is unreachable.
    #[error("cannot reach {0}: {1}{advice}", advice = advice_if_unreachable(.1))]
    Unreachable(String, io::Error),
    /// The server does not speak RESP.
    #[error(
        "{0} does not speak the Redis protocol: check that this is its client port, and write \
         rediss:// if it needs TLS"
    )]
    NotRedis(String),
    /// A server refused a command, with this message.
    #[error("{0} refused: {1}")]
    Refused(String, String),
    /// A transient error of a server lasted for this many seconds.
    #[error("timed out waiting for {0} after {2} s (--wait): {1}")]
    GaveUp(String, String, u64),
    /// A server restarted or migrated slots during the import, so keys may be missing.
    #[error("{0} {1} during the import, so keys may be missing")]
    Changed(String, &'static str),
    /// The source changed while it was read; has the number of writes if the source counts them.
    #[error(
        "the source accepted {} during the import, so the copy differs from it: stop its writers, \
         delete the imported keys and import again (--allow-stale accepts such a copy)",
        writes(*.0)
    )]
    Written(Option<u64>),
    /// The source is a replica whose keys may be out of date.
    #[error(
        "{0} is a replica that has lost its master, so its keys may be stale: import from the \
         master (--allow-stale accepts such a copy)"
    )]
    StaleReplica(String),
    /// Another error, after this many keys were imported.
    #[error("{}; {}", .0, describe_imported_keys(*.1))]
    Stopped(Box<ImportError>, usize),
    /// This many keys of the source were skipped.
    #[error("{} skipped (--partial accepts that)", count_phrase(*.0, "key was", "keys were"))]
    LeftOut(usize),
}

/// Why a cluster is [unreachable](ImportError::Unreachable): all its addresses lead elsewhere.
#[derive(Debug, thiserror::Error)]
#[error(
    "the server there now {0}, so the cluster was restarted without its data, or its address was \
     reused"
)]
pub(crate) struct Replaced(pub(crate) Mismatch);

impl Replaced {
    pub(crate) fn is_cause_of(error: &io::Error) -> bool {
        error.get_ref().and_then(|cause| cause.downcast_ref::<Self>()).is_some()
    }
}

fn advice_if_unreachable(error: &io::Error) -> &'static str {
    if Replaced::is_cause_of(error) {
        " (check the address, and start again)"
    } else {
        advice_unless_tls(error, " (is it running?)")
    }
}

impl ImportError {
    /// 2 if the command line has to be changed, else 1.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Usage(_) | Self::Unfit(..) | Self::CannotOpen(..) => USAGE,
            Self::Stopped(cause, _) => cause.exit_code(),
            _ => 1,
        }
    }
}

/// Why an import in any mode failed, in one line for the user.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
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
    #[doc(hidden)]
    Changes(Box<BackupError>),
    /// The target cannot hold these keys or libraries, which earlier lines have named.
    #[error("the target cannot hold {0}: change or delete them, or choose another target")]
    #[doc(hidden)]
    CannotHold(String),
    /// This key differs, although the source has not changed it since it was copied.
    #[error(
        "{0}, although the source has not changed it: no other client may write to the target \
         before the cut-over, and no key may be evicted there"
    )]
    #[doc(hidden)]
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
    #[doc(hidden)]
    TargetKeepsChanging,
    /// The cut-over has waited for `--wait` seconds, because of the members that this describes.
    #[error("the cut-over cannot end, because {0}")]
    #[doc(hidden)]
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

/// The start of a key or another name, in printable characters.
pub(crate) fn quote(name: &[u8]) -> String {
    let (start, rest) = name.split_at(name.len().min(QUOTED_BYTES_MAX));
    format!("`{}{}`", start.escape_ascii(), if rest.is_empty() { "" } else { "..." })
}

/// "3 writes", or "writes" if their number is unknown.
pub(super) fn writes(count: Option<u64>) -> String {
    count.map_or_else(
        || "writes".to_owned(),
        |count| count_phrase(count as usize, "write", "writes"),
    )
}

/// The end of a failed import's message: how many keys it wrote, and that a rerun is safe.
fn describe_imported_keys(keys: usize) -> String {
    match keys {
        0 => "no key was imported".to_owned(),
        _ => count_phrase(keys, "key was", "keys were") + " imported, and importing again is safe",
    }
}
