//! Cluster membership and failure detection: SWIM with Lifeguard, as a sans-IO state machine.
//!
//! The caller feeds [`Gossip`] its inputs (datagrams and the time) and polls it for outputs
//! ([`Gossip::next_action`]). It opens no socket, reads no clock and starts no thread. Its timers
//! are internal: the caller sees only the next [`Gossip::deadline`]. All randomness comes from one
//! seed, so a run can be repeated exactly.
//!
//! The caller's loop: call [`Gossip::receive`] for each datagram and [`Gossip::advance`] at the
//! deadline, then drain [`Gossip::next_action`]. After a process pause, deliver the queued
//! datagrams before advancing.
//!
//! `ALGORITHM.md` in this crate's folder describes the protocol and its invariants.
#![forbid(unsafe_code)]

mod action;
mod bootstrap;
mod cluster_conflicts;
mod config;
mod failure_detector;
mod gossip;
mod member;
mod mismatch;
mod name_checks;
mod pending_join;
mod protocol;
mod retransmit_queue;
mod roster;
mod seed_checks;
mod stats;
mod succession;
mod table;
mod takeovers;
mod timers;

pub use action::{Action, Event, Fatal};
pub use config::{Config, ConfigError};
pub use gossip::{Gossip, Me, RemoveError, Start};
pub use member::{Member, State, TextFault, check_name, check_zone};
pub use mismatch::{Mismatch, PasswordMatch, Refused};
pub use protocol::auth::{AuthFault, KeyFault, Keys};
pub use protocol::clock::ClockReading;
pub use protocol::home::HomeReport;
pub use protocol::hot_slots::{HotSlotReport, SlotList};
pub use protocol::keyring::{Keyring, Secret, Signature};
pub use protocol::leave::{LeaveAction, LeaveAnswer, LeaveMessage, LeaveRequest, LeaveResult};
pub use protocol::message::{HeartbeatMessage, HeartbeatQuery, HeartbeatReply};
pub use protocol::reject::{Malformed, Reject};
pub use protocol::report::{Load, Report, ShortIds};
pub use protocol::worker::WorkerName;
pub use roster::{Roster, RosterEntry, RosterStatus};
pub use stats::{ProbeTimes, Stats};
pub use takeovers::{NameFault, NameRefusal};
