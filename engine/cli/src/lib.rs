//! The commands of `piccolo` that operate a running cluster.
//!
//! * [`members`], [`ring`], [`locate`]: query a running node over its admin port.
//! * [`status`], [`moves`]: the cluster's health; show, pause and resume rebalancing.
//! * [`top`]: the load of each node, live.
//! * [`leave`], [`remove`], [`recover`]: decommission a node; remove a dead member, or all dead
//!   members after a quorum loss.
//! * [`call`]: send one Redis command.
//! * [`config`]: show and store the settings of the cluster.
//! * [`import`]: copy the keys of Redis, from a file or a server.
//! * [`backup`]: back up a cluster into a file, and restore it.
//! * [`http`], [`nodes`]: the client of the admin API, and the addresses that it tries.
//! * [`kubernetes`]: the client of the Kubernetes API.
//! * [`output`], [`terminal`]: tables, JSON and units; colors and prompts.
//! * [`error`]: the errors, one line each.
#![forbid(unsafe_code)]

pub mod backup;
pub mod call;
pub mod config;
pub mod deadline;
pub mod error;
pub mod export;
pub mod http;
pub mod import;
mod interrupt;
pub mod kubernetes;
pub mod leave;
pub mod locate;
mod login;
pub mod members;
pub mod moves;
pub mod nodes;
pub mod output;
mod overview;
mod progress_bar;
pub mod recover;
pub mod remove;
pub mod ring;
pub mod staged_file;
pub mod status;
mod teams;
mod temporary;
pub mod terminal;
mod tls;
pub mod top;
mod transfer;
mod write_guard;

use clap::Args;

pub use error::CliError;
pub use output::Output;

/// The flags of every command that queries a node.
#[derive(Args, Debug, Clone)]
pub struct QueryFlags {
    /// The nodes to query.
    #[command(flatten)]
    pub admin: nodes::Nodes,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    pub output: Output,
}
