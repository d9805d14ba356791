//! Accepts connections, and assigns each to a shard or refuses it.

use std::io::{self, ErrorKind, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use piccolo_core::interface::ClusterView;
use piccolo_core::shard::{ListenerKind, SharedCounters};
use piccolo_core::stats::client_limits::ClientLimit;
use piccolo_schema::kv::{self, PREFACE, Reason, Refusal};
use piccolo_schema::time::Moment;
use piccolo_text::log_limiter::LogLimiter;

use super::shutdown::Shutdown;
use super::tls_refusals::TlsRefusals;
use crate::io::fd_budget::FdBudget;
use crate::io::handoff::{ReactorQueues, ReactorToShardMessage};
use crate::io::listeners::{ConnectionKind, Listener};

/// Maximum connections accepted per listener in one pass, so that gossip is not starved.
const ACCEPTS_PER_PASS_MAX: usize = 256;

/// A shard whose script has run this long gets no new clients, so that they can send SCRIPT KILL.
const BLOCKING_SCRIPT_TIME_MIN: Duration = Duration::from_millis(10);

/// The listeners of the client, cluster, peer and Sentinel ports, and the admission of clients.
#[derive(Debug)]
pub(super) struct Acceptor {
    listeners: Vec<Listener>,
    /// For each listener: whether connections may be waiting, or `accept` must be retried.
    readiness: Vec<Readiness>,
    fd_budget: FdBudget,
    shard_counters: Arc<[SharedCounters]>,
    /// Clients admitted since the start, including those that have disconnected.
    clients_accepted: u64,
    /// Whether a client was ever admitted on the Redis Cluster port.
    has_had_cluster_clients: bool,
    accept_error_log_limiter: LogLimiter,
    /// `None` if the node has no certificate.
    tls_refusals: Option<TlsRefusals>,
    pub(super) refusals: RefusedClientCounts,
}

/// The number of refused clients, by cause.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RefusedClientCounts {
    /// Clients refused at `--clients-max`, or for lack of file descriptors.
    pub(super) refused_at_connection_limit: u64,
    /// Clients refused because the node was stopping or about to exit.
    pub(super) refused_while_leaving: u64,
}

/// What is known about a listener, whose events are edge-triggered.
#[derive(Clone, Copy, Debug, Default)]
struct Readiness {
    may_have_pending: bool,
    /// `accept` lacked descriptors or memory. No event reports when they are available again.
    needs_retry: bool,
}

impl Acceptor {
    pub(super) fn new(
        listeners: Vec<Listener>,
        fd_budget: FdBudget,
        shard_counters: Arc<[SharedCounters]>,
        tls_refusals: Option<TlsRefusals>,
    ) -> Self {
        Self {
            readiness: vec![Readiness::default(); listeners.len()],
            listeners,
            fd_budget,
            shard_counters,
            clients_accepted: 0,
            has_had_cluster_clients: false,
            accept_error_log_limiter: LogLimiter::default(),
            tls_refusals,
            refusals: RefusedClientCounts::default(),
        }
    }

    /// Registers each listener with its index as the token.
    pub(super) fn register(&mut self, registry: &Registry) -> io::Result<()> {
        self.listeners.iter_mut().enumerate().try_for_each(|(index, listener)| {
            registry.register(listener.source(), Token(index), Interest::READABLE)
        })
    }

    /// Records an event. Ignores a token that is not a listener's.
    pub(super) fn on_event(&mut self, Token(index): Token) {
        if let Some(readiness) = self.readiness.get_mut(index) {
            readiness.may_have_pending = true;
        }
    }

    /// Warns if the members' links leave too few descriptors for clients.
    pub(super) fn count_links(&mut self, view: &ClusterView) {
        let links = view.link_count(self.shard_counters.len() as u16);
        let clients_max = self.shard_counters[0].client_limits.clients_max.get();
        if let Some(warning) = self.fd_budget.set_link_count(links, clients_max) {
            tracing::warn!("{warning}");
        }
    }

    /// Whether no connection waits to be accepted.
    pub(super) fn is_idle(&self) -> bool {
        self.readiness.iter().all(|readiness| !readiness.may_have_pending)
    }

    /// Makes the next pass retry the listeners that lacked descriptors or memory.
    pub(super) fn retry_failed_listeners(&mut self) {
        for readiness in &mut self.readiness {
            readiness.may_have_pending |= std::mem::take(&mut readiness.needs_retry);
        }
    }

    /// The number of client connections, as last published by the shards.
    pub(super) fn published_client_count(&self) -> u64 {
        self.shard_counters.iter().map(|shared| shared.connections.get()).sum()
    }

    /// An upper bound on the number of clients of the cluster port: 0 if it never had one, else the
    /// number of clients of all ports.
    pub(super) fn cluster_port_clients_bound(&self) -> u64 {
        if self.has_had_cluster_clients { self.published_client_count() } else { 0 }
    }

    /// Accepts up to `ACCEPTS_PER_PASS_MAX` connections per listener, and assigns them to shards.
    /// Clients may be refused; peer links never are.
    pub(super) fn accept(&mut self, now: Moment, shutdown: &Shutdown, shards: &mut ReactorQueues) {
        for index in 0..self.listeners.len() {
            for _ in 0..ACCEPTS_PER_PASS_MAX {
                if !self.readiness[index].may_have_pending {
                    break;
                }
                let kind = self.listeners[index].kind.clone();
                let (mut stream, address) = match self.listeners[index].accept() {
                    Ok(accepted) => accepted,
                    Err(error) => {
                        self.readiness[index] = self.readiness_after_accept_error(now, &error);
                        break;
                    }
                };
                let client_port = match kind {
                    ConnectionKind::Client(port) => Some(port),
                    ConnectionKind::ClearTextClient
                    | ConnectionKind::UnixClient { .. }
                    | ConnectionKind::SentinelClient => Some(ListenerKind::Client),
                    ConnectionKind::Peer => None,
                };
                if let Some(port) = client_port {
                    let Some(admitted) = self.admit(stream, address, port, shutdown) else {
                        continue;
                    };
                    stream = admitted;
                    shards.skip_blocked_shards(|shard| self.is_blocked_by_script(shard));
                }
                shards.assign_to_next_shard(ReactorToShardMessage::Accepted(stream, address, kind));
            }
        }
    }

    fn is_blocked_by_script(&self, shard: usize) -> bool {
        self.shard_counters[shard].scripts.running_for(BLOCKING_SCRIPT_TIME_MIN).is_some()
    }

    /// Decides when to retry after an `accept` error, and logs unexpected errors.
    fn readiness_after_accept_error(&mut self, now: Moment, error: &io::Error) -> Readiness {
        match error.kind() {
            ErrorKind::WouldBlock => Readiness::default(),
            ErrorKind::ConnectionAborted | ErrorKind::Interrupted => {
                Readiness { may_have_pending: true, needs_retry: false }
            }
            _ => {
                if self.accept_error_log_limiter.allow(now) {
                    tracing::warn!("cannot accept a connection: {error} (see `ulimit -n`)");
                }
                Readiness { may_have_pending: false, needs_retry: true }
            }
        }
    }

    /// Counts the client as admitted or refused, and returns its stream if admitted. It is refused
    /// at the connection or descriptor limit, and during shutdown: on the cluster port only once
    /// the drain is over. A refusal is sent where one is due.
    fn admit(
        &mut self,
        stream: TcpStream,
        address: SocketAddr,
        kind: ListenerKind,
        shutdown: &Shutdown,
    ) -> Option<TcpStream> {
        let limits = &self.shard_counters[0].client_limits;
        match kind {
            // Cluster clients connect lazily, possibly while this node still leads slots or can
            // redirect, so they are accepted during a drain. At the very end the connection is just
            // closed, which makes them reload the slot map; an error reply would reach the user.
            ListenerKind::Cluster if shutdown.is_exiting() => {
                self.refusals.refused_while_leaving += 1;
            }
            ListenerKind::Client if shutdown.is_requested() || shutdown.is_exiting() => {
                self.refusals.refused_while_leaving += 1;
                refuse(&stream, Reason::Leaving, "this node is leaving");
            }
            _ if self.current_client_count() >= limits.clients_max.get()
                || !self.fd_budget.has_room_for(&stream) =>
            {
                self.refusals.refused_at_connection_limit += 1;
                limits.record(ClientLimit::Connections, || address.to_string());
                let detail = "max number of clients reached";
                match &self.tls_refusals {
                    Some(refusals) => {
                        let reply = encode_refusal(&stream, Reason::Busy, detail);
                        refusals.refuse(stream.into(), reply);
                    }
                    None => refuse(&stream, Reason::Busy, detail),
                }
            }
            _ => {
                self.has_had_cluster_clients |= kind == ListenerKind::Cluster;
                self.clients_accepted += 1;
                return Some(stream);
            }
        }
        None
    }

    /// The number of client connections, including those that the shards have not counted yet.
    fn current_client_count(&self) -> u64 {
        let counted = self.shard_counters.iter().map(|shared| shared.accepted.get()).sum();
        self.published_client_count() + self.clients_accepted.saturating_sub(counted)
    }
}

/// Writes the refusal, if one is due, and ignores errors. The caller closes the connection.
fn refuse(mut stream: &TcpStream, reason: Reason, detail: &str) {
    let reply = encode_refusal(stream, reason, detail);
    if !reply.is_empty() {
        // Best effort: the connection is closed either way.
        drop(stream.write(&reply));
    }
}

/// Encodes the reply to a refused client. A client that has not sent the native preface gets RESP,
/// which native clients also understand before the greeting. If the node is leaving, such a client
/// gets no reply: on a closed connection it reconnects, to this node or the next, whereas an error
/// reply would reach the user.
fn encode_refusal(stream: &TcpStream, reason: Reason, detail: &str) -> Vec<u8> {
    let mut first = [0];
    if matches!(stream.peek(&mut first), Ok(1)) && first[0] == PREFACE[0] {
        let mut reply = Vec::new();
        kv::write_refusal(&Refusal { reason, detail }, &mut reply);
        return reply;
    }
    if reason == Reason::Leaving {
        return Vec::new();
    }
    format!("-ERR {detail}\r\n").into_bytes()
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream as StdTcpStream};

    use piccolo_schema::kv::Item;

    use super::*;

    /// The reply to a client that has sent `first`.
    fn reply_to(first: &[u8], reason: Reason) -> Vec<u8> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = StdTcpStream::connect(listener.local_addr().unwrap()).unwrap();
        client.write_all(first).unwrap();
        let (stream, _) = listener.accept().unwrap();
        if !first.is_empty() {
            // Wait until the bytes have arrived.
            stream.peek(&mut [0]).unwrap();
        }
        stream.set_nonblocking(true).unwrap();
        encode_refusal(&TcpStream::from_std(stream), reason, "why")
    }

    #[test]
    fn a_client_that_sent_the_preface_gets_a_native_refusal() {
        let reply = reply_to(&PREFACE, Reason::Leaving);
        let mut reasons = Vec::new();
        kv::read(&reply, |item| match item {
            Item::Refuse(refusal) => reasons.push(refusal.reason),
            other => panic!("{other:?}"),
        })
        .unwrap();
        assert_eq!(reasons, [Reason::Leaving]);
    }

    #[test]
    fn other_clients_get_a_resp_error_or_a_closed_connection() {
        for first in [&b""[..], b"*1\r\n"] {
            assert_eq!(reply_to(first, Reason::Busy), b"-ERR why\r\n");
            assert_eq!(reply_to(first, Reason::Leaving), b"");
        }
    }
}
