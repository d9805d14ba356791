//! The connection to the node that forwards all requests of a backup or a restore.

use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use piccolo_resp::client::ServerError;
use piccolo_resp::value;
use piccolo_schema::identity::Identity;
use piccolo_schema::ids::{ClusterId, Slot};
use piccolo_schema::locator::Locator;
use piccolo_schema::recorder::RecorderReport;
use piccolo_schema::time::UnixMillis;
use piccolo_wal::cluster_backup::coordinated_cut::{CUT_ARGUMENT, CutPlan};
use piccolo_wal::cluster_backup::message::{
    CLUSTER_QUERY, IMPORT_ID_PREFIX, LOCATOR_QUERY, OWN_BACKUP_ID_PREFIX, Operation, Request,
    SETTINGS_QUERY,
};

use super::{BackupError, ConnectionFlags, addresses, check_interrupt};
use crate::tls::TlsFlags;
use crate::transfer::error::ImportError;
use crate::transfer::remote::address::Address;
use crate::transfer::remote::config::string_bytes_max;
use crate::transfer::remote::connection::RetryingConnection;
use crate::transfer::remote::socket::{
    self, encode_command, is_error, is_unknown_command, status_or_error_text,
};

/// Whether the cluster is backed up or restored.
#[derive(Clone, Copy)]
pub(crate) enum Role {
    Source,
    Target,
}

pub(crate) struct Node {
    connection: RetryingConnection,
    role: Role,
    /// The random id of this backup or restore.
    pub(super) id: u64,
    /// How long to go on without progress.
    pub(super) timeout: Duration,
}

impl Node {
    /// Connects at the first request.
    pub(crate) fn new(
        role: Role,
        url: &str,
        tls: &TlsFlags,
        timeout: Duration,
    ) -> Result<Self, BackupError> {
        let label = match role {
            Role::Source => "the source",
            Role::Target => "the target",
        };
        let password = std::env::var("PICCOLO_REQUIREPASS").ok().filter(|it| !it.is_empty());
        let addresses = addresses::parse(label, url, tls, password.as_ref().map(String::as_bytes))?;
        let mut connection = RetryingConnection::to_any(addresses.into(), timeout);
        connection.share_identity(&Arc::default());
        connection.has_only_small_requests = matches!(role, Role::Source);
        Ok(Self { connection, role, id: RandomState::new().hash_one(()), timeout })
    }

    /// The source, for an export that the node itself runs.
    pub(crate) fn in_process(address: Address, timeout: Duration) -> Self {
        let connection = RetryingConnection::to_known_server(address, timeout);
        let id = OWN_BACKUP_ID_PREFIX | RandomState::new().hash_one(());
        Self { connection, role: Role::Source, id, timeout }
    }

    /// A source that has answered an import at this address.
    pub(crate) fn known_source(address: Address, timeout: Duration) -> Self {
        let mut connection = RetryingConnection::to_known_server(address, timeout);
        connection.has_only_small_requests = true;
        let id = IMPORT_ID_PREFIX | (RandomState::new().hash_one(()) >> 32);
        Self { connection, role: Role::Source, id, timeout }
    }

    pub(super) fn shows_progress(&self) -> bool {
        self.connection.shows_progress()
    }

    pub(crate) fn from_flags(
        role: Role,
        url: &str,
        flags: &ConnectionFlags,
    ) -> Result<Self, BackupError> {
        Self::new(role, url, &flags.tls, flags.timeout())
    }

    /// Also waits for nodes that are not up yet, as a service must at boot.
    pub(super) fn waiting_for_start(mut self) -> Self {
        self.connection.waits_for_start = true;
        self
    }

    /// Stays in the cluster of all other nodes that get this `first_identity`.
    pub(super) fn sharing_identity(mut self, first_identity: &Arc<OnceLock<Identity>>) -> Self {
        self.connection.share_identity(first_identity);
        self
    }

    pub(super) fn name(&self) -> String {
        self.connection.address.to_string()
    }

    /// Encodes a request to the leader of `slot`.
    pub(super) fn request(
        &self,
        slot: Slot,
        (operation, number): (Operation, u64),
        payload: &[u8],
    ) -> socket::Request {
        let request = Request { operation, id: self.id, number, payload };
        encode_command(&[self.command(), slot.number().to_string().as_bytes(), &request.encode()])
    }

    /// Pipelines requests, with retries. Fails if any gets a permanent error.
    pub(super) fn call_all(
        &mut self,
        requests: &[socket::Request],
    ) -> Result<Vec<Vec<u8>>, BackupError> {
        // Replies are returned even after an interrupt, since they say what to clean up.
        check_interrupt()?;
        let replies = self.connection.call_all(requests);
        let replies = replies.or_else(|error| check_interrupt().and(Err(error.into())))?;
        match replies.iter().find(|reply| is_error(reply)) {
            Some(error) => Err(self.refusal(error)),
            None => Ok(replies),
        }
    }

    /// Sends requests that free what would otherwise time out, so their outcome is ignored.
    pub(super) fn clean_up(&mut self, requests: &[socket::Request]) {
        if !requests.is_empty() {
            self.connection.try_once(requests);
        }
    }

    /// The longest payload that the node's `--value-bytes-max` allows in a request.
    pub(super) fn payload_bytes_max(&mut self) -> Result<usize, BackupError> {
        let empty = Request { operation: Operation::Part, id: 0, number: 0, payload: &[] };
        Ok(string_bytes_max(&mut self.connection)?.saturating_sub(empty.encode().len()))
    }

    /// Sends the same request to each of these slots.
    pub(super) fn call_slots(
        &mut self,
        slots: &[Slot],
        operation: (Operation, u64),
    ) -> Result<Vec<Vec<u8>>, BackupError> {
        let requests: Vec<_> = slots.iter().map(|it| self.request(*it, operation, &[])).collect();
        self.call_all(&requests)
    }

    pub(crate) fn call(&mut self, words: &[&[u8]]) -> Result<Vec<u8>, BackupError> {
        Ok(self.call_all(&[encode_command(words)])?.concat())
    }

    /// Sends one command; `None` if the user may not run it.
    pub(super) fn call_if_permitted(
        &mut self,
        words: &[&[u8]],
    ) -> Result<Option<Vec<u8>>, BackupError> {
        let reply = self.connection.call_all(&[encode_command(words)]);
        let reply = reply.or_else(|error| check_interrupt().and(Err(error.into())))?.concat();
        match ServerError::of_reply(&reply) {
            Some(ServerError::NoPermission { .. }) => Ok(None),
            Some(_) => Err(self.refusal(&reply)),
            None => Ok(Some(reply)),
        }
    }

    pub(crate) fn dump_libraries(&mut self) -> Result<Vec<u8>, BackupError> {
        let reply = self.call(&[b"FUNCTION", b"DUMP"])?;
        value::bulk(&reply).map(Vec::from).ok_or_else(|| BackupError::Malformed(self.name()))
    }

    /// The locator of the target.
    pub(super) fn locator(&mut self) -> Result<Locator, BackupError> {
        let reply = self.call(&[b"PICCOLO.RESTORE", LOCATOR_QUERY[0], LOCATOR_QUERY[1]])?;
        let locator = value::bulk(&reply).and_then(Locator::decode);
        locator.ok_or_else(|| BackupError::Malformed(self.name()))
    }

    /// The id of the source; `None` while the node is in no cluster.
    pub(super) fn cluster(&mut self) -> Result<Option<ClusterId>, BackupError> {
        let reply = self.call(&[b"PICCOLO.BACKUP", CLUSTER_QUERY[0], CLUSTER_QUERY[1]])?;
        let id = value::bulk(&reply).and_then(|it| it.try_into().ok());
        Ok(id.map(|it| ClusterId(u128::from_le_bytes(it))).filter(|it| *it != ClusterId::NONE))
    }

    /// The names and values of the settings that a backup holds.
    pub(super) fn query_settings(&mut self) -> Result<Vec<u8>, BackupError> {
        self.call(&[self.command(), SETTINGS_QUERY[0], SETTINGS_QUERY[1]])
    }

    /// Has the node make an attempt at a cut, and returns its reply.
    pub(super) fn coordinate_cut(
        &mut self,
        attempt: u64,
        plan: &CutPlan,
    ) -> Result<Vec<u8>, BackupError> {
        let payload = &plan.encode();
        let request = Request { operation: Operation::Hold, id: self.id, number: attempt, payload };
        self.call(&[b"PICCOLO.BACKUP", CUT_ARGUMENT, &request.encode()])
    }

    pub(super) fn record_time(&mut self, time: UnixMillis) -> Result<(), BackupError> {
        self.call_slots(&[Slot::default()], (Operation::RecordTime, time.0)).map(drop)
    }

    pub(super) fn report_recording(
        &mut self,
        stored_until: UnixMillis,
        report: &RecorderReport,
    ) -> Result<(), BackupError> {
        let operation = (Operation::RecordTime, stored_until.0);
        self.call_all(&[self.request(Slot::default(), operation, &report.encode())]).map(drop)
    }

    fn command(&self) -> &'static [u8] {
        match self.role {
            Role::Source => b"PICCOLO.BACKUP",
            Role::Target => b"PICCOLO.RESTORE",
        }
    }

    fn refusal(&self, reply: &[u8]) -> BackupError {
        let rules = match self.role {
            Role::Source => "%R~* +piccolo.backup +function|dump",
            Role::Target => "%W~* +piccolo.restore +function +config|get",
        };
        if is_unknown_command(reply) {
            BackupError::Unsupported(self.name())
        } else if let Some(ServerError::NoPermission { .. }) = ServerError::of_reply(reply) {
            let why = format!("{} (the user needs {rules})", status_or_error_text(reply));
            ImportError::Refused(self.name(), why).into()
        } else {
            self.connection.unexpected_reply_error(reply).into()
        }
    }
}
