//! One client of the load: a thread with one connection, and one request at a time.

use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use piccolo_cli::deadline::pause;
use piccolo_resp::client::{ServerError, Session, encode, error_text, split_code};
use piccolo_resp::value::{Token, tokens};
use piccolo_tls::blocking::Stream;
use piccolo_tls::rustls::ClientConfig;

use super::key::{Key, Value};
use super::{CLIENTS, KEY_PREFIX, KEYS, Load};
use crate::cli::dev::stopwatch::Stopwatch;

/// Longer than `--leader-wait`, so that only a node that does not run causes a timeout.
const TIMEOUT: Duration = Duration::from_secs(7);

/// The longest sleep, after which a client notices a new rate or a read-back.
const SLEEP_MAX: Duration = Duration::from_millis(50);

/// One in this many requests is a write.
const REQUESTS_PER_WRITE: u64 = 4;

pub(super) struct Client {
    /// Its position among the clients, which selects its keys and its node.
    number: usize,
    load: Load,
    tls: Option<Arc<ClientConfig>>,
    keys: Vec<Key>,
    connection: Option<(SocketAddr, Stream, Session)>,
    /// How many nodes it has given up on since the nodes last changed.
    nodes_skipped: usize,
    nodes_version: u64,
}

/// Why a request has no result.
struct Failure {
    /// The error code, or what happened to the connection.
    kind: String,
    may_have_executed: bool,
}

impl Client {
    pub(super) fn new(number: usize, load: Load, tls: Option<Arc<ClientConfig>>) -> Self {
        let keys = vec![Key::default(); KEYS / CLIENTS];
        Self { number, load, tls, keys, connection: None, nodes_skipped: 0, nodes_version: 0 }
    }

    pub(super) fn run(mut self) {
        let clock = Stopwatch::start();
        let mut last_due = Duration::ZERO;
        loop {
            let read_back = self.load.lock().read_backs.get(&self.number).copied();
            if let Some(address) = read_back {
                self.read_back(address);
            }
            let Some((interval, index, address)) = self.interval_and_node() else {
                self.connection = None;
                pause(SLEEP_MAX);
                continue;
            };
            let (due, now) = (last_due + interval, clock.elapsed());
            if due > now {
                pause(due.saturating_sub(now).min(SLEEP_MAX));
            } else {
                // A client makes up for a short delay, but sends no burst after an outage.
                last_due = due.max(now.saturating_sub(SLEEP_MAX));
                self.send_request(index, address);
            }
        }
    }

    /// The time between two requests, and the node's index and address; `None` without a load.
    fn interval_and_node(&mut self) -> Option<(Duration, usize, SocketAddr)> {
        let shared = self.load.lock();
        if self.nodes_version != shared.nodes_version {
            (self.nodes_version, self.nodes_skipped) = (shared.nodes_version, 0);
        }
        let at = (self.number + self.nodes_skipped).checked_rem(shared.nodes.len())?;
        let interval = Duration::from_secs(CLIENTS as u64).checked_div(shared.rate)?;
        Some((interval, shared.nodes[at].0, shared.nodes[at].1))
    }

    /// Reads or writes a random key, and records the outcome.
    fn send_request(&mut self, node_index: usize, address: SocketAddr) {
        let random = RandomState::new().hash_one(0);
        // Squaring makes a few keys popular, as in a real application.
        let fraction = (random >> 32) as f64 / 2_f64.powi(32);
        let at = (fraction * fraction * self.keys.len() as f64) as usize;
        let is_write = random.is_multiple_of(REQUESTS_PER_WRITE);
        let wait = Stopwatch::start();
        let lost = if is_write { self.write(address, at) } else { self.read(address, &[at]) };
        let mut shared = self.load.lock();
        let error = lost.as_ref().err().map(|failure| failure.kind.as_str());
        shared.tallies.entry(node_index).or_default().record(wait.elapsed(), error);
        shared.writes.acknowledged += u64::from(is_write && lost.is_ok());
        shared.writes.lost += lost.unwrap_or(0);
    }

    /// Reads every key that has an acknowledged write.
    fn read_back(&mut self, address: SocketAddr) {
        let written: Vec<_> =
            (0..self.keys.len()).filter(|at| self.keys[*at].is_written()).collect();
        let lost = if written.is_empty() { Ok(0) } else { self.read(address, &written) };
        let mut shared = self.load.lock();
        match lost {
            Ok(lost) => {
                shared.writes.lost += lost;
                shared.writes.keys_read_back += written.len();
            }
            Err(_) => shared.writes.keys_unreadable += written.len(),
        }
        shared.read_backs.remove(&self.number);
    }

    /// Returns the number of lost writes that the replaced value shows.
    fn write(&mut self, address: SocketAddr, at: usize) -> Result<u64, Failure> {
        let value = self.keys[at].next_value();
        let command = ["SET".into(), self.key_name(at), value.encode(), "GET".into()];
        match self.call(address, &command) {
            Ok(previous) => {
                let previous = previous.first().copied().unwrap_or_default();
                Ok(self.keys[at].on_acknowledged(value, previous))
            }
            Err(failure) => {
                if failure.may_have_executed {
                    self.keys[at].on_unknown(value);
                }
                Err(failure)
            }
        }
    }

    /// Returns the number of lost writes that the values of these keys show.
    fn read(&mut self, address: SocketAddr, keys: &[usize]) -> Result<u64, Failure> {
        let mut command = vec![if keys.len() == 1 { "GET" } else { "MGET" }.to_owned()];
        command.extend(keys.iter().map(|at| self.key_name(*at)));
        let values = self.call(address, &command)?;
        Ok(keys.iter().zip(values).map(|(at, value)| self.keys[*at].on_read(value)).sum())
    }

    fn key_name(&self, at: usize) -> String {
        format!("{KEY_PREFIX}{}", at * CLIENTS + self.number)
    }

    /// Returns the values in the reply. After a failed connection, the client tries the next node.
    fn call(&mut self, address: SocketAddr, command: &[String]) -> Result<Vec<Value>, Failure> {
        let reply = self.exchange(address, command).map_err(|error| {
            self.nodes_skipped += 1;
            let (kind, may_have_executed) = match error.kind() {
                ErrorKind::ConnectionRefused => ("refused", false),
                ErrorKind::WouldBlock | ErrorKind::TimedOut => ("timed out", true),
                _ => ("disconnected", true),
            };
            Failure { kind: kind.to_owned(), may_have_executed }
        })?;
        if let Some(text) = error_text(&reply) {
            let kind = String::from_utf8_lossy(split_code(text).0).into_owned();
            let may_have_executed = ServerError::of(text) == ServerError::OutcomeUnknown;
            return Err(Failure { kind, may_have_executed });
        }
        let values = tokens(&reply).filter_map(|token| match token {
            Token::Array(_) => None,
            Token::Bulk(bytes) => Some(Value::decode(bytes)),
            _ => Some(Value::default()),
        });
        Ok(values.collect())
    }

    /// Sends the command and returns its reply. The connection is kept only if that succeeds.
    fn exchange(&mut self, address: SocketAddr, command: &[String]) -> io::Result<Vec<u8>> {
        let (_, mut stream, mut session) = match self.connection.take() {
            Some(connection) if connection.0 == address => connection,
            _ => {
                let stream = Stream::open(&address.to_string(), self.tls.clone(), TIMEOUT)?;
                stream.set_timeout(TIMEOUT)?;
                (address, stream, Session::default())
            }
        };
        let mut request = Vec::new();
        encode(command, &mut request);
        stream.write_all(&request)?;
        let reply = session.receive(|buffer| stream.read(buffer))?.to_vec();
        self.connection = Some((address, stream, session));
        Ok(reply)
    }
}
