//! Request checks and encodings shared by a node's admin port and by `cerializer`. No I/O.
//!
//! * [`bearer`]: the bearer token check.
//! * [`gzip`]: compression for clients that ask for it.
//! * [`host`]: the `Host` header.
//! * [`percent`]: the percent-encoding of URLs.
//! * [`query`]: query parameters.
//! * [`problem`]: `application/problem+json` responses that bypass hyper.
//!
//! Each server has its own access policy, accept loop and timeouts. The admin port takes no bodies
//! and has a timer per connection; `cerializer` streams bodies and sweeps all its connections.
//! Timers suit the admin port, which has few connections. The sweep keeps timers off the path of
//! a REST request.
#![forbid(unsafe_code)]

pub mod bearer;
pub mod gzip;
pub mod host;
pub mod percent;
pub mod problem;
pub mod query;
