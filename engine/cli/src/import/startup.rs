//! Loads an RDB file into a starting node of this process, with all keys or not at all.

use std::io;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use piccolo_resp::value;
use piccolo_schema::database::Database;

use super::source::file::RdbFile;
use super::target_cluster::{ExistingKeys, Target};
use crate::deadline::{Deadline, pause};
use crate::transfer::error::ImportError;
use crate::transfer::remote::address::Address;
use crate::transfer::remote::connection::{RetryingConnection, is_transient};
use crate::transfer::remote::socket::{RespSocket, encode_command, is_error};

/// How long the node may refuse all writes, such as with a stalled disk.
const TIMEOUT: Duration = Duration::from_secs(10);
const START_POLL_INTERVAL: Duration = Duration::from_millis(2);
const POLICY: &[u8] = b"maxmemory-policy";
const NO_EVICTION: &[u8] = b"noeviction";

/// Why a file was not loaded whole.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The file is unreadable or damaged. The message names it.
    #[error("{0}")]
    File(String),
    /// The file has data that a node cannot hold, as this summary says.
    #[error("{0}")]
    Unsupported(String),
    /// The file has keys in this database, which only the node's configuration excludes.
    #[error("it has keys in database {0}, which `databases` excludes")]
    ExcludedDatabase(Database),
    /// The node has refused writes for this reason.
    #[error("{0}")]
    Refused(String),
}

/// Loads the file through connections from `connect`, and with `must_sync` waits until its keys are
/// on disk. Returns a summary in one line.
///
/// # Errors
///
/// If the node lacks an unexpired key or a library. The caller must then discard the node's data.
pub fn load(
    path: &Path,
    must_sync: bool,
    connect: impl Fn() -> io::Result<UnixStream> + Send + Sync + 'static,
) -> Result<String, LoadError> {
    let file = RdbFile::open(path)?;
    let address = Address::in_process(Arc::new(connect));
    wait_for_start(&address).map_err(|error| LoadError::Refused(error.to_string()))?;
    let mut node = RetryingConnection::to_known_server(address.clone(), TIMEOUT);
    let mut call = |words: &[&[u8]]| {
        let reply = node.call(words)?;
        if is_error(&reply) { Err(node.unexpected_reply_error(&reply)) } else { Ok(reply) }
    };
    let reply = call(&[b"CONFIG", b"GET", POLICY])?;
    let policy = value::array_items(&reply).and_then(|mut pair| value::bulk(pair.nth(1)?));
    let evicting_policy = policy.filter(|it| *it != NO_EVICTION);
    if evicting_policy.is_some() {
        call(&[b"CONFIG", b"SET", POLICY, NO_EVICTION])?;
    }
    // The node has no keys yet.
    let target = Target::open(address, None, ExistingKeys::Replace, TIMEOUT)?;
    let summary = target.run_import(|to| file.import_into(to))?;
    if let Some(database) = summary.last_skipped_database().and_then(Database::new) {
        return Err(LoadError::ExcludedDatabase(database));
    }
    let text = summary.to_string();
    let lines: Vec<&str> = text.lines().collect();
    if summary.missed(false) + summary.skipped_library_count > 0 {
        return Err(LoadError::Unsupported(lines[1..].join("; ")));
    }
    if must_sync {
        call(&[b"SAVE"])?;
    }
    if let Some(policy) = evicting_policy {
        call(&[b"CONFIG", b"SET", POLICY, policy])?;
    }
    call(&[b"SLOWLOG", b"RESET"])?;
    call(&[b"CONFIG", b"RESETSTAT"])?;
    Ok(lines.join("; "))
}

/// The retries of an import would print a line, and wait far longer than a node takes to start.
fn wait_for_start(address: &Address) -> io::Result<()> {
    let (mut socket, deadline) = (RespSocket::connect(address)?, Deadline::after(TIMEOUT));
    loop {
        socket.send([&encode_command(&[b"PING"])])?;
        if !is_transient(socket.receive()?) || deadline.remaining().is_none() {
            return Ok(());
        }
        pause(START_POLL_INTERVAL);
    }
}

impl From<ImportError> for LoadError {
    fn from(error: ImportError) -> Self {
        match error {
            ImportError::Stopped(cause, _) => (*cause).into(),
            ImportError::CannotOpen(..) | ImportError::File(..) | ImportError::Unfit(..) => {
                Self::File(error.to_string())
            }
            ImportError::GaveUp(_, why, _) | ImportError::Refused(_, why) => Self::Refused(why),
            _ => Self::Refused(error.to_string()),
        }
    }
}
