//! Sends an error to the clients that a node with TLS has no room for. They can read it only after
//! a handshake, which runs in a separate thread so that it cannot delay gossip or a shard.

use std::future::{pending, poll_fn};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use piccolo_tls::Mode;
use piccolo_tls::asynchronous::{Stream, refuse};
use piccolo_tls::rustls::ServerConfig;
use tokio::io::AsyncWrite;
use tokio::runtime::{Builder, Handle};
use tokio::sync::Semaphore;

use crate::tls::NodeTls;

/// The most refusals in progress. Further clients are closed without a reply.
const REFUSALS_MAX: usize = 64;

/// The time limit of a refused client's handshake, and of writing its reply.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct TlsRefusals {
    tls: Arc<NodeTls>,
    runtime: Handle,
    permits: Arc<Semaphore>,
}

impl TlsRefusals {
    /// Starts the thread, which may use `descriptors_max`. `None` if the node has no certificate.
    pub(super) fn start(tls: Arc<NodeTls>, descriptors_max: usize) -> io::Result<Option<Self>> {
        if tls.configs.is_none() {
            return Ok(None);
        }
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let permits = Arc::new(Semaphore::new(descriptors_max.min(REFUSALS_MAX)));
        let refusals = Self { tls, runtime: runtime.handle().clone(), permits };
        let thread = std::thread::Builder::new().name("tls-refusals".into());
        thread.spawn(move || runtime.block_on(pending::<()>()))?;
        Ok(Some(refusals))
    }

    /// Sends `reply` in TLS or clear text, whichever the client speaks, and closes the connection.
    pub(super) fn refuse(&self, socket: std::net::TcpStream, reply: Vec<u8>) {
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else { return };
        let Some(configs) = self.tls.current() else { return };
        self.runtime.spawn(async move {
            if let Err(error) = send(socket, Arc::clone(&configs.clients), &reply).await {
                tracing::debug!("cannot reply to a refused client: {error}");
            }
            drop(permit);
        });
    }
}

async fn send(
    socket: std::net::TcpStream,
    config: Arc<ServerConfig>,
    reply: &[u8],
) -> io::Result<()> {
    let socket = tokio::net::TcpStream::from_std(socket)?;
    let accepted = Stream::accept(socket, config, Mode::Allow, REFUSAL_TIMEOUT).await;
    match accepted.map_err(io::Error::other)? {
        Stream::Clear(socket) => refuse(socket, reply).await,
        Stream::Tls(mut stream) => {
            let write = async {
                poll_fn(|cx| Pin::new(&mut stream).poll_write(cx, reply)).await?;
                poll_fn(|cx| Pin::new(&mut stream).poll_shutdown(cx)).await?;
                // Closing before the client's first command arrives could make its write fail.
                stream.get_ref().0.peek(&mut [0]).await
            };
            tokio::time::timeout(REFUSAL_TIMEOUT, write).await??;
        }
    }
    Ok(())
}
