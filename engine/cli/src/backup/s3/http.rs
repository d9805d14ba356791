//! Sends requests to one endpoint, over connections that are kept open.

use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use piccolo_tls::Files;
use ureq::http::{Method, Response};
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{ConnectProxyConnector, Connector, TcpConnector};
use ureq::{Agent, AsSendBody, Error, Proxy, SendBody};

use super::endpoint::Endpoint;
use super::failure::Failure;
use super::parts::PART_BYTES;
use super::request::{Request, encode};
use super::tls::TlsLayer;
use super::wait::interruptibly;

/// Objects are read in parts, and lists in pages.
const REPLY_BYTES_MAX: u64 = 2 * PART_BYTES;
const IDLE_CONNECTIONS_MAX: usize = 16;
/// A body that has been written may still wait in buffers. It is assumed to drain at this rate,
/// which is one connection's share if eight use a link of 2 Mbit/s.
const DRAIN_BYTES_PER_SECOND_MIN: u64 = 32 << 10;
/// A server that refuses a larger body may close the connection before its reason can be read.
const BODY_WITHOUT_EXPECT_BYTES_MAX: u64 = 256 << 10;
/// Ends a reply that arrives too slowly ever to finish.
const ATTEMPT_TIMEOUT: Duration = Duration::from_mins(30);

pub(super) type Reply = Response<Vec<u8>>;

#[derive(Clone)]
pub(super) struct Network {
    pub(super) ca: Option<PathBuf>,
    pub(super) proxy: Option<Proxy>,
}

pub(super) struct Http {
    pub(super) endpoint: Endpoint,
    agent: Agent,
}

impl Http {
    pub(super) fn new(endpoint: Endpoint, network: Network) -> Result<Self, String> {
        let files = Files { ca: network.ca, ..Files::default() };
        let tls = endpoint.has_tls.then(|| piccolo_tls::Credentials::load(&files)).transpose();
        let tls = tls.map_err(|error| error.to_string().replace("--tls-ca", "AWS_CA_BUNDLE"))?;
        // A redirect would send the credentials to another server.
        let config = Agent::config_builder()
            .proxy(network.proxy)
            .max_redirects(0)
            .http_status_as_error(false)
            .max_idle_connections(IDLE_CONNECTIONS_MAX)
            .max_idle_connections_per_host(IDLE_CONNECTIONS_MAX)
            .timeout_recv_body(Some(ATTEMPT_TIMEOUT))
            .build();
        let connector =
            ().chain(ConnectProxyConnector::default())
                .chain(TcpConnector::default())
                .chain(TlsLayer(tls.map(|it| Arc::new(it.client_config()))));
        let agent = Agent::with_parts(config, connector, DefaultResolver::default());
        Ok(Self { endpoint, agent })
    }

    /// Makes one attempt, which fails after `idle` without progress. A failure omits `secrets`.
    pub(super) fn send(
        &self,
        request: Request,
        idle: Duration,
        secrets: &[&str],
    ) -> Result<Reply, Failure> {
        let Request { method, path, query, headers, body, grace, .. } = request;
        let url = format!("{}{path}?{}", self.endpoint.url(), encode(&query));
        let mut head =
            ureq::http::Request::builder().method(&method).uri(url.trim_end_matches('?'));
        for (name, value) in headers {
            head = head.header(name, value);
        }
        if body.size() > BODY_WITHOUT_EXPECT_BYTES_MAX {
            head = head.header("expect", "100-continue");
        }
        let (agent, is_download) = (self.agent.clone(), method == Method::GET);
        let idle = idle.min(ATTEMPT_TIMEOUT);
        let drain = Duration::from_secs(body.size() / DRAIN_BYTES_PER_SECOND_MIN);
        let reply = interruptibly(ATTEMPT_TIMEOUT, grace, move || match method {
            Method::PUT | Method::POST => {
                let head = head.header("content-length", body.size());
                exchange(&agent, head.body(SendBody::from_owned_reader(body))?, idle, drain)
            }
            _ => exchange(&agent, head.body(())?, idle, drain),
        });
        let reply = reply.map_err(Error::Io).flatten().map_err(Failure::Transport)?;
        if is_download && reply.status().is_success() {
            return Ok(reply);
        }
        Failure::of(&reply, secrets).map_or(Ok(reply), Err)
    }
}

/// Empty if the header is missing.
pub(super) fn header<'a>(reply: &'a Reply, name: &str) -> &'a str {
    reply.headers().get(name).and_then(|it| it.to_str().ok()).unwrap_or_default()
}

fn exchange(
    agent: &Agent,
    request: ureq::http::Request<impl AsSendBody>,
    idle: Duration,
    drain: Duration,
) -> Result<Reply, Error> {
    let request = agent
        .configure_request(request)
        .timeout_connect(Some(idle))
        .timeout_per_write(Some(idle + drain))
        .timeout_per_read(Some(idle + drain))
        .build();
    let (head, mut body) = agent.run(request)?.into_parts();
    let length = body.content_length().unwrap_or(0).min(REPLY_BYTES_MAX);
    let mut bytes = Vec::with_capacity(length as usize);
    body.with_config().limit(REPLY_BYTES_MAX).reader().read_to_end(&mut bytes)?;
    Ok(Response::from_parts(head, bytes))
}
