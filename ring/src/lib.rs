//! Slot placement and replication: which nodes should own a slot, and which do. No I/O, no clock,
//! no randomness.
//!
//! * [`placement`]: consistent hashing of slots onto nodes, as a pure function of the membership.
//! * [`group`]: the Raft-like consensus among the replicas of one slot.
//! * [`token`]: the positions on the hash ring that a member's name determines.
//! * [`stable_hash`]: the hash of tokens and digests, identical in every build.
#![forbid(unsafe_code)]

mod assignment;
pub mod group;
pub mod placement;
mod share;
pub mod stable_hash;
pub mod teams;
pub mod token;
pub mod workers;
pub mod zones;
