//! A minimal HTTP/1.1 client for the admin API: one request per connection, replies with a
//! `Content-Length`, and limits on size and time.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use piccolo_admin_api::Token;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::deadline::Deadline;
use super::error::CliError;
use super::nodes::Nodes;

/// Maximum size of a reply. The ring of 256 nodes takes some 2 MiB.
const REPLY_BYTES_MAX: usize = 16 << 20;

/// The default timeout of a whole request and its reply.
pub const TIMEOUT: Duration = Duration::from_secs(5);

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
    if nodes.are_several() && timeout > TRY_NEXT_NODE_TIMEOUT {
        match get(nodes, path, TRY_NEXT_NODE_TIMEOUT) {
            Err(CliError::NoneAnswers { .. }) => {}
            response => return response,
        }
    }
    nodes.try_each(|address| {
        let response = exchange_with(nodes.token(), "GET", address, path, timeout)?;
        let body = expect_status(address, response, 200)?;
        serde_json::from_slice(&body)
            .map_err(|error| not_a_node(address, format!("unexpected JSON: {error}")))
    })
}

/// Sends POST `path`, and expects status 202.
///
/// # Errors
///
/// As [`get`].
pub fn post(nodes: &Nodes, path: &str, timeout: Duration) -> Result<(), CliError> {
    send_change("POST", nodes, path, timeout)
}

/// Sends DELETE `path`, and expects status 202.
///
/// # Errors
///
/// As [`get`].
pub fn delete(nodes: &Nodes, path: &str, timeout: Duration) -> Result<(), CliError> {
    send_change("DELETE", nodes, path, timeout)
}

/// Sends the request to one node, without retry: a node that did not reply may have applied it.
fn send_change(method: &str, nodes: &Nodes, path: &str, timeout: Duration) -> Result<(), CliError> {
    if nodes.are_several() {
        get::<IgnoredAny>(nodes, "/version", timeout)?;
    }
    let response = exchange_with(nodes.token(), method, nodes.current(), path, timeout)?;
    expect_status(nodes.current(), response, 202).map(drop)
}

/// Sends one request and reads its reply, whatever its status.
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
    exchange_with(None, method, address, path, timeout)
}

fn exchange_with(
    token: Option<&Token>,
    method: &str,
    address: &str,
    path: &str,
    timeout: Duration,
) -> Result<HttpResponse, CliError> {
    let deadline = Deadline::after(timeout);
    let unreachable = |error: io::Error| unreachable(address, &error);
    let mut stream = connect(address, deadline).map_err(unreachable)?;
    // Send the IP address as `Host`: the node accepts that, whatever name the operator used.
    let host = stream.peer_addr().map_err(unreachable)?;
    let auth_header =
        token.map_or_else(String::new, |of| format!("authorization: {}\r\n", of.bearer()));
    let request = format!(
        "{method} {path} HTTP/1.1\r\nhost: {host}\r\n{auth_header}connection: close\r\n\
         content-length: 0\r\n\r\n"
    );
    // A node that exits while it replies counts as unreachable.
    let bytes = stream
        .write_all(request.as_bytes())
        .and_then(|()| read_to_end(&mut stream, deadline))
        .map_err(unreachable)?;
    parse(&bytes).ok_or_else(|| not_a_node(address, "the reply is not valid HTTP".into()))
}

fn connect(address: &str, deadline: Deadline) -> io::Result<TcpStream> {
    let mut last = io::Error::new(ErrorKind::NotFound, "no such host");
    for resolved in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&resolved, time_left(deadline)?) {
            Ok(stream) => {
                stream.set_write_timeout(Some(time_left(deadline)?))?;
                return Ok(stream);
            }
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn read_to_end(stream: &mut TcpStream, deadline: Deadline) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut block = [0; 16 << 10];
    loop {
        stream.set_read_timeout(Some(time_left(deadline)?))?;
        match stream.read(&mut block) {
            Ok(0) => return Ok(bytes),
            Ok(read) => bytes.extend(block.iter().take(read)),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
        if bytes.len() > REPLY_BYTES_MAX {
            let reason = format!("a reply of more than {REPLY_BYTES_MAX} bytes");
            return Err(io::Error::new(ErrorKind::InvalidData, reason));
        }
    }
}

fn time_left(deadline: Deadline) -> io::Result<Duration> {
    deadline.remaining().ok_or_else(|| ErrorKind::TimedOut.into())
}

/// Parses a reply; `None` unless it is complete HTTP with a `Content-Length`.
fn parse(bytes: &[u8]) -> Option<HttpResponse> {
    let head_bytes = bytes.windows(4).position(|four| four == b"\r\n\r\n")?;
    let head = std::str::from_utf8(bytes.get(..head_bytes)?).ok()?;
    let (first, headers) = head.split_once("\r\n").unwrap_or((head, ""));
    let status = first.strip_prefix("HTTP/1.1 ")?.get(..3)?.parse().ok()?;
    let length = headers.lines().find_map(|line| {
        let (name, value) = line.split_once(':')?;
        name.eq_ignore_ascii_case("content-length").then(|| value.trim().parse::<usize>().ok())?
    })?;
    let body = bytes.get(head_bytes + 4..)?.get(..length)?;
    Some(HttpResponse { status, body: body.to_vec() })
}

/// The body, if the status is `wanted`; otherwise the node's message as an error.
fn expect_status(address: &str, response: HttpResponse, wanted: u16) -> Result<Vec<u8>, CliError> {
    if response.status == wanted {
        return Ok(response.body);
    }
    let detail = detail(&response.body)
        .ok_or_else(|| not_a_node(address, format!("status {}", response.status)))?;
    Err(CliError::Refused { address: address.into(), status: response.status, detail })
}

/// The `detail` field of a problem+json body.
pub fn detail(body: &[u8]) -> Option<String> {
    let problem: serde_json::Value = serde_json::from_slice(body).ok()?;
    Some(problem.get("detail")?.as_str()?.replace(char::is_control, " "))
}

fn not_a_node(address: &str, what: String) -> CliError {
    CliError::NotANode { address: address.into(), what }
}

fn unreachable(address: &str, error: &io::Error) -> CliError {
    let closed = matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset);
    let reason = match error.kind() {
        ErrorKind::ConnectionRefused => "connection refused".into(),
        ErrorKind::TimedOut | ErrorKind::WouldBlock => "timed out".into(),
        _ => error.to_string(),
    };
    CliError::Unreachable { address: address.into(), reason, closed }
}

/// Percent-encodes `key` for a query: all but the unreserved characters of RFC 3986.
pub fn percent_encoded(key: &[u8]) -> String {
    let is_unreserved = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    let escaped = |&byte: &u8| {
        if is_unreserved(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") }
    };
    key.iter().map(escaped).collect()
}

#[cfg(test)]
mod tests;
