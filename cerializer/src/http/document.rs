//! JSON documents. Each request is one `PICCOLO.JSON.*` command, so the node that has the document
//! checks the conditions, resolves the pointer and parses the body.
//!
//! * [`request`]: the command for a request.
//! * [`outcome`]: the meaning of its reply.
//! * [`lossless`]: whether the stored value equals the body.
//! * [`line`](mod@line): a document in an export or import.

pub(crate) mod line;
pub(crate) mod lossless;
pub(crate) mod outcome;
pub(crate) mod request;

use hyper::header::{HeaderName, HeaderValue};

/// The header that lists the formats of a PATCH (RFC 5789, 3.1).
pub(crate) fn accept_patch() -> (HeaderName, HeaderValue) {
    let formats = "application/json-patch+json, application/merge-patch+json";
    (HeaderName::from_static("accept-patch"), HeaderValue::from_static(formats))
}
