//! The start of a connection: tells TLS from clear text, and runs the handshake within its limits.
//!
//! The shard knows a connection from its start, so `--clients-max` and the limit on unauthenticated
//! links bound the number of handshakes.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use piccolo_core::shard::ConnectionId;
use piccolo_schema::time::Moment;
use piccolo_tls::session::Session;
use piccolo_tls::{
    CertificateUser, HANDSHAKE_TIMEOUT, explain, peer_common_name, rustls, starts_tls,
};

use super::socket::{Layer, Socket};
use super::tcp::ReadResult;
use super::tls_stream::TlsStream;
use crate::io::clock::Clock;
use crate::tls::{Failure, NodeTls};

/// The time per turn after which further handshakes wait. Clients and links each have this much, so
/// that many new clients delay neither requests nor new links.
const TIME_PER_TURN_MAX: Duration = Duration::from_millis(1);

/// The interval at which unfinished handshakes are checked for their timeout.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Native clients also understand a RESP error before the greeting.
const TLS_REQUIRED_REPLY: &[u8] = b"-ERR this port requires TLS: use rediss:// or --tls\r\n";
const NO_TLS_REPLY: &[u8] = b"-ERR this port has no TLS\r\n";

/// The state of a connection after a step of its handshake.
#[derive(Debug)]
pub(super) enum Progress {
    Pending,
    /// Data can flow, from the user that the client's certificate names, if any.
    Done {
        user: Option<String>,
    },
    /// The connection must be closed. The cause is logged.
    Failed,
}

/// The handshakes of one shard's thread.
#[derive(Debug)]
pub(super) struct Handshakes {
    tls: Arc<NodeTls>,
    clock: Clock,
    /// The time that the handshakes of clients and of links have taken in this turn.
    time_used: [Duration; 2],
    /// When [`Self::sweep`] is due.
    pub(super) sweep_at: Moment,
}

impl Handshakes {
    pub(super) fn new(tls: Arc<NodeTls>, clock: Clock) -> Self {
        Self { tls, clock, time_used: Default::default(), sweep_at: Moment::NEVER }
    }

    #[inline]
    pub(super) fn start_turn(&mut self) {
        self.time_used = Default::default();
    }

    /// Starts the timeout of a new connection. Where clear text is accepted, a client may stay
    /// silent, so its timeout starts with its first byte. A refusal waits for that byte only if it
    /// is likely to start TLS.
    pub(super) fn on_opened(&mut self, socket: &mut Socket, is_refused: bool) {
        if !self.accepts_clear_text(socket) {
            self.start_timeout(socket);
        } else if is_refused && (socket.is_exempt_from_tls || self.tls.current().is_none()) {
            self.use_clear_text(socket);
        }
    }

    /// Chooses TLS or clear text for a link that this node has opened.
    #[cold]
    pub(super) fn on_connected(&mut self, socket: &mut Socket) -> Progress {
        let Some(configs) = self.tls.current().filter(|_| self.tls.mode.connects_with_tls()) else {
            return self.use_clear_text(socket);
        };
        let (config, name) = (Arc::clone(&configs.links.outbound), socket.remote.ip().into());
        self.use_tls(socket, TlsStream::new(|hello| Session::client(config, name, hello)))
    }

    /// Handles the input of a connection that carries no data yet.
    pub(super) fn advance(&mut self, socket: &mut Socket, scratch: &mut [u8]) -> Progress {
        let Layer::Handshaking(stream) = &mut socket.layer else {
            return self.detect(socket, scratch);
        };
        let time_used = &mut self.time_used[usize::from(socket.is_peer_link)];
        if *time_used >= TIME_PER_TURN_MAX {
            return Progress::Pending;
        }
        let started_at = self.clock.now().moment;
        // Data that follows the handshake waits in the stream until the user is known.
        let result = stream.read(&mut socket.tcp, &mut [], scratch);
        *time_used += self.clock.now().moment.since(started_at);
        if matches!(result, ReadResult::Eof | ReadResult::Failed) {
            let closed = || "the peer closed the connection in the handshake; see its log".into();
            let why = stream.session.error().map_or_else(closed, explain);
            return self.fail(socket, Failure::Error(&why));
        }
        if stream.session.state().is_handshaking() {
            return Progress::Pending;
        }
        let names_user =
            !socket.is_peer_link && self.tls.certificate_user == CertificateUser::CommonName;
        let user = names_user.then(|| peer_common_name(stream.session.state())).flatten();
        self.tls.counters.on_handshake(socket.port());
        socket.finish_handshake();
        Progress::Done { user }
    }

    /// Logs the TLS error, if any, of a failed connection. In TLS 1.3, a peer refuses this node's
    /// certificate only after this side's handshake.
    #[cold]
    pub(super) fn on_read_failed(&self, socket: &Socket) {
        if let Layer::Tls(stream) = &socket.layer
            && let Some(error) = stream.session.error()
        {
            self.fail(socket, Failure::Error(&explain(error)));
        }
    }

    /// Returns the connections whose handshake has timed out, for the caller to close.
    #[cold]
    pub(super) fn sweep(&mut self, sockets: &[Option<Socket>], now: Moment) -> Vec<ConnectionId> {
        self.sweep_at = Moment::NEVER;
        let mut overdue = Vec::new();
        for socket in sockets.iter().flatten() {
            if socket.handshake_deadline <= now {
                self.fail(socket, Failure::TimedOut);
                overdue.push(socket.id);
            } else if socket.handshake_deadline != Moment::NEVER {
                self.sweep_at = now + SWEEP_INTERVAL;
            }
        }
        overdue
    }

    /// Chooses TLS or clear text by the first byte. No command, preface or hello starts like TLS.
    fn detect(&mut self, socket: &mut Socket, scratch: &mut [u8]) -> Progress {
        let mut first = [0];
        match socket.tcp.stream.peek(&mut first) {
            Ok(1) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                socket.tcp.readable = false;
                return Progress::Pending;
            }
            // A TCP health check is not worth a log line.
            _ => return Progress::Failed,
        }
        let (reply, why) = match starts_tls(first[0]).then(|| self.tls.current()) {
            Some(Some(configs)) => {
                let config =
                    if socket.is_peer_link { &configs.links.inbound } else { &configs.clients };
                return self.use_tls(socket, TlsStream::new(|_| Session::server(config.clone())));
            }
            Some(None) => (NO_TLS_REPLY, Failure::Error("this node has no --tls-cert")),
            None if self.accepts_clear_text(socket) => return self.use_clear_text(socket),
            None if socket.is_peer_link => (&b""[..], Failure::ClearText),
            None => (TLS_REQUIRED_REPLY, Failure::ClearText),
        };
        // Closing with unread input would reset the connection.
        socket.tcp.read(scratch);
        socket.tcp.write(reply);
        self.fail(socket, why)
    }

    fn accepts_clear_text(&self, socket: &Socket) -> bool {
        socket.is_exempt_from_tls || self.tls.accepts_clear_text()
    }

    fn use_clear_text(&self, socket: &mut Socket) -> Progress {
        socket.layer = Layer::Clear { _counted: self.tls.counters.on_clear_text(socket.port()) };
        Progress::Done { user: None }
    }

    fn use_tls(
        &mut self,
        socket: &mut Socket,
        stream: Result<Box<TlsStream>, rustls::Error>,
    ) -> Progress {
        match stream {
            Ok(stream) => socket.layer = Layer::Handshaking(stream),
            Err(error) => return self.fail(socket, Failure::Error(&explain(&error))),
        }
        self.start_timeout(socket);
        Progress::Pending
    }

    fn start_timeout(&mut self, socket: &mut Socket) {
        let deadline = socket.handshake_deadline.min(self.clock.now().moment + HANDSHAKE_TIMEOUT);
        socket.handshake_deadline = deadline;
        self.sweep_at = self.sweep_at.min(deadline);
    }

    fn fail(&self, socket: &Socket, why: Failure<'_>) -> Progress {
        self.tls.counters.on_failure(socket.port(), socket.remote, why, self.clock.now().moment);
        Progress::Failed
    }
}
