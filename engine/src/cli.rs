//! The command line of `piccolo`, and the commands that need a node's configuration or files.
//!
//! * [`dev`]: a local development cluster.
//! * [`init`], [`certificate`]: the files of a production cluster.
//! * [`backup`]: a verified copy of a data directory.
//! * [`cluster_backup`]: the flags for the backup of a cluster.
//!
//! The commands that operate a running cluster are in [`piccolo_cli`].

mod backup;
mod certificate;
mod cluster_backup;
mod dev;
mod help;
mod init;
mod node_config;
mod redis_server;
mod run;

use std::ffi::{OsStr, OsString};

use clap::{CommandFactory, Parser};
use piccolo_cli::QueryFlags;
use piccolo_cli::backup::RestoreFlags;
use piccolo_cli::config::ConfigFlags;
use piccolo_cli::export::ExportFlags;
use piccolo_cli::import::ImportFlags;
use piccolo_cli::leave::LeaveFlags;
use piccolo_cli::locate::LocateFlags;
use piccolo_cli::moves::MovesFlags;
use piccolo_cli::recover::RecoverFlags;
use piccolo_cli::remove::RemoveFlags;
use piccolo_cli::status::StatusFlags;
use piccolo_cli::top::TopFlags;
use piccolo_program::manual::Manual;

use crate::config::flags::ServeArguments;

use node_config::parse_arguments;
pub use run::run;

/// A distributed key:value store, compatible with Redis clients
#[derive(Parser, Debug)]
#[command(name = "piccolo", version, mut_subcommands = node_config::add_flag)]
#[command(max_term_width = piccolo_program::manual::HELP_COLUMNS_MAX)]
pub(crate) enum CommandLine {
    /// Run a node: create a cluster, or join one
    Serve(Box<ServeArguments>),
    /// Write the secrets, certificates and settings of a new cluster
    ///
    /// The new folder has a subfolder each for the nodes, the REST gateway, backups and Prometheus.
    /// Each role gets only the secrets that it needs. The folder must not exist.
    ///
    /// Example: piccolo init production db1,db2,db3 --max-memory 4g
    Init(init::InitFlags),
    /// Print a new certificate and key for a REST gateway, valid for a year
    ///
    /// Run it on a node of a cluster that `piccolo init` has set up.
    Certificate(certificate::CertificateFlags),
    /// Run one node in place of redis-server, with its file and options
    #[command(override_help = redis_server::HELP)]
    RedisServer {
        /// An optional redis.conf, and directives such as --port 6380
        #[arg(allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Run a cluster on this machine, and experiment with it
    ///
    /// While it runs, type `load` to start clients, and then `kill 2`, `cut 2`, `pause 2`, `heal`,
    /// `add` or `leave 3`. dev reports what the cluster did and what the clients saw. `help` lists
    /// all commands.
    Dev(dev::DevFlags),
    Call(piccolo_cli::call::CallArguments),
    /// Show the cluster's health (OK, DEGRADED or DOWN), and what to do first
    Status(StatusFlags),
    /// Watch the throughput, latency, memory and connections of each node
    Top(TopFlags),
    /// List the members of the cluster
    Members(QueryFlags),
    /// Draw the ring: which node should lead each slot, and whether it does
    Ring(QueryFlags),
    /// Show a key's slot and its leader
    Locate(LocateFlags),
    Config(ConfigFlags),
    /// Show, pause or resume rebalancing in the whole cluster
    ///
    /// A pause lasts until `piccolo moves resume`. It does not affect running migrations, the
    /// repair of under-replicated slots, `piccolo leave` or elections.
    Moves(MovesFlags),
    /// Back up a running cluster into a file, or copy one node's data directory
    ///
    /// With --from, the file has all keys and function libraries, every write that was acknowledged
    /// before the command began, and only whole transactions. `piccolo restore` reads it.
    ///
    /// With --data-dir, the node may be running. A transaction across slots can be restored half
    /// done if it ran while several nodes, or a node with several shards, were copied.
    #[command(args = cluster_backup::backup_arguments())]
    Backup,
    /// Restore a cluster's backup into a cluster of any size
    Restore(RestoreFlags),
    /// Decommission a node: it migrates its slots to other nodes and exits
    ///
    /// With a NAME from `piccolo members`, --admin may be any node, or a load balancer.
    ///
    /// Refused if the other nodes would then use more than 90 % of their --max-memory for keys that
    /// they cannot evict. To remove several nodes, name them all in one command: their keys then
    /// migrate only once.
    Leave(LeaveFlags),
    /// Permanently remove a dead member, and free its name
    ///
    /// Slots that have no other replica are recreated empty: their keys are lost.
    ///
    /// Refused until `piccolo members` shows the member as dead. That takes 3 to 8 s, about 15 s if
    /// it had recently paused, and up to 25 s if most nodes died at once. A stopped member can be
    /// removed at once if every slot is served without it.
    ///
    /// Without --force, it is also refused if the node at --admin has no quorum of members, or if
    /// that node has a data directory and slots are unavailable: the dead member's disk may hold
    /// the latest writes. In that case prefer `piccolo recover`, which shows what is lost.
    Remove(RemoveFlags),
    /// Recover from quorum loss by permanently removing all dead members
    ///
    /// Shows what would be lost, and asks for confirmation. A slot with a surviving replica resumes
    /// from it, and may lack the latest writes. A slot with none is recreated empty. If the dead
    /// members can be restarted under their names, do that instead. Refused if one of them answers
    /// this machine at its admin port.
    ///
    /// A transaction across slots is left half done only if one of its slots loses committed data.
    Recover(RecoverFlags),
    Export(ExportFlags),
    /// Copy the keys of Redis or Valkey, from an RDB file or a running server
    ///
    /// Strings, hashes, lists, sets, sorted sets and streams are copied with their TTLs. The source
    /// is only read. A key that the target already has stays, and the command exits with 1, unless
    /// it has --replace or --keep-existing.
    ///
    /// Stop the writers of a running server first: if its keys change during the import, the
    /// command exits with 1. With --follow, the writers keep running, and stop only for the
    /// cut-over.
    ///
    /// To move to Redis, Valkey or another cluster, give Piccolo as the source.
    Import(ImportFlags),
    /// Completions and man pages.
    #[command(flatten)]
    Manual(Manual),
}

/// The help command to suggest after a usage error; `first` is the program's first argument.
fn help_of(first: Option<&OsStr>) -> String {
    let cli = CommandLine::command();
    let command = first.and_then(|first| cli.find_subcommand(first));
    command
        .map_or("piccolo --help".into(), |command| format!("piccolo {} --help", command.get_name()))
}

#[cfg(test)]
mod tests;
