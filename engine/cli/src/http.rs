//! The HTTP client of the admin API: one request per connection, with limits on size and time.

mod tls_transport;

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use piccolo_tls::host_of;
use serde::de::{DeserializeOwned, IgnoredAny};
use ureq::http::Request;
use ureq::http::header::{AUTHORIZATION, CONNECTION, CONTENT_LENGTH};
use ureq::unversioned::resolver::DefaultResolver;
use ureq::{Agent, Error};

use super::deadline::Deadline;
use super::error::CliError;
use super::nodes::Nodes;
use super::tls::is_tls_error;
use tls_transport::{TlsConnector, time_left};

/// Maximum size of a reply's body. The ring of 256 nodes takes some 2 MiB.
const REPLY_BYTES_MAX: u64 = 16 << 20;

/// The characters that are escaped in a URL: all but the unreserved ones of RFC 3986.
const PERCENT_ENCODED_CHARS: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The default timeout of a whole request and its reply.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to wait for one of several nodes before trying the next, so that an unresponsive node
/// causes little delay. If none replies that fast, each is tried again with the full timeout.
const TRY_NEXT_NODE_TIMEOUT: Duration = Duration::from_millis(500);

/// A node's reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpResponse {
    /// The HTTP status code.
    pub status: u16,
    /// The body.
    pub body: Vec<u8>,
}

/// Sends GET `path` to the first node that replies, and parses the JSON.
///
/// # Errors
///
/// No node is reachable, none replies within `timeout`, the status is not 200, or the body is not
/// the expected JSON.
pub fn get<T: DeserializeOwned>(
    nodes: &Nodes,
    path: &str,
    timeout: Duration,
) -> Result<T, CliError> {
    if nodes.has_multiple_addresses() && timeout > TRY_NEXT_NODE_TIMEOUT {
        match get(nodes, path, TRY_NEXT_NODE_TIMEOUT) {
            Err(CliError::NoneAnswers { .. }) => {}
            response => return response,
        }
    }
    nodes.try_each_address(|address| {
        let response = exchange_with(nodes, "GET", path, timeout)?;
        let body = expect_status(address, response, 200)?;
        serde_json::from_slice(&body)
            .map_err(|error| not_an_admin_port_error(address, format!("unexpected JSON: {error}")))
    })
}

/// [`get`] with [`REQUEST_TIMEOUT`].
pub(crate) fn fetch<T: DeserializeOwned>(nodes: &Nodes, path: &str) -> Result<T, CliError> {
    get(nodes, path, REQUEST_TIMEOUT)
}

/// Sends POST `path`, and expects status 202.
///
/// # Errors
///
/// As [`get`].
pub fn post(nodes: &Nodes, path: &str, timeout: Duration) -> Result<(), CliError> {
    send_mutating_request("POST", nodes, path, timeout).map(drop)
}

/// As [`post`], and parses the JSON of the reply.
pub(crate) fn submit<T: DeserializeOwned>(nodes: &Nodes, path: &str) -> Result<T, CliError> {
    let body = send_mutating_request("POST", nodes, path, REQUEST_TIMEOUT)?;
    serde_json::from_slice(&body).map_err(|error| {
        not_an_admin_port_error(nodes.current_address(), format!("unexpected JSON: {error}"))
    })
}

/// Sends DELETE `path`, and expects status 202.
///
/// # Errors
///
/// As [`get`].
pub fn delete(nodes: &Nodes, path: &str, timeout: Duration) -> Result<(), CliError> {
    send_mutating_request("DELETE", nodes, path, timeout).map(drop)
}

/// Sends the request to one node, without retry: a node that did not reply may have applied it.
/// With several addresses, first finds one that replies. Any status but 202 is an error.
fn send_mutating_request(
    method: &str,
    nodes: &Nodes,
    path: &str,
    timeout: Duration,
) -> Result<Vec<u8>, CliError> {
    if nodes.has_multiple_addresses() {
        get::<IgnoredAny>(nodes, "/version", timeout)?;
    }
    let response = exchange_with(nodes, method, path, timeout)?;
    expect_status(nodes.current_address(), response, 202)
}

/// Sends one request without a token, and reads its reply, whatever its status.
///
/// # Errors
///
/// The node is unreachable, does not reply within `timeout`, or does not speak HTTP.
pub fn exchange(
    method: &str,
    address: &str,
    path: &str,
    timeout: Duration,
) -> Result<HttpResponse, CliError> {
    exchange_with(&Nodes::at(address), method, path, timeout)
}

/// As [`exchange`], with the current address, the token and the TLS files of `nodes`. Tries each IP
/// address of the host until one accepts a connection. All attempts share `timeout`.
///
/// # Errors
///
/// As [`exchange`], or a TLS file is unusable.
pub fn exchange_with(
    nodes: &Nodes,
    method: &str,
    path: &str,
    timeout: Duration,
) -> Result<HttpResponse, CliError> {
    let authorization = nodes.authorization(method)?;
    exchange_authorized(nodes, authorization.as_deref(), method, path, timeout)
}

/// As [`exchange_with`], with this `Authorization` header in place of the admin token.
pub(crate) fn exchange_authorized(
    nodes: &Nodes,
    authorization: Option<&str>,
    method: &str,
    path: &str,
    timeout: Duration,
) -> Result<HttpResponse, CliError> {
    let (address, tls) = nodes.endpoint()?;
    let deadline = Deadline::after(timeout);
    // Resolved here, so that `Host` is an IP address, which a node accepts whatever its name is.
    let resolved =
        address.to_socket_addrs().map_err(|error| to_cli_error(address, error.into()))?;
    let mut outcome = Err(Error::HostNotFound);
    for socket_address in resolved {
        let host = host_of(address).to_owned();
        let tls = tls.clone().map(|config| TlsConnector {
            config,
            host,
            address: socket_address,
            deadline,
        });
        outcome = send(authorization, tls, method, socket_address, path, deadline);
        if !outcome.as_ref().is_err_and(is_connect_error) {
            break;
        }
    }
    outcome.map_err(|error| to_cli_error(address, error))
}

/// Sends one request without a body, using no proxy and following no redirect. Returns the reply,
/// whatever its status.
fn send(
    authorization: Option<&str>,
    tls: Option<TlsConnector>,
    method: &str,
    address: SocketAddr,
    path: &str,
    deadline: Deadline,
) -> Result<HttpResponse, Error> {
    let uri = format!("http://{address}{path}");
    let mut request = Request::builder().method(method).uri(uri).header(CONNECTION, "close");
    if matches!(method, "POST" | "PUT" | "PATCH") {
        // A node refuses a chunked body, even an empty one.
        request = request.header(CONTENT_LENGTH, 0);
    }
    if let Some(value) = authorization {
        request = request.header(AUTHORIZATION, value);
    }
    let mut response = agent(tls, deadline)?.run(request.body(())?)?;
    let body = response.body_mut().with_config().limit(REPLY_BYTES_MAX).read_to_vec()?;
    Ok(HttpResponse { status: response.status().as_u16(), body })
}

/// The agent for one request.
fn agent(tls: Option<TlsConnector>, deadline: Deadline) -> Result<Agent, Error> {
    // Credentials must reach only the server: no proxy from the environment, and no redirects.
    let config = Agent::config_builder()
        .proxy(None)
        .max_redirects(0)
        .http_status_as_error(false)
        .timeout_global(Some(time_left(deadline)?))
        .build();
    Ok(match tls {
        Some(connector) => Agent::with_parts(config, connector, DefaultResolver::default()),
        None => config.new_agent(),
    })
}

/// Whether no connection was made, so that the host's next address can be tried.
fn is_connect_error(error: &Error) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, TimedOut, UnexpectedEof};
    let once_connected = [BrokenPipe, ConnectionAborted, ConnectionReset, TimedOut, UnexpectedEof];
    matches!(error, Error::Io(error)
        if !once_connected.contains(&error.kind()) && !is_tls_error(error))
}

/// The body, if the status is `wanted`; otherwise the node's message as an error.
fn expect_status(address: &str, response: HttpResponse, wanted: u16) -> Result<Vec<u8>, CliError> {
    if response.status == wanted {
        return Ok(response.body);
    }
    let detail = parse_problem_detail(&response.body)
        .ok_or_else(|| not_an_admin_port_error(address, format!("status {}", response.status)))?;
    Err(CliError::Refused { address: address.into(), status: response.status, detail })
}

/// The `detail` field of a problem+json body, with spaces in place of control characters.
pub fn parse_problem_detail(body: &[u8]) -> Option<String> {
    let problem: serde_json::Value = serde_json::from_slice(body).ok()?;
    Some(problem.get("detail")?.as_str()?.replace(char::is_control, " "))
}

fn not_an_admin_port_error(address: &str, what: String) -> CliError {
    CliError::NotANode { address: address.into(), what }
}

/// `NotANode` if the reply is not HTTP, `System` if the URI is too long, else `Unreachable`.
fn to_cli_error(address: &str, error: Error) -> CliError {
    let not_http = || not_an_admin_port_error(address, "the reply is not valid HTTP".into());
    let (reason, closed) = match error {
        Error::Io(error) => match error.kind() {
            kind if is_tls_error(&error) => (error.to_string(), kind == ErrorKind::ConnectionReset),
            ErrorKind::UnexpectedEof => return not_http(),
            ErrorKind::ConnectionRefused => ("connection refused".into(), true),
            ErrorKind::TimedOut | ErrorKind::WouldBlock => ("timed out".into(), false),
            // A node that exits while it replies resets the connection.
            kind => (error.to_string(), kind == ErrorKind::ConnectionReset),
        },
        Error::Protocol(_) | Error::LargeResponseHeader(..) | Error::BodyStalled => {
            return not_http();
        }
        // The request was never sent, so this says nothing about the node.
        Error::Http(error) if is_uri_too_long(&error) => {
            let error = io::Error::new(ErrorKind::InvalidInput, "the request is too long");
            return CliError::System { what: "query the node", error };
        }
        Error::Timeout(_) => ("timed out".into(), false),
        Error::HostNotFound => ("no such host".into(), false),
        Error::BodyExceedsLimit(bytes) => (format!("a reply of more than {bytes} bytes"), false),
        error => (error.to_string(), false),
    };
    CliError::Unreachable { address: address.into(), reason, closed }
}

/// The `http` crate limits a URI to 64 KiB, and exposes the kind of its error only as text.
fn is_uri_too_long(error: &ureq::http::Error) -> bool {
    error.to_string() == "uri too long"
}

/// Percent-encodes `key` for a path or a query.
pub fn percent_encoded(key: &[u8]) -> String {
    percent_encode(key, PERCENT_ENCODED_CHARS).to_string()
}

#[cfg(test)]
mod tests;
