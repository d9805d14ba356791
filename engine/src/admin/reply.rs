//! Answers of the admin listener: JSON, and problems as RFC 9457 has them.

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use hyper::{Response, StatusCode};
use serde::Serialize;

const PROBLEM: &str = "application/problem+json";

/// An answer, complete in memory.
pub type Reply = Response<Full<Bytes>>;

/// `body` as JSON.
pub fn json(status: StatusCode, body: &impl Serialize) -> Reply {
    whole(status, "application/json", line(body))
}

/// What went wrong and what to do about it, as `application/problem+json`.
pub fn problem(status: StatusCode, detail: &str) -> Reply {
    whole(status, PROBLEM, problem_text(status, detail))
}

/// A [`problem`] as it stands on the wire, for a connection that closes behind it.
pub fn last_words(status: StatusCode, detail: &str) -> Vec<u8> {
    let body = problem_text(status, detail);
    let head = format!(
        "HTTP/1.1 {status}\r\ncontent-type: {PROBLEM}\r\nconnection: close\r\n\
         content-length: {}\r\n\r\n",
        body.len()
    );
    [head.into_bytes(), body].concat()
}

fn problem_text(status: StatusCode, detail: &str) -> Vec<u8> {
    line(&serde_json::json!({
        "type": "about:blank",
        "title": status.canonical_reason().unwrap_or("Error"),
        "status": status.as_u16(),
        "detail": detail,
    }))
}

/// The path is there, but for another method.
pub fn method_not_allowed(allow: &'static str) -> Reply {
    let detail = format!("this path takes {allow} only");
    let mut reply = problem(StatusCode::METHOD_NOT_ALLOWED, &detail);
    reply.headers_mut().insert(ALLOW, HeaderValue::from_static(allow));
    reply
}

/// The reactor has no room for another request.
pub(super) fn busy() -> Reply {
    problem(StatusCode::SERVICE_UNAVAILABLE, "the node is busy: ask again")
}

/// A text of this media type.
pub fn text(kind: &'static str, body: String) -> Reply {
    whole(StatusCode::OK, kind, body.into())
}

fn line(body: &impl Serialize) -> Vec<u8> {
    // Our own types of strings and numbers: there is nothing that JSON could not hold.
    let mut text = serde_json::to_vec(body).unwrap_or_default();
    text.push(b'\n');
    text
}

fn whole(status: StatusCode, kind: &'static str, text: Vec<u8>) -> Reply {
    let mut reply = Response::new(Full::new(Bytes::from(text)));
    *reply.status_mut() = status;
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    reply.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    reply
}
