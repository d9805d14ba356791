//! TLS on the admin port: the handshake, and which requests need a client certificate.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use piccolo_admin_api::identity::IDENTITY_PATH;
use piccolo_schema::time::Moment;
use piccolo_tls::AuthClients;
use piccolo_tls::asynchronous::{AcceptError, Stream, refuse};
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::reply::{Reply, encode_problem, problem};
use crate::tls::{ClearTextConnection, Failure, NodeTls, Port};

/// An extension of the requests that came over TLS.
#[derive(Clone, Copy, Debug)]
pub(super) struct OverTls;

/// How a connection is protected.
#[derive(Debug)]
pub(super) enum Protection {
    ClearText { _counted: ClearTextConnection },
    Tls { lacks_required_certificate: bool },
}

impl Protection {
    /// The error reply if `path` needs a certificate that the client has not presented. Kubernetes
    /// and load balancers cannot present one with their probes.
    pub(super) fn refusal(&self, path: &str, open_probes: bool) -> Option<Reply> {
        let is_exempt = matches!(
            (path, open_probes),
            ("/livez" | "/readyz" | "/servez" | IDENTITY_PATH, _) | ("/metrics", true)
        );
        let detail = "a client certificate is needed: give --tls-cert and --tls-key";
        (matches!(self, Self::Tls { lacks_required_certificate: true }) && !is_exempt)
            .then(|| problem(StatusCode::FORBIDDEN, detail))
    }
}

/// Performs the handshakes of the admin port.
#[derive(Clone, Debug)]
pub(super) struct AdminTls {
    pub(super) node: Arc<NodeTls>,
    started_at: Instant,
}

impl AdminTls {
    pub(super) fn new(node: Arc<NodeTls>) -> Self {
        Self { node, started_at: Instant::now() }
    }

    /// The stream to serve; `None` if the connection is refused.
    pub(super) async fn accept(
        &self,
        socket: TcpStream,
        from: SocketAddr,
        timeout: Duration,
    ) -> Option<(Stream, Protection)> {
        let accepted = match self.node.current() {
            Some(configs) => {
                // Nagle's algorithm would hold the first reply behind the session tickets.
                socket.set_nodelay(true).ok()?;
                Stream::accept(socket, Arc::clone(&configs.admin), self.node.mode, timeout).await
            }
            None => Ok(Stream::Clear(socket)),
        };
        let now = Moment(self.started_at.elapsed().as_micros() as u64);
        let report = |why: Failure<'_>| self.node.counters.on_failure(Port::Admin, from, why, now);
        match accepted {
            Ok(stream) => {
                let protection = self.count(&stream);
                return Some((stream, protection));
            }
            Err(AcceptError::Silent) => {}
            Err(AcceptError::TimedOut) => report(Failure::TimedOut),
            Err(AcceptError::Failed(error)) => {
                report(Failure::Error(error.to_string().trim_start_matches("TLS: ")));
            }
            Err(AcceptError::ClearText(socket)) => {
                report(Failure::ClearText);
                let detail = "this port requires TLS: use https://, or give `piccolo` the node's \
                              --config";
                refuse(socket, &encode_problem(StatusCode::BAD_REQUEST, detail)).await;
            }
        }
        None
    }

    fn count(&self, stream: &Stream) -> Protection {
        let NodeTls { counters, auth_clients, .. } = &*self.node;
        let Some(session) = stream.session() else {
            return Protection::ClearText { _counted: counters.on_clear_text(Port::Admin) };
        };
        counters.on_handshake(Port::Admin);
        let lacks_required_certificate =
            *auth_clients == AuthClients::Yes && session.peer_certificates().is_none();
        Protection::Tls { lacks_required_certificate }
    }
}
