//! A connection that reconnects and retries on transient errors, so every request of an import must
//! be idempotent.

use std::borrow::Borrow;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use piccolo_resp::client::{Cause, Handshake, ServerError};
use piccolo_schema::identity::{Identity, Mismatch};
use piccolo_schema::ids::ClusterId;

use super::address::Address;
use super::socket::{Request, RespSocket, encode_command, is_error, status_or_error_text};
use crate::deadline::{Deadline, pause};
use crate::interrupt;
use crate::tls::is_tls_error;
use crate::transfer::error::{ImportError, Replaced};
use crate::transfer::progress::print_line;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// A RESP connection to a source or the target of an import, reopened after transient errors.
pub(crate) struct RetryingConnection {
    pub(crate) address: Address,
    /// Other nodes of the same cluster, which take turns after a failure.
    alternatives: VecDeque<Address>,
    /// `None` until connected, and after an I/O error, when replies may still be in flight.
    socket: Option<RespSocket>,
    /// The addresses at which the last connection has led to another cluster.
    foreign_addresses: BTreeMap<String, Mismatch>,
    /// The node of the expected cluster that last sent a transient error to the current
    /// requests, and that error.
    last_refusal: Option<(Address, String)>,
    /// The database that `socket` has selected.
    selected_database: u64,
    /// How many sockets it has opened. The server keeps some state only for one, such as tracking.
    pub(crate) socket_count: u64,
    /// Grows whenever a request may have been executed without a reply that says so.
    pub(crate) unknown_outcome_count: u64,
    /// Until the server has replied once, a failed connection is taken for a wrong address.
    has_server_ever_replied: bool,
    /// Whether a server that cannot be reached at first may still be starting.
    pub(crate) waits_for_start: bool,
    /// Whether `READONLY` is taken for a failover, after which the address leads to a new master.
    pub(crate) reconnects_if_read_only: bool,
    /// Allows [`RespSocket::detect_power_loss`].
    pub(crate) has_only_small_requests: bool,
    /// How long to keep retrying while no request gets through (`--wait`).
    timeout: Duration,
}

/// Why an attempt did not get all its replies.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) enum AttemptError {
    Socket(#[from] io::Error),
    /// An error reply that is worth a retry, such as `LOADING`; holds the text to show.
    Transient(String),
    Permanent(ImportError),
}

/// The state of the retries of some requests.
struct Retries {
    deadline: Deadline,
    has_printed: bool,
}

impl RetryingConnection {
    /// Connects lazily. Fails after `timeout` in which no command got through.
    pub(crate) fn new(address: Address, timeout: Duration) -> Self {
        Self::to_any(address.into_nodes().collect(), timeout)
    }

    /// As [`Self::new`], with failover between at least one address.
    pub(crate) fn to_any(mut alternatives: VecDeque<Address>, timeout: Duration) -> Self {
        let address = alternatives.pop_front().expect("there is an address");
        Self {
            address,
            alternatives,
            socket: None,
            foreign_addresses: BTreeMap::new(),
            last_refusal: None,
            selected_database: 0,
            socket_count: 0,
            unknown_outcome_count: 0,
            has_server_ever_replied: false,
            waits_for_start: false,
            reconnects_if_read_only: false,
            has_only_small_requests: false,
            timeout,
        }
    }

    /// Keeps this connection in the cluster of all others that have this `first_identity`.
    pub(crate) fn share_identity(&mut self, first_identity: &Arc<OnceLock<Identity>>) {
        for address in [&mut self.address].into_iter().chain(&mut self.alternatives) {
            address.first_identity = Arc::clone(first_identity);
        }
    }

    /// In a node, standard error belongs to the log.
    pub(crate) fn shows_progress(&self) -> bool {
        self.address.connector.is_none()
    }

    pub(crate) fn database(&self) -> u64 {
        self.address.database.unwrap_or(0)
    }

    /// As [`Self::new`], but a failure to connect is not taken for a wrong address.
    pub(crate) fn to_known_server(address: Address, timeout: Duration) -> Self {
        Self { has_server_ever_replied: true, ..Self::new(address, timeout) }
    }

    /// An open socket, for requests that must not be retried.
    pub(crate) fn into_socket(mut self) -> Result<RespSocket, ImportError> {
        self.call(&[b"PING"])?;
        Ok(self.socket.expect("it has just received a reply"))
    }

    /// Selects the database for the following commands.
    pub(crate) fn select(&mut self, database: u64) {
        if database != self.database() {
            self.address.database = Some(database);
        }
    }

    /// Sends one command, with retries, and returns its raw RESP reply, which may be a permanent
    /// error.
    pub(crate) fn call(&mut self, words: &[&[u8]]) -> Result<Vec<u8>, ImportError> {
        Ok(self.call_all(&[encode_command(words)])?.concat())
    }

    /// Pipelines the requests, with retries. Returns the replies in order, including permanent
    /// errors.
    pub(crate) fn call_all(&mut self, requests: &[Request]) -> Result<Vec<Vec<u8>>, ImportError> {
        let mut replies = vec![Vec::new(); requests.len()];
        self.pipeline(requests, |at, reply| replies[at] = reply.to_vec())?;
        Ok(replies)
    }

    /// Pipelines the requests, and gives `each` the index and the reply of every one, once, in any
    /// order. Retries after I/O errors and transient errors, until the timeout passes without
    /// progress.
    pub(crate) fn pipeline(
        &mut self,
        requests: &[impl Borrow<Request>],
        mut each: impl FnMut(usize, &[u8]),
    ) -> Result<(), ImportError> {
        let mut pending: VecDeque<usize> = (0..requests.len()).collect();
        let mut retries = self.begin_retries();
        loop {
            let before = pending.len();
            let Err(failure) = self.try_each_address(requests, &mut pending, &mut each) else {
                return Ok(());
            };
            if pending.len() < before {
                retries.deadline = Deadline::after(self.timeout);
            }
            self.pause_before_retry(failure, &mut retries)?;
        }
    }

    /// Repeats `attempt` as a whole, for requests that depend on the state of one socket.
    pub(crate) fn retry(
        &mut self,
        mut attempt: impl FnMut(&mut Self) -> Result<(), AttemptError>,
    ) -> Result<(), ImportError> {
        let mut retries = self.begin_retries();
        while let Err(failure) = attempt(self) {
            self.pause_before_retry(failure, &mut retries)?;
        }
        Ok(())
    }

    /// As [`Self::call_all`] without retries. If it succeeds, the next call uses the same socket.
    pub(crate) fn try_all(&mut self, requests: &[Request]) -> Result<Vec<Vec<u8>>, AttemptError> {
        let mut replies = vec![Vec::new(); requests.len()];
        let mut store = |at: usize, reply: &[u8]| replies[at] = reply.to_vec();
        self.try_pending_requests(requests, &mut (0..requests.len()).collect(), &mut store)?;
        Ok(replies)
    }

    fn begin_retries(&mut self) -> Retries {
        self.last_refusal = None;
        Retries { deadline: Deadline::after(self.timeout), has_printed: false }
    }

    /// Fails if `failure` is permanent, or the time is up.
    fn pause_before_retry(
        &self,
        failure: AttemptError,
        retries: &mut Retries,
    ) -> Result<(), ImportError> {
        let (reason, seconds) = (self.retry_reason(failure)?, self.timeout.as_secs());
        if retries.deadline.remaining().is_none() || interrupt::is_requested() {
            return Err(self.timeout_error(reason));
        }
        if self.shows_progress() && !std::mem::replace(&mut retries.has_printed, true) {
            print_line(&format!("waiting up to {seconds} s for {}: {reason}", self.address));
        }
        pause(RETRY_INTERVAL);
        Ok(())
    }

    /// Never names an address of another cluster as the server, since advice may refer to it.
    fn timeout_error(&self, reason: String) -> ImportError {
        let gave_up =
            |at: &Address, why| ImportError::GaveUp(at.to_string(), why, self.timeout.as_secs());
        let Some((foreign, mismatch)) = self.foreign_addresses.first_key_value() else {
            return gave_up(&self.address, reason);
        };
        let is_own = |it: &Address| !self.foreign_addresses.contains_key(&it.host_and_port);
        let refusal = self.last_refusal.as_ref().filter(|(address, _)| is_own(address));
        let mut addresses = [&self.address].into_iter().chain(&self.alternatives);
        match (refusal, addresses.find(|it| is_own(it))) {
            (Some((own, why)), _) => gave_up(own, format!("{why} ({foreign} {mismatch})")),
            (None, Some(own)) if interrupt::is_requested() => {
                gave_up(own, format!("it does not answer ({foreign} {mismatch})"))
            }
            // A recreated cluster may have only some of the addresses.
            (None, _) => replaced_error(foreign, mismatch),
        }
    }

    /// Pipelines the requests without retries, and ignores the outcome.
    pub(crate) fn try_once(&mut self, requests: &[Request]) {
        let mut pending = (0..requests.len()).collect();
        drop(self.try_pending_requests(requests, &mut pending, &mut |_, _| {}));
    }

    /// The error for an unexpected reply.
    pub(crate) fn unexpected_reply_error(&self, reply: &[u8]) -> ImportError {
        let server = self.address.to_string();
        match ServerError::of_reply(reply) {
            Some(ServerError::NoAuth) => self
                .address
                .unusable_error("requires a password: write redis://:PASSWORD@HOST:PORT"),
            Some(ServerError::Moved | ServerError::Ask) => {
                ImportError::Changed(server, "migrated slots")
            }
            Some(_) => ImportError::Refused(server, status_or_error_text(reply)),
            None => ImportError::NotRedis(server),
        }
    }

    /// Makes an attempt at each address, until one gets all replies or a permanent error. Names are
    /// resolved at each connection.
    fn try_each_address(
        &mut self,
        requests: &[impl Borrow<Request>],
        pending: &mut VecDeque<usize>,
        each: &mut impl FnMut(usize, &[u8]),
    ) -> Result<(), AttemptError> {
        for _ in 0..self.alternatives.len() {
            match self.try_pending_requests(requests, pending, each) {
                Err(AttemptError::Socket(_) | AttemptError::Transient(_))
                    if !interrupt::is_requested() => {}
                outcome => return outcome,
            }
            self.alternatives[0].database = self.address.database;
            std::mem::swap(&mut self.address, &mut self.alternatives[0]);
            self.alternatives.rotate_left(1);
            self.socket = None;
        }
        self.try_pending_requests(requests, pending, each)
    }

    /// One attempt: connects if needed, sends the `pending` requests, and passes their replies to
    /// `each`. Requests that got a transient error or no reply stay in `pending`.
    fn try_pending_requests(
        &mut self,
        requests: &[impl Borrow<Request>],
        pending: &mut VecDeque<usize>,
        each: &mut impl FnMut(usize, &[u8]),
    ) -> Result<(), AttemptError> {
        let mut socket = self.socket.take().map_or_else(|| self.connect(), Ok)?;
        if self.selected_database != self.database() {
            socket.send([&encode_command(&[b"SELECT", self.database().to_string().as_bytes()])])?;
            let reply = socket.receive()?;
            if is_error(reply) {
                let permanent = || AttemptError::Permanent(self.unexpected_reply_error(reply));
                let failure = transient_error(reply).unwrap_or_else(permanent);
                self.last_refusal = Some((self.address.clone(), failure.to_string()));
                return Err(failure);
            }
            self.selected_database = self.database();
        }
        // It is taken back once all replies have arrived.
        self.unknown_outcome_count += 1;
        socket.send(pending.iter().map(|at| requests[*at].borrow()))?;
        let mut outcome = Ok(());
        for _ in 0..pending.len() {
            let reply = &*socket.receive_result(requests[pending[0]].borrow())?;
            self.has_server_ever_replied = true;
            if self.reconnects_if_read_only
                && ServerError::of_reply(reply) == Some(ServerError::ReadOnly)
            {
                return Err(AttemptError::Transient(status_or_error_text(reply)));
            }
            if let Some(failure) = transient_error(reply) {
                if outcome.is_ok() {
                    self.last_refusal = Some((self.address.clone(), failure.to_string()));
                }
                let is_unknown = ServerError::of_reply(reply) == Some(ServerError::OutcomeUnknown);
                self.unknown_outcome_count += u64::from(is_unknown);
                outcome = Err(failure);
                pending.rotate_left(1);
            } else if let Some(at) = pending.pop_front() {
                each(at, reply);
            }
        }
        self.unknown_outcome_count -= 1;
        self.socket = Some(socket);
        outcome
    }

    /// Opens a socket, sends AUTH if there are credentials, and checks the server's cluster.
    fn connect(&mut self) -> Result<RespSocket, AttemptError> {
        let was_foreign = self.foreign_addresses.remove(&self.address.host_and_port).is_some();
        let mut socket = RespSocket::connect(&self.address)?;
        (self.selected_database, self.socket_count) = (0, self.socket_count + 1);
        if self.has_only_small_requests {
            socket.detect_power_loss()?;
        }
        if !self.alternatives.is_empty() {
            socket.probe_when_silent(&self.address)?;
        }
        if let Some(reply) = socket.set_up(&Handshake::auth(&self.address.credentials))? {
            let why = describe_auth_error(&reply);
            // The server's message may repeat the password.
            return Err(if self.may_be_foreign() || is_transient(&reply) {
                AttemptError::Transient(format!("it {why}"))
            } else {
                AttemptError::Permanent(self.address.unusable_error(why))
            });
        }
        match self.check_cluster(&mut socket)? {
            Ok(()) => Ok(socket),
            Err(mismatch @ Mismatch::NoCluster) => {
                Err(AttemptError::Transient(format!("it {mismatch}")))
            }
            Err(mismatch) => Err(self.on_foreign_address(&mismatch, was_foreign)),
        }
    }

    /// Whether a server that refuses this client may belong to another cluster: some server has
    /// accepted the client, and other addresses are left.
    fn may_be_foreign(&self) -> bool {
        !self.alternatives.is_empty() && self.address.first_identity.get().is_some()
    }

    /// Compares the server with the first one. Only Piccolo has an id to compare.
    fn check_cluster(
        &mut self,
        socket: &mut RespSocket,
    ) -> Result<Result<(), Mismatch>, AttemptError> {
        let Address { first_identity, identity_query, connector, .. } = &self.address;
        if connector.is_some() || first_identity.get() == Some(&Identity::OtherServer) {
            return Ok(Ok(()));
        }
        let identity = identity_query.run(|query| {
            socket.send([query]).and_then(|()| socket.receive().map(<[u8]>::to_vec))
        })?;
        self.has_server_ever_replied = true;
        let identity = identity.map_err(|why| {
            let why = String::from_utf8_lossy(&why).into_owned();
            if ServerError::of(&why) == ServerError::Denied && !self.may_be_foreign() {
                AttemptError::Permanent(ImportError::Refused(self.address.to_string(), why))
            } else {
                AttemptError::Transient(why)
            }
        })?;
        Ok(match identity {
            Identity::Unknown => Ok(()),
            Identity::Node { cluster: ClusterId::NONE, .. } => Err(Mismatch::NoCluster),
            _ => match first_identity.get_or_init(|| identity.clone()) {
                Identity::Node { cluster, .. } => identity.check(*cluster, None).map(drop),
                _ => Ok(()),
            },
        })
    }

    /// The error is permanent once no other address is left.
    fn on_foreign_address(&mut self, mismatch: &Mismatch, was_foreign: bool) -> AttemptError {
        self.foreign_addresses.insert(self.address.host_and_port.clone(), mismatch.clone());
        let is_foreign = |it: &Address| self.foreign_addresses.contains_key(&it.host_and_port);
        if self.alternatives.iter().all(is_foreign) {
            return AttemptError::Permanent(replaced_error(&self.address.to_string(), mismatch));
        }
        if !was_foreign {
            print_line(&format!("warning: not using {}, which {mismatch}", self.address));
        }
        AttemptError::Transient(format!("it {mismatch}"))
    }

    /// The text to show if `failure` can be retried, or else the error that ends the import. An I/O
    /// error is retried only if the server has replied before, and never after invalid data.
    fn retry_reason(&self, failure: AttemptError) -> Result<String, ImportError> {
        let error = match failure {
            AttemptError::Socket(error) => error,
            AttemptError::Transient(reason) => return Ok(reason),
            AttemptError::Permanent(error) => return Err(error),
        };
        // A proxy accepts connections, and closes them while its servers are starting.
        let is_starting = self.waits_for_start && !is_tls_error(&error);
        match (error.kind(), self.has_server_ever_replied || is_starting) {
            (ErrorKind::InvalidData, _) | (_, false) if is_tls_error(&error) => {
                Err(ImportError::Unreachable(self.address.to_string(), error))
            }
            (ErrorKind::InvalidData, _)
            | (
                ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::WouldBlock,
                false,
            ) => Err(ImportError::NotRedis(self.address.to_string())),
            (_, false) => Err(ImportError::Unreachable(self.address.to_string(), error)),
            (ErrorKind::UnexpectedEof, true) => Ok("it closed the connection".to_owned()),
            (ErrorKind::WouldBlock, true) => Ok("it does not answer".to_owned()),
            (_, true) => Ok(error.to_string()),
        }
    }
}

fn replaced_error(address: &str, mismatch: &Mismatch) -> ImportError {
    ImportError::Unreachable(address.to_owned(), io::Error::other(Replaced(mismatch.clone())))
}

pub(crate) fn is_transient(reply: &[u8]) -> bool {
    transient_error(reply).is_some()
}

/// `Transient`, with a text for the user, if `reply` is an error that goes away by itself, or when
/// the operator frees space.
fn transient_error(reply: &[u8]) -> Option<AttemptError> {
    use ServerError::{Busy, ClusterDown, Disk, Loading, MasterDown, OutOfMemory, TryAgain};
    Some(AttemptError::Transient(match ServerError::of_reply(reply)? {
        OutOfMemory { has_advice: false } => {
            status_or_error_text(reply)
                + " (it is full: raise its maxmemory; for Piccolo, raise --max-memory or add nodes)"
        }
        // The server's message advises against retrying the write, which is harmless here.
        ServerError::OutcomeUnknown => "one of its nodes did not answer a write".to_owned(),
        Busy
        | ClusterDown
        | Disk
        | Loading
        | MasterDown
        | OutOfMemory { .. }
        | TryAgain
        | ServerError::Generic(Cause::TooManyClients) => status_or_error_text(reply),
        _ => return None,
    }))
}

/// Describes an `AUTH` error in our own words: the server's message may repeat the password.
fn describe_auth_error(reply: &[u8]) -> &'static str {
    match ServerError::of_reply(reply) {
        Some(ServerError::WrongPassword) => "does not accept this user and password",
        Some(ServerError::Generic(Cause::TooManyClients)) => "has too many clients",
        Some(ServerError::Generic(Cause::RequiresTls)) => "requires TLS: write rediss://",
        Some(ServerError::Generic(Cause::UnknownCommand)) => "has renamed or disabled AUTH",
        _ if is_transient(reply) => "cannot check passwords yet",
        _ => "does not accept the password: is it wrong, or is none needed?",
    }
}
