//! The HTTP listener: accepts connections, and drains them at shutdown.

use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use piccolo_client::ClusterGuard;
use piccolo_tls::{ClientTls, ServerTls};
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::activity::{Connections, Limits};
use super::connection::Handler;
use super::descriptors;
use super::service::Service;
use crate::clock::{Clock, TICK};
use crate::config::Config;
use crate::http::problem::{Kind, Problem};
use crate::upstream::cluster::Cluster;
use crate::upstream::connector::Connector;

/// Pause after a failed accept, as when the process is out of descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Minimum interval between log lines about refused connections.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The listen backlog (source: the usual `net.core.somaxconn`).
const LISTEN_BACKLOG: u32 = 4096;

/// Why cerializer cannot serve.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServeError {
    /// The address cannot be listened on.
    #[error("cannot listen on {address}: {error} (choose another address with --listen)")]
    Listen {
        /// As configured.
        address: SocketAddr,
        /// The OS error.
        error: io::Error,
    },
    /// The runtime or a signal handler cannot be set up.
    #[error("cannot start: {0}")]
    System(#[from] io::Error),
    /// The metrics cannot be registered, which is a bug.
    #[error("cannot register metrics: {0}")]
    Metrics(#[from] prometheus::Error),
}

/// Serves until SIGTERM or SIGINT, then drains the requests in flight. A second signal stops it at
/// once.
///
/// # Errors
///
/// The server cannot start.
pub(crate) fn serve(config: &Config) -> Result<(), ServeError> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build_local(tokio::runtime::LocalOptions::default())?;
    runtime.block_on(run(config))
}

/// Listens, raises the open file limit, serves until SIGTERM or SIGINT, and then drains.
async fn run(config: &Config) -> Result<(), ServeError> {
    let listener = listen(config.listen)
        .map_err(|error| ServeError::Listen { address: config.listen, error })?;
    let connections_max =
        descriptors::raise_open_file_limit(config.connections_max, config.bodies_max);
    let stop_signals = [signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?];
    let clock = Clock::start();
    let connections = Connections::new(clock.clone(), Limits::of(config));
    let handler = start_handler(config, &clock, &connections)?;
    for warning in config.warnings() {
        tracing::warn!("{warning}");
    }
    let protocol = if handler.tls.is_some() { " with TLS" } else { "" };
    tracing::info!("listening on {}{protocol}", config.listen);
    let mut server = Server {
        connections,
        handler,
        connections_max: connections_max as usize,
        clock,
        stop_signals,
        refusals_since_last_warning: 0,
        refusal_logged_at_ms: None,
    };
    server.accept_until_signal(listener).await;
    tracing::info!("stopping: draining {} connections", server.connections.count());
    server.drain(config.drain).await;
    Ok(())
}

/// Builds the service, and starts to reload certificates, refresh the topology and check timeouts.
fn start_handler(
    config: &Config,
    clock: &Clock,
    connections: &Rc<Connections>,
) -> Result<Rc<Handler>, ServeError> {
    let server_tls =
        config.server_tls.clone().map(ServerTls::watched).transpose().map_err(io::Error::other)?;
    let client_tls =
        config.client_tls.clone().map(ClientTls::watched).transpose().map_err(io::Error::other)?;
    let guard = ClusterGuard::new(config.nodes.clone(), config.cluster_name.clone());
    let (user, password) = (config.node_user.as_deref(), config.node_password.as_deref());
    let connector = Connector::new(user, password, client_tls, guard);
    let cluster = Cluster::new(config, connector, clock.clone());
    let service = Service::new(config, Rc::clone(&cluster), Rc::clone(connections))?;
    if let Some(tls) = &server_tls {
        service.shared.metrics.register_certificate(tls)?;
    }
    let handler = Rc::new(Handler {
        service,
        tls: server_tls.map(|tls| (tls, config.tls_mode.unwrap_or_default())),
        streams: Connections::new(clock.clone(), Limits::of(config)),
        streams_max: config.connections_max as usize,
    });
    tokio::task::spawn_local(cluster.refresh_topology());
    tokio::task::spawn_local(run_timeout_check_loop(clock.clone(), Rc::clone(&handler)));
    Ok(handler)
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => tokio::net::TcpSocket::new_v4()?,
        SocketAddr::V6(_) => tokio::net::TcpSocket::new_v6()?,
    };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(LISTEN_BACKLOG)
}

/// Updates the coarse clock and checks all timeouts. Never returns.
async fn run_timeout_check_loop(clock: Clock, handler: Rc<Handler>) {
    let mut interval = tokio::time::interval(TICK);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        interval.tick().await;
        clock.tick();
        handler.service.cluster.check();
        handler.service.shared.sessions.sweep();
        handler.streams.sweep();
        handler.service.shared.connections.sweep();
    }
}

/// What the accept loop needs to serve a new connection, or to refuse it at the limit.
struct Server {
    connections: Rc<Connections>,
    handler: Rc<Handler>,
    connections_max: usize,
    clock: Clock,
    stop_signals: [Signal; 2],
    /// Connections refused since the last log line.
    refusals_since_last_warning: u32,
    /// When the last warning about refused connections was logged, by the coarse clock.
    refusal_logged_at_ms: Option<u64>,
}

impl Server {
    /// Accepts connections and spawns a task for each, until a signal comes. Those beyond
    /// `connections_max` get a 503.
    async fn accept_until_signal(&mut self, listener: TcpListener) {
        while let Some(accepted) = self.until_signal(listener.accept()).await {
            match accepted {
                Ok((stream, _)) if self.connections.count() >= self.connections_max => {
                    self.refuse_with_503(&stream);
                }
                Ok((stream, client)) => {
                    let served =
                        Rc::clone(&self.handler).serve(stream, self.connections.add(client));
                    tokio::task::spawn_local(served);
                }
                Err(error) => {
                    tracing::warn!("cannot accept a connection: {error}");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    }

    /// Sends "too many connections". The short response fits the buffer of a new socket; if it does
    /// not, the close is signal enough. Logs the count of refusals at most every 10 s.
    fn refuse_with_503(&mut self, stream: &TcpStream) {
        let response = Problem::new(Kind::Busy, "too many connections").to_closing_response();
        // A TLS client could not read it.
        if self.handler.tls.is_none()
            && let Err(error) = stream.try_write(&response)
        {
            tracing::debug!("cannot send 503 to a refused connection: {error}");
        }
        self.refusals_since_last_warning += 1;
        if self.refusal_logged_at_ms.is_none_or(|at| self.clock.passed(at, REFUSAL_LOG_INTERVAL)) {
            self.refusal_logged_at_ms = Some(self.clock.millis());
            let refused_since_log = std::mem::take(&mut self.refusals_since_last_warning);
            let open = self.connections.count();
            tracing::warn!(
                "connections refused: {refused_since_log}, since {open} are open \
                 (--connections-max)"
            );
        }
    }

    /// Stops the service and the connections gracefully, then waits for them to close: at most
    /// `limit`, or until another signal arrives.
    async fn drain(&mut self, limit: Duration) {
        self.handler.service.stop();
        self.connections.stop();
        let connections = Rc::clone(&self.connections);
        let drained = async {
            let mut interval = tokio::time::interval(Duration::from_millis(5));
            while connections.count() > 0 {
                interval.tick().await;
            }
        };
        if self.until_signal(tokio::time::timeout(limit, drained)).await != Some(Ok(())) {
            tracing::warn!("closing {} connections that did not drain", self.connections.count());
        }
    }

    /// The output of `future`, unless a stop signal comes first.
    async fn until_signal<T>(&mut self, future: impl Future<Output = T>) -> Option<T> {
        let mut future = pin!(future);
        let first = poll_fn(|cx| {
            let stops = self.stop_signals.iter_mut().any(|signal| signal.poll_recv(cx).is_ready());
            if stops { Poll::Ready(None) } else { future.as_mut().poll(cx).map(Some) }
        });
        first.await
    }
}
