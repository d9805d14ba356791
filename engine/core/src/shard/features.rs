//! The features that build on replicated slots, each in one directory.
//!
//! A feature's `leader` module is its part at the leader of a slot. The rest runs at the client's
//! shard.

pub(crate) mod backup;
pub(crate) mod blocking;
pub(crate) mod cache;
pub(crate) mod disk_probes;
pub(crate) mod keyspace;
pub(crate) mod leader;
pub(crate) mod lost_slots;
pub(crate) mod messaging;
pub(crate) mod pubsub;
pub(crate) mod read_only;
pub(crate) mod registers;
pub(crate) mod scripts;
pub(crate) mod settings;
pub(crate) mod tracking;
pub(crate) mod transactions;
pub(crate) mod users;
pub(crate) mod watchers;
