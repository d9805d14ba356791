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

pub mod accept;
pub mod base64;
pub mod bearer;
pub(crate) mod channel;
pub mod collection;
pub(crate) mod collection_request;
pub mod condition;
pub mod cors;
pub(crate) mod document;
pub(crate) mod elements;
pub mod envelope;
pub mod event;
pub mod head;
pub mod item;
pub mod json;
pub mod long_value;
pub mod meta;
pub mod openapi;
pub mod operation;
pub mod problem;
pub mod query;
pub mod range;
pub mod reply;
pub mod route;
pub mod tag;
pub mod ttl;
pub mod upstash;

pub use piccolo_http::{host, percent};
