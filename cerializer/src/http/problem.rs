//! Error responses, as `application/problem+json` (RFC 9457).

use hyper::StatusCode;
use hyper::header::{ALLOW, CONTENT_RANGE, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use piccolo_http::problem::{MEDIA_TYPE, connection_close_response};
use serde::Serialize;

use super::document::accept_patch;
use super::envelope::{append, json};
use super::query::BadQuery;
use super::reply::{self, Reply};
use super::tag;

/// An error to report to the client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Problem {
    /// The problem type.
    pub(crate) kind: Kind,
    /// What was found and what to do about it.
    pub(crate) detail: String,
    /// The current version, for [`Kind::VersionMismatch`]; `None` if the key does not exist.
    pub(crate) current: Option<u64>,
    /// The methods that the path takes, for [`Kind::MethodNotAllowed`].
    pub(crate) allow: &'static str,
    /// The length of the value, for [`Kind::OutOfRange`].
    value_bytes: u64,
    /// The line at which an import has stopped.
    line: Option<u64>,
    fault: Option<Fault>,
    /// Whether the detail is repeated in the member `error`.
    adds_upstash_error_field: bool,
    /// The source of a [`Kind::OutcomeUnknown`].
    reported_by: Reporter,
}

/// Who has found a write's outcome to be unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
enum Reporter {
    /// A node has answered `UNKNOWN`, so a read shows whether the write was executed.
    Node,
    /// The gateway has no usable reply, so the write may still be executed.
    Gateway,
}

/// Where a request's body is wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
enum Fault {
    /// At this byte, from 0.
    Offset(u64),
    /// In this operation of a JSON Patch, from 0.
    Step(u64),
}

impl Problem {
    /// A problem with its detail.
    #[expect(clippy::needless_pass_by_value, reason = "most callers pass a temporary")]
    pub(crate) fn new(kind: Kind, detail: impl ToString) -> Self {
        Self {
            kind,
            detail: detail.to_string(),
            current: None,
            allow: "",
            value_bytes: 0,
            line: None,
            fault: None,
            adds_upstash_error_field: false,
            reported_by: Reporter::Gateway,
        }
    }

    /// The problem for a node's `UNKNOWN`.
    pub(crate) fn unknown_at_node(detail: impl ToString) -> Self {
        Self { reported_by: Reporter::Node, ..Self::new(Kind::OutcomeUnknown, detail) }
    }

    /// A malformed request.
    pub(crate) fn bad_request(detail: impl ToString) -> Self {
        Self::new(Kind::BadRequest, detail)
    }

    /// The requested range is outside a value of `value_bytes` bytes.
    pub(crate) fn out_of_range(value_bytes: u64) -> Self {
        let detail = format!("the value has {value_bytes} bytes; offsets start at 0");
        Self { value_bytes, ..Self::new(Kind::OutOfRange, detail) }
    }

    /// Adds the number of the line at which an import stopped.
    #[must_use]
    pub(crate) fn at_line(self, line: u64) -> Self {
        let before = if line > 1 { " (the lines before it are stored)" } else { "" };
        let detail = format!("line {line}: {}{before}", self.detail);
        Self { line: Some(line), detail, fault: None, ..self }
    }

    pub(crate) fn at_offset(self, offset: u64) -> Self {
        Self { fault: Some(Fault::Offset(offset)), ..self }
    }

    pub(crate) fn at_step(self, step: u64) -> Self {
        Self { fault: Some(Fault::Step(step)), ..self }
    }

    /// Adds the member `error`, the only one that Upstash's clients read.
    #[must_use]
    pub(crate) fn with_error(self) -> Self {
        Self { adds_upstash_error_field: true, ..self }
    }

    /// There is no such key.
    pub(crate) fn no_such_key() -> Self {
        Self::new(Kind::NoSuchKey, "there is no such key, or it has expired")
    }

    /// The 412 for a failed precondition. `current` is the key's version; `None` if it is absent.
    pub(crate) fn version_mismatch(current: Option<u64>) -> Self {
        let detail = match current {
            Some(_) => {
                "precondition failed (a weak W/ tag never satisfies If-Match): read the key again"
            }
            None => "there is no such key",
        };
        Self { current, ..Self::new(Kind::VersionMismatch, detail) }
    }

    /// The path does not take this method.
    pub(crate) fn method_not_allowed(allow: &'static str) -> Self {
        let detail = format!("this path allows {allow}");
        Self { allow, ..Self::new(Kind::MethodNotAllowed, detail) }
    }

    /// The HTTP response, with the header that its kind needs (`WWW-Authenticate`, `Allow`,
    /// `Content-Range`, `Accept-Patch` or `Retry-After`), and any current version as `ETag`.
    pub(crate) fn reply(&self) -> Reply {
        let status = self.kind.parts().1;
        let mut reply = reply::whole(status, MEDIA_TYPE, self.body());
        let headers = reply.headers_mut();
        match self.kind {
            Kind::Unauthorised => {
                headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
            }
            Kind::MethodNotAllowed => {
                headers.insert(ALLOW, HeaderValue::from_static(self.allow));
            }
            Kind::OutOfRange => {
                let length = HeaderValue::try_from(format!("bytes */{}", self.value_bytes));
                headers.extend(length.map(|length| (CONTENT_RANGE, length)));
            }
            Kind::UnsupportedPatch => {
                headers.extend([accept_patch()]);
            }
            _ if status == StatusCode::SERVICE_UNAVAILABLE => {
                headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
            }
            _ => {}
        }
        if let Some(version) = self.current {
            headers.insert(hyper::header::ETAG, tag::value(version));
        }
        reply
    }

    /// [`Self::reply`] as raw HTTP/1.1 bytes, for a connection that closes afterwards. Of the
    /// kind's headers, only `Retry-After` is included.
    pub(crate) fn to_closing_response(&self) -> Vec<u8> {
        let status = self.kind.parts().1;
        let headers = if status == StatusCode::SERVICE_UNAVAILABLE {
            "cache-control: no-store\r\nretry-after: 1\r\n"
        } else {
            "cache-control: no-store\r\n"
        };
        connection_close_response(status, headers, &self.body())
    }

    /// Appends the problem as a JSON object.
    pub(crate) fn append(&self, to: &mut Vec<u8>) {
        append(&self.to_problem_json(), to);
    }

    fn body(&self) -> Vec<u8> {
        json(&self.to_problem_json())
    }

    fn to_problem_json(&self) -> ProblemJson<'_> {
        let (name, status) = self.kind.parts();
        ProblemJson {
            kind: format!("urn:piccolo:problem:{name}"),
            title: self.kind.title(),
            status: status.as_u16(),
            detail: &self.detail,
            outcome: (self.kind == Kind::OutcomeUnknown).then_some("unknown"),
            reported_by: (self.kind == Kind::OutcomeUnknown).then_some(self.reported_by),
            current_version: self.current.map(tag::text),
            line: self.line,
            fault: self.fault,
            error: self.adds_upstash_error_field.then_some(&self.detail),
        }
    }
}

impl From<BadQuery> for Problem {
    fn from(error: BadQuery) -> Self {
        Self::bad_request(error)
    }
}

/// What went wrong. The problem type is `urn:piccolo:problem:` followed by the name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Kind {
    /// An invalid parameter or header.
    BadRequest,
    /// The key in the path is empty, too long or badly escaped, or its database does not exist.
    BadKey,
    /// The token or the user's credentials are missing or wrong.
    Unauthorised,
    /// The origin or host is not allowed, the token is read-only, or the user lacks a permission.
    Forbidden,
    /// No such path.
    NoSuchPath,
    /// No such key.
    NoSuchKey,
    /// The path does not take this method.
    MethodNotAllowed,
    /// The value, or the results of a batch, are too large for a JSON response.
    NotAcceptable,
    /// The request body timed out.
    BodyTimeout,
    /// A collection in place of a string, a value that is not an integer, or a 64-bit overflow.
    WrongType,
    /// A long body without `Content-Length`.
    LengthRequired,
    /// A precondition on the key's version or existence, such as `If-Match`, is not met.
    VersionMismatch,
    /// The body is too long.
    BodyTooLarge,
    /// The path is too long.
    PathTooLong,
    /// A compressed body that would have to be decoded.
    EncodedBody,
    /// A `Range` beyond the value.
    OutOfRange,
    /// The head is too long, or has too many lines.
    HeadTooLarge,
    /// An unsupported header that would change the meaning of the request.
    NotImplemented,
    /// A node refused the connection or sent an unexpected answer.
    BadGateway,
    /// No node answers.
    NoNode,
    /// No node is known to serve the key at the moment.
    NotServed,
    /// A limit on concurrent work is reached, or writes are refused for now.
    Busy,
    /// A node did not answer in time.
    Timeout,
    /// It is unknown whether the write was executed.
    OutcomeUnknown,
    /// The cluster is full.
    OutOfMemory,
    /// The pointer names no value in the document.
    NoSuchValue,
    /// A change does not apply to the document.
    Conflict,
    /// A PATCH has an unknown content type.
    UnsupportedPatch,
    /// An import has found keys that exist. It has the type of [`Self::Conflict`].
    KeysExist,
    /// The cluster is read-only. It has the type of [`Self::Busy`].
    ReadOnly,
    /// A disk accepts no writes. It has the type of [`Self::Busy`].
    DiskFault,
}

/// Each kind with its name, status and title, in the order of the variants.
const KINDS: [(Kind, &str, u16, &str); 31] = [
    (Kind::BadRequest, "bad-request", 400, "Invalid request"),
    (Kind::BadKey, "bad-key", 400, "Invalid key"),
    (Kind::Unauthorised, "unauthorised", 401, "Missing or wrong token"),
    (Kind::Forbidden, "forbidden", 403, "Forbidden"),
    (Kind::NoSuchPath, "no-such-path", 404, "No such path"),
    (Kind::NoSuchKey, "no-such-key", 404, "No such key"),
    (Kind::MethodNotAllowed, "method-not-allowed", 405, "Method not allowed"),
    (Kind::NotAcceptable, "not-acceptable", 406, "Too large for a JSON response"),
    (Kind::BodyTimeout, "body-timeout", 408, "Request body timed out"),
    (Kind::WrongType, "wrong-type", 409, "Wrong value type for the operation"),
    (Kind::LengthRequired, "length-required", 411, "Content-Length required"),
    (Kind::VersionMismatch, "version-mismatch", 412, "Precondition failed"),
    (Kind::BodyTooLarge, "body-too-large", 413, "The body is too long"),
    (Kind::PathTooLong, "path-too-long", 414, "The path is too long"),
    (Kind::EncodedBody, "encoded-body", 415, "The body is compressed"),
    (Kind::OutOfRange, "out-of-range", 416, "Range not satisfiable"),
    (Kind::HeadTooLarge, "head-too-large", 431, "The headers are too long"),
    (Kind::NotImplemented, "not-implemented", 501, "Not implemented"),
    (Kind::BadGateway, "bad-gateway", 502, "Node refused the connection or sent a bad reply"),
    (Kind::NoNode, "no-node", 503, "No node answers"),
    (Kind::NotServed, "not-served", 503, "The key is not served at the moment"),
    (Kind::Busy, "busy", 503, "Overloaded"),
    (Kind::Timeout, "timeout", 504, "Timed out waiting for a node"),
    (Kind::OutcomeUnknown, "outcome-unknown", 504, "The outcome is unknown"),
    (Kind::OutOfMemory, "out-of-memory", 507, "The cluster is out of memory"),
    (Kind::NoSuchValue, "no-such-value", 404, "No value at the pointer"),
    (Kind::Conflict, "conflict", 409, "The change does not fit the document"),
    (Kind::UnsupportedPatch, "unsupported-patch", 415, "Unsupported patch format"),
    (Kind::KeysExist, "conflict", 409, "Some keys already exist"),
    (Kind::ReadOnly, "busy", 503, "Read-only"),
    (Kind::DiskFault, "busy", 503, "A disk is full or failing"),
];

impl Kind {
    /// The type's name and its HTTP status.
    pub(crate) fn parts(self) -> (&'static str, StatusCode) {
        let (_, name, status, _) = KINDS[self as usize];
        (name, StatusCode::from_u16(status).expect("each status has three digits"))
    }

    /// The short summary in the member `title`.
    fn title(self) -> &'static str {
        KINDS[self as usize].3
    }
}

/// The status, name and title of each problem type, once. Some are only for documents.
pub(super) fn types(of_documents: bool) -> impl Iterator<Item = (u16, &'static str, &'static str)> {
    let listed = KINDS.into_iter().filter(move |(kind, ..)| match kind {
        Kind::NoSuchValue | Kind::Conflict | Kind::UnsupportedPatch => of_documents,
        Kind::KeysExist | Kind::ReadOnly | Kind::DiskFault => false,
        _ => true,
    });
    listed.map(|(_, name, status, title)| (status, name, title))
}

/// The body of an error response: the fields of RFC 9457, and cerializer's extensions.
#[derive(Serialize)]
struct ProblemJson<'a> {
    #[serde(rename = "type")]
    kind: String,
    title: &'static str,
    status: u16,
    detail: &'a str,
    /// `unknown` if a write may have been executed.
    #[serde(skip_serializing_if = "Option::is_none")]
    outcome: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reported_by: Option<Reporter>,
    #[serde(skip_serializing_if = "Option::is_none")]
    current_version: Option<String>,
    /// The line at which an import has stopped.
    #[serde(skip_serializing_if = "Option::is_none")]
    line: Option<u64>,
    #[serde(flatten)]
    fault: Option<Fault>,
    /// Repeats `detail` for Upstash's clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'a str>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt as _;
    use serde_json::Value;
    use std::collections::BTreeSet;

    fn render(problem: &Problem) -> (Reply, Value) {
        let reply = problem.reply();
        let (parts, body) = reply.into_parts();
        let mut body = std::pin::pin!(body.collect());
        let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
        let std::task::Poll::Ready(body) = body.as_mut().poll(&mut cx) else {
            panic!("a problem is there at once")
        };
        let body = body.unwrap().to_bytes();
        let json = serde_json::from_slice(&body).unwrap();
        (Reply::from_parts(parts, reply::Body::whole(body)), json)
    }

    #[test]
    fn every_type_has_a_unique_name() {
        let mut names = BTreeSet::new();
        for (_, name, _) in types(true) {
            assert!(names.insert(name), "{name} stands twice");
        }
    }

    #[test]
    fn every_kind_reports_its_name_and_status() {
        for (index, (kind, ..)) in KINDS.into_iter().enumerate() {
            assert_eq!(kind as usize, index, "the table is in the order of the variants");
            let (name, status) = kind.parts();
            let (reply, json) = render(&Problem::new(kind, "why"));
            assert_eq!(reply.status(), status);
            assert_eq!(reply.headers()["content-type"], "application/problem+json");
            assert_eq!(json["type"], format!("urn:piccolo:problem:{name}"));
            assert_eq!(
                (&json["status"], &json["detail"]),
                (&status.as_u16().into(), &"why".into())
            );
            let is_retryable = status == StatusCode::SERVICE_UNAVAILABLE;
            assert_eq!(reply.headers().contains_key("retry-after"), is_retryable, "{name}");
            assert_eq!(json["outcome"] == "unknown", kind == Kind::OutcomeUnknown);
        }
    }

    #[test]
    fn a_mismatch_reports_the_current_version() {
        let (reply, json) = render(&Problem::version_mismatch(Some(255)));
        assert_eq!(reply.headers()["etag"], "\"00000000000000ff\"");
        assert_eq!(json["current_version"], "00000000000000ff");
        let (reply, json) = render(&Problem::version_mismatch(None));
        assert!(!reply.headers().contains_key("etag") && json.get("current_version").is_none());
    }

    #[test]
    fn headers_that_a_status_needs_are_there() {
        let reply = Problem::new(Kind::Unauthorised, "").reply();
        assert_eq!(reply.headers()["www-authenticate"], "Bearer");
        let reply = Problem::method_not_allowed("GET, HEAD").reply();
        assert_eq!(reply.headers()["allow"], "GET, HEAD");
    }

    #[test]
    fn a_closing_response_is_complete_http() {
        let text =
            String::from_utf8(Problem::new(Kind::Busy, "why").to_closing_response()).unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        assert!(head.starts_with("HTTP/1.1 503 Service Unavailable\r\n"), "{head}");
        for header in
            ["retry-after: 1", "connection: close", "content-type: application/problem+json"]
        {
            assert!(head.lines().any(|line| line == header), "{head}");
        }
        assert!(head.ends_with(&format!("content-length: {}", body.len())), "{head}");
        let json: Value = serde_json::from_str(body).unwrap();
        assert_eq!(json["type"], "urn:piccolo:problem:busy");
    }

    /// The guide lists every type.
    #[test]
    fn the_guide_has_every_type() {
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/applications/rest.md");
        let page = std::fs::read_to_string(page).unwrap();
        for (status, name, _) in types(true) {
            let row = format!("| `{name}` | {status} |");
            assert!(page.contains(&row), "no row {row}");
        }
    }
}
