//! The types of the admin API, which a node, the command line and the simulator share.
//!
//! * [`status`]: one node's view of itself and its cluster. Most replies derive from it.
//! * [`health`]: the aggregated health of the cluster.
//! * [`activity`]: hits, evictions, errors and hot keys.
//! * [`clock`]: wrong system clocks.
//! * [`differences`]: settings and versions that differ between nodes.
//! * [`forecast`]: what would happen if members left or failed.
//! * [`locator`]: the key groups and single-slot databases.
//! * [`verdict`]: OK, DEGRADED or DOWN, with advice.
//! * [`summary`]: the first line of a status.
//! * [`service`]: whether a node can serve clients, and which writes fail.
//! * [`recovery`]: what is lost if the dead members are removed after a quorum loss.
//! * [`refusal`]: nodes that are refused their names.
//! * [`ring`]: the target placement, and the location of a key.
//! * [`settings`]: the table of all settings, and those that the cluster stores.
//! * [`shortage`]: the memory or zone that replicas lack.
//! * [`Token`]: the bearer token. Reading its file is the only I/O in this crate.
#![forbid(unsafe_code)]

pub mod activity;
pub mod cache;
pub mod changes;
pub mod clock;
pub mod differences;
pub mod forecast;
pub mod health;
pub mod identity;
pub mod leaders;
pub mod leave;
pub mod locator;
pub mod recovery;
pub mod refusal;
pub mod ring;
pub mod service;
pub mod settings;
pub mod shortage;
pub mod slow_node;
pub mod status;
pub mod summary;
mod token;
pub mod verdict;

pub use status::Status;
pub use token::Token;

/// Query of `GET /v1/node` that delays the exit of a leaving node until the outcome is read.
pub const AWAIT_LEAVE_OUTCOME_QUERY: &str = "watch=leave";

/// Query that removes a member even if this node sees no majority, or slots wait for the member.
/// It also starts a leave for which the other nodes lack room.
pub const FORCE_REMOVAL_QUERY: &str = "force=true";
