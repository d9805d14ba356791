//! HTTP replies of the admin server: JSON, and problem details (RFC 9457).

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use hyper::{Response, StatusCode};
use piccolo_http::problem::{MEDIA_TYPE, connection_close_response};
use serde::Serialize;

use super::requests::{Request, Requests};

/// A reply with its whole body in memory.
pub(crate) type Reply = Response<Full<Bytes>>;

/// `body` as JSON.
pub(crate) fn json(status: StatusCode, body: &impl Serialize) -> Reply {
    build_reply(status, "application/json", json_line(body))
}

/// What went wrong and what to do about it, as `application/problem+json`.
pub(crate) fn problem(status: StatusCode, detail: &str) -> Reply {
    build_reply(status, MEDIA_TYPE, problem_json_body(status, detail))
}

/// Encodes a [`problem`] as a raw HTTP reply with `connection: close`.
pub(crate) fn encode_problem(status: StatusCode, detail: &str) -> Vec<u8> {
    connection_close_response(status, "", &problem_json_body(status, detail))
}

fn problem_json_body(status: StatusCode, detail: &str) -> Vec<u8> {
    json_line(&serde_json::json!({
        "type": "about:blank",
        "title": status.canonical_reason().unwrap_or("Error"),
        "status": status.as_u16(),
        "detail": detail,
    }))
}

/// 405: the path exists, but only for the methods in `allow`.
pub(crate) fn method_not_allowed(allow: &'static str) -> Reply {
    let detail = format!("this path takes {allow} only");
    let mut reply = problem(StatusCode::METHOD_NOT_ALLOWED, &detail);
    reply.headers_mut().insert(ALLOW, HeaderValue::from_static(allow));
    reply
}

/// Queues `request` for the reactor, and answers 202 with `body`, or 503 if the queue is full.
pub(super) fn accept(requests: &Requests, request: Request, body: &impl Serialize) -> Reply {
    match requests.push(request) {
        Ok(()) => json(StatusCode::ACCEPTED, body),
        Err(_) => problem(StatusCode::SERVICE_UNAVAILABLE, "the node is busy: retry later"),
    }
}

/// A 200 reply with a text body of this media type.
pub(crate) fn text(kind: &'static str, body: String) -> Reply {
    build_reply(StatusCode::OK, kind, body.into())
}

/// `body` as JSON, followed by a newline.
fn json_line(body: &impl Serialize) -> Vec<u8> {
    // Cannot fail: our own types hold only strings and numbers.
    let mut text = serde_json::to_vec(body).unwrap_or_default();
    text.push(b'\n');
    text
}

/// A reply with the media type `kind` and `cache-control: no-store`.
pub(super) fn build_reply(status: StatusCode, kind: &'static str, text: Vec<u8>) -> Reply {
    let mut reply = Response::new(Full::new(Bytes::from(text)));
    *reply.status_mut() = status;
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    reply.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    reply
}
