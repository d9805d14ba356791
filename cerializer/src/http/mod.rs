//! What HTTP means here. No I/O: heads and bytes go in, requests of the store and answers come out.
//!
//! * [`route`]: which path is what, and the key in it.
//! * [`percent`]: bytes that paths cannot hold, escaped with `%`.
//! * [`query`]: parameters behind the `?`.
//! * [`ttl`]: times to live, such as `60s`.
//! * [`tag`]: versions as ETags.
//! * [`condition`]: `If-Match` and `If-None-Match`.
//! * [`accept`]: whether JSON is asked for.
//! * [`meta`]: the type of a value, kept with it.
//! * [`base64`]: bytes that JSON cannot hold.
//! * [`envelope`]: a value in JSON.
//! * [`problem`]: what can go wrong, as `application/problem+json`.
//! * [`reply`]: answers, whole or in pieces.
//! * [`bearer`]: the token.
//! * [`host`]: whose name a request uses.
//! * [`head`]: what no request may say.
//! * [`range`]: a part of a value.
//! * [`cors`]: which web pages may ask.
//! * [`json`]: JSON that clients send.
//! * [`operation`]: one thing to do with one key.
//! * [`item`]: operations in JSON.
//! * `reads`: a batch of nothing but `get`.
//! * `verbatim`: bytes that need no escape in JSON.
//! * [`collection`]: hashes, lists and sets in JSON.
//! * [`long_value`]: a value in JSON that is decoded in pieces.
//! * [`upstash`]: Redis commands in JSON.
//! * [`event`]: changes as server-sent events.
//! * [`openapi`]: the description of it all.

pub mod accept;
pub mod base64;
pub mod bearer;
pub mod collection;
pub mod condition;
pub mod cors;
pub mod envelope;
pub mod event;
pub mod head;
pub mod host;
pub mod item;
pub mod json;
pub mod long_value;
pub mod meta;
pub mod openapi;
pub mod operation;
pub mod percent;
pub mod problem;
pub mod query;
pub mod range;
mod reads;
pub mod reply;
pub mod route;
pub mod tag;
pub mod ttl;
pub mod upstash;
mod verbatim;
