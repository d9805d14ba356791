//! The upstream side: connections to the nodes, in native Cap'n Proto and RESP.
//!
//! * [`answer`]: a node's answer, and the failures that prevent one.
//! * `transport`: reading and writing at the same time.
//! * `connector`: the user and the TLS settings with which connections are opened.
//! * `authenticator`: asks a node whether credentials are valid.
//! * [`socket`]: the native handshake.
//! * [`channel`]: a pipelined connection that small requests share.
//! * [`body_connection`]: a dedicated connection that carries one large body at a time.
//! * [`redis`]: RESP connections, for commands that the native protocol lacks.
//! * [`lane`]: which of a node's shared connections a request uses.
//! * [`node`]: one node's connections.
//! * `routing`: the known nodes, and the leader of each slot.
//! * [`cluster`]: request routing and failover.
//! * [`batch`]: batches of requests, and their answers.

pub(crate) mod answer;
pub(crate) mod authenticator;
pub(crate) mod batch;
pub(crate) mod body_connection;
pub(crate) mod channel;
pub(crate) mod cluster;
pub(crate) mod connector;
pub(crate) mod lane;
mod local_reads;
pub(crate) mod node;
pub(crate) mod redis;
mod routing;
pub(crate) mod socket;
pub(crate) mod transport;
