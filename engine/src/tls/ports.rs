//! Counts the handshakes and clear-text connections of each port, and logs failed handshakes.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use piccolo_schema::time::Moment;
use piccolo_text::log_limiter::LogLimiter;

/// How many failed handshakes of links are remembered.
const LINK_ERRORS_MAX: usize = 256;
/// How long such a failure explains a link that is down. A link is retried every few seconds.
const LINK_ERROR_TTL: Duration = Duration::from_secs(10);

/// The ports that are counted apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Port {
    /// The client port and the cluster port.
    Client,
    /// Links in both directions.
    Peer,
    Admin,
}

impl Port {
    pub(crate) const ALL: [Self; 3] = [Self::Client, Self::Peer, Self::Admin];

    pub(crate) fn label(self) -> &'static str {
        ["client", "peer", "admin"][self as usize]
    }
}

/// Why a connection got no TLS session.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Failure<'a> {
    /// Clear text, where TLS is required.
    ClearText,
    TimedOut,
    /// Any other cause, with its explanation.
    Error(&'a str),
}

impl Failure<'_> {
    /// The metric's label of each kind of failure.
    pub(crate) const LABELS: [&'static str; 3] = ["clear_text", "timeout", "error"];

    fn index_and_explanation(&self) -> (usize, &str) {
        match self {
            Self::ClearText => (0, "the peer sent clear text; give it TLS, or see --tls-mode"),
            Self::TimedOut => (1, "the handshake timed out"),
            Self::Error(explanation) => (2, explanation),
        }
    }
}

/// The counters of one port.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) handshakes: AtomicU64,
    /// In the order of [`Failure::LABELS`].
    pub(crate) failures: [AtomicU64; 3],
    pub(crate) clear_text_opened: AtomicU64,
    pub(crate) clear_text_open: AtomicU64,
    log_limiters: Mutex<[LogLimiter; 3]>,
}

/// The counters of all ports.
#[derive(Debug, Default)]
pub(crate) struct PortCounters {
    ports: [Arc<Counters>; Port::ALL.len()],
    /// Oldest first.
    link_errors: Mutex<VecDeque<(SocketAddr, Moment, String)>>,
}

impl PortCounters {
    pub(crate) fn of(&self, port: Port) -> &Arc<Counters> {
        &self.ports[port as usize]
    }

    pub(crate) fn on_handshake(&self, port: Port) {
        self.of(port).handshakes.fetch_add(1, Relaxed);
    }

    pub(crate) fn on_clear_text(&self, port: Port) -> ClearTextConnection {
        let counters = Arc::clone(self.of(port));
        counters.clear_text_opened.fetch_add(1, Relaxed);
        counters.clear_text_open.fetch_add(1, Relaxed);
        ClearTextConnection(counters)
    }

    /// Why TLS has recently failed on a link that this node opened to `peer`.
    pub(crate) fn link_error(&self, peer: SocketAddr, now: Moment) -> Option<String> {
        let errors = self.link_errors.lock().unwrap_or_else(PoisonError::into_inner);
        let (_, at, why) = errors.iter().rfind(|(address, ..)| *address == peer)?;
        (now < *at + LINK_ERROR_TTL).then(|| why.clone())
    }

    /// Counts the failure, and logs each kind at most once a minute for each port.
    pub(crate) fn on_failure(&self, port: Port, peer: SocketAddr, why: Failure<'_>, now: Moment) {
        if let (Port::Peer, Failure::Error(why)) = (port, why) {
            let mut errors = self.link_errors.lock().unwrap_or_else(PoisonError::into_inner);
            if errors.len() == LINK_ERRORS_MAX {
                errors.pop_front();
            }
            errors.push_back((peer, now, why.to_owned()));
        }
        let (counters, (kind, why)) = (self.of(port), why.index_and_explanation());
        counters.failures[kind].fetch_add(1, Relaxed);
        let line = format_args!("TLS with {peer} failed on the {} port: {why}", port.label());
        if counters.log_limiters.lock().unwrap_or_else(PoisonError::into_inner)[kind].allow(now) {
            tracing::warn!("{line}");
        } else {
            tracing::debug!("{line}");
        }
    }
}

/// Counts as an open clear-text connection until it is dropped.
#[derive(Debug)]
pub(crate) struct ClearTextConnection(Arc<Counters>);

impl Drop for ClearTextConnection {
    fn drop(&mut self) {
        self.0.clear_text_open.fetch_sub(1, Relaxed);
    }
}
