//! The HTTP semantics of the REST API. No I/O: parses requests into store operations, and builds
//! responses.
//!
//! * [`route`]: routing, and the key in a path.
//! * [`percent`]: the percent-encoding of URLs.
//! * [`query`]: query parameters.
//! * [`ttl`]: times to live, such as `60s`.
//! * [`tag`]: versions as ETags.
//! * [`condition`]: `If-Match` and `If-None-Match`.
//! * [`accept`]: content negotiation.
//! * [`meta`]: the content type that is stored with a value.
//! * [`base64`]: bytes that JSON cannot hold.
//! * [`envelope`]: a value in JSON.
//! * [`problem`]: errors, as `application/problem+json`.
//! * [`reply`]: responses, buffered or streamed.
//! * [`bearer`]: the bearer token.
//! * [`host`]: the `Host` check against DNS rebinding.
//! * [`head`]: checks on the head of every request.
//! * [`range`]: range requests.
//! * [`cors`]: allowed web origins.
//! * [`json`]: parsing of JSON request bodies.
//! * [`operation`]: one operation on one key.
//! * [`item`]: operations in JSON.
//! * [`collection`]: collections in an export or import.
//! * `collection_request`, `elements`: requests for one collection, and its JSON.
//! * `document`: requests for JSON documents.
//! * [`long_value`]: a value in JSON that is decoded in chunks.
//! * [`upstash`]: Redis commands in JSON.
//! * [`event`]: changes as server-sent events.
//! * `channel`: channel names, and messages as server-sent events.
//! * [`openapi`]: the OpenAPI description.

pub(crate) mod accept;
pub(crate) mod base64;
pub(crate) mod bearer;
pub(crate) mod channel;
pub(crate) mod collection;
pub(crate) mod collection_request;
pub(crate) mod condition;
pub(crate) mod cors;
pub(crate) mod document;
pub(crate) mod elements;
pub(crate) mod envelope;
pub(crate) mod event;
pub(crate) mod head;
pub(crate) mod item;
pub(crate) mod json;
pub(crate) mod long_value;
pub(crate) mod meta;
pub(crate) mod openapi;
pub(crate) mod operation;
pub(crate) mod problem;
pub(crate) mod query;
pub(crate) mod range;
pub(crate) mod reply;
pub(crate) mod route;
pub(crate) mod tag;
pub(crate) mod ttl;
pub(crate) mod upstash;

pub(crate) use piccolo_http::{host, percent};
