//! Accepts TCP connections, and assigns each to a shard or refuses it.

use std::io::{self, Write};
use std::net::SocketAddr;

use mio::net::TcpStream;
use piccolo_core::shard::ListenerKind;
use piccolo_schema::kv::Reason;
use piccolo_schema::time::Moment;
use piccolo_text::log_limiter::LogLimiter;

use super::super::handoff::Handoff;
use super::super::listeners::{ConnectionKind, LISTENER_COUNT};
use super::super::refusal::encode_refusal;
use super::Reactor;

/// Maximum connections accepted per listener in one pass, so that gossip is not starved.
const ACCEPT_MAX: usize = 256;

/// When to call `accept` again after it failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Retry {
    /// No connection is pending, and an event will report the next one.
    OnEvent,
    /// Only this one attempt failed.
    AtOnce,
    /// Out of descriptors or memory; no event reports when they are available again.
    Later,
}

impl Reactor {
    /// Accepts the pending connections of all listeners.
    pub(super) fn accept(&mut self, now: Moment) {
        for index in 0..LISTENER_COUNT {
            for _ in 0..ACCEPT_MAX {
                let listener = &mut self.sockets.listeners[index];
                if !listener.may_have_pending {
                    break;
                }
                match listener.socket.accept() {
                    Ok((stream, address)) => match listener.kind {
                        ConnectionKind::Client(listener_kind) => {
                            self.admit_client(stream, address, listener_kind);
                        }
                        ConnectionKind::Peer => self.assign_to_next_shard(Handoff::Link(stream)),
                    },
                    Err(error) => {
                        let limiter = &mut self.accept_error_limiter;
                        let retry = Self::accept_failed(limiter, now, &error);
                        listener.may_have_pending = retry == Retry::AtOnce;
                        listener.needs_retry = retry == Retry::Later;
                        break;
                    }
                }
            }
        }
    }

    /// Assigns a connection to the next shard, round-robin. It stays there until it closes.
    fn assign_to_next_shard(&mut self, handoff: Handoff) {
        self.accepted += 1;
        let shard = (self.accepted % self.queues.shards.len() as u64) as usize;
        self.pending_handoffs[shard].push_back(handoff);
    }

    /// Decides when to retry after an `accept` error, and logs unexpected errors.
    fn accept_failed(limiter: &mut LogLimiter, now: Moment, error: &io::Error) -> Retry {
        match error.kind() {
            io::ErrorKind::WouldBlock => return Retry::OnEvent,
            io::ErrorKind::ConnectionAborted | io::ErrorKind::Interrupted => return Retry::AtOnce,
            _ => {}
        }
        if limiter.allow(now) {
            tracing::warn!("cannot accept a connection: {error} (see `ulimit -n`)");
        }
        Retry::Later
    }

    fn admit_client(
        &mut self,
        mut stream: TcpStream,
        address: SocketAddr,
        listener_kind: ListenerKind,
    ) {
        let refusal = match listener_kind {
            // Cluster clients connect lazily, possibly while this node still leads slots or can
            // redirect, so they are accepted during a drain. At the very end the connection is just
            // closed, which makes them reload the slot map; an error reply would reach the user.
            ListenerKind::Cluster if self.stop.is_some() => {
                self.counts.clients_refused_leaving += 1;
                return;
            }
            ListenerKind::Client if self.drain_until.is_some() || self.stop.is_some() => {
                self.counts.clients_refused_leaving += 1;
                Some((Reason::Leaving, "this node is leaving"))
            }
            _ if self.clients() >= self.clients_max
                || !self.sockets.fd_budget.has_room_for(&stream) =>
            {
                self.counts.clients_refused_full += 1;
                Some((Reason::Busy, "max number of clients reached"))
            }
            _ => None,
        };
        if let Some((reason, detail)) = refusal {
            let reply = encode_refusal(&stream, reason, detail);
            if !reply.is_empty() {
                // Best effort: the connection is closed either way.
                drop(stream.write(&reply));
            }
            return;
        }
        self.has_had_cluster_clients |= listener_kind == ListenerKind::Cluster;
        self.clients_accepted += 1;
        self.assign_to_next_shard(Handoff::Client(stream, address, listener_kind));
    }

    /// The number of client connections, including those that the shards have not counted yet.
    fn clients(&self) -> u64 {
        let counted = self.shared.iter().map(|shared| shared.accepted.get()).sum();
        self.connections() + self.clients_accepted.saturating_sub(counted)
    }
}
