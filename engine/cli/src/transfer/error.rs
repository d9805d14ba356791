//! The errors of reading from a file or a server, and of writing to a server.

use std::io;

use piccolo_program::exit::USAGE;
use piccolo_rdb::RdbError;
use piccolo_schema::identity::Mismatch;
use piccolo_text::plural::count_phrase;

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
    /// The target has kept its own values for some names of the source.
    #[error(
        "the target already has {}, which the import has left unchanged: pass --replace to \
         overwrite, or --keep-existing to accept that",
        describe_existing(*keys, *libraries)
    )]
    Existing {
        /// The number of keys.
        keys: usize,
        /// The number of function libraries.
        libraries: usize,
    },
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

/// The start of a key or another name, in printable characters.
pub(crate) fn quote(name: &[u8]) -> String {
    let (start, rest) = name.split_at(name.len().min(QUOTED_BYTES_MAX));
    format!("`{}{}`", start.escape_ascii(), if rest.is_empty() { "" } else { "..." })
}

/// "3 writes", or "writes" if their number is unknown.
pub(crate) fn writes(count: Option<u64>) -> String {
    count.map_or_else(
        || "writes".to_owned(),
        |count| count_phrase(count as usize, "write", "writes"),
    )
}

fn describe_existing(keys: usize, libraries: usize) -> String {
    let keys = (keys > 0).then(|| count_phrase(keys, "key", "keys"));
    let libraries =
        (libraries > 0).then(|| count_phrase(libraries, "function library", "function libraries"));
    keys.into_iter().chain(libraries).collect::<Vec<_>>().join(" and ")
}

/// The end of a failed import's message: how many keys it wrote, and how to go on.
fn describe_imported_keys(keys: usize) -> String {
    match keys {
        0 => "no key was imported".to_owned(),
        _ => {
            count_phrase(keys, "key was", "keys were")
                + " imported: import again with --replace or --keep-existing"
        }
    }
}
