//! The nodes, reached by native Cap'n Proto.
//!
//! * [`answer`]: what a node says, and what goes wrong on the way.
//! * [`answers`]: the same for many requests at once.
//! * [`socket`]: a conversation with its socket.
//! * [`channel`]: the one connection to a node that small requests share.
//! * [`stream`]: a connection that carries one body at a time.
//! * [`redis`]: connections for commands that the native protocol does not have.
//! * [`node`]: a node, with its connections.
//! * [`cluster`]: all nodes, and which of them is asked.
//! * [`many`]: many requests at once.

pub mod answer;
pub mod answers;
pub mod channel;
pub mod cluster;
pub mod lane;
pub mod many;
pub mod node;
pub mod redis;
pub mod socket;
pub mod stream;
