//! The errors of the CLI commands.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use piccolo_program::text::escaped;
use piccolo_schema::ids::Slot;
use piccolo_text::plural::{count_phrase, names_phrase};
use piccolo_wal::DiskError;

use super::nodes::DEFAULT_ADMIN_ADDRESS;
use super::tls::advice_unless_tls;
use crate::transfer::error::ImportError;

/// Why a command failed. Each message is one line for the user.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    /// A data directory cannot be read or written.
    #[error("{}: {error}", .path.display())]
    Disk {
        /// The directory.
        path: PathBuf,
        /// The cause.
        error: DiskError,
    },
    /// A TLS file is unusable.
    #[error(transparent)]
    Tls(#[from] piccolo_tls::Error),
    /// No node answers there.
    #[error("cannot reach a node at {address}: {reason}{}",
        advice_unless_tls(.reason, unreachable_advice(.address)))]
    Unreachable {
        /// Address as given.
        address: String,
        /// The OS error.
        reason: String,
        /// Whether the connection was refused or reset, which means that no node runs there any
        /// more.
        closed: bool,
    },
    /// No node answers at any of several addresses.
    #[error("cannot reach any node: {}", .silences.join("; "))]
    NoneAnswers {
        /// Each address with its error.
        silences: Vec<String>,
    },
    /// `piccolo leave` was given several addresses, so chance would decide which node leaves.
    #[error(
        "--admin lists several nodes: name the member that should leave, or give only its address"
    )]
    SeveralToLeave,
    /// A server replies there, but it is not a node's admin port.
    #[error("{address} is not a node's admin port: {what} (use --admin ADDR)")]
    NotANode {
        /// Address as given.
        address: String,
        /// What is wrong with its reply.
        what: String,
    },
    /// The node refused the request.
    #[error("{address} refused with status {status}: {detail}")]
    Refused {
        /// Address as given.
        address: String,
        /// The HTTP status code.
        status: u16,
        /// The node's error message.
        detail: String,
    },
    /// The wait timed out while the node is still leaving.
    #[error(
        "{name} still has {} to hand over after {}; it continues to leave (see `piccolo members`)",
        count_phrase(*slots as usize, "slot", "slots"),
        count_phrase(*seconds as usize, "second", "seconds")
    )]
    StillLeaving {
        /// Name of the node.
        name: String,
        /// Slots that it still has to hand over.
        slots: u32,
        /// How long the command waited.
        seconds: u64,
    },
    /// The node exited before it had handed over its slots.
    #[error(
        "{name} has exited, and {slots} slots were not handed over: keys without a replica on \
         another node are lost (see its log for the cause)"
    )]
    NotHandedOver {
        /// Name of the node.
        name: String,
        /// Slots that it led when it was last seen.
        slots: u32,
    },
    /// The node was stopped before its leave was complete, and the cluster expects it back.
    #[error(
        "{name} was stopped before it had left, and stays a member{}: keep its data, start it \
         again, and repeat `piccolo leave`",
        slots_not_handed_over_suffix(*slots)
    )]
    StaysMember {
        /// Name of the node.
        name: String,
        /// Slots that it still held.
        slots: u32,
    },
    /// The node left without some of its replicas being replaced first. No key is lost.
    #[error(
        "{name} was stopped before its replicas of {} were replaced; other members hold the \
         keys (see `piccolo status` at one of them)",
        count_phrase(*slots as usize, "slot", "slots")
    )]
    LeftEarly {
        /// Name of the node.
        name: String,
        /// Slots that it still held.
        slots: u32,
    },
    /// The node exited or stopped responding without reporting the outcome of its leave.
    #[error(
        "{name} no longer answers, and is not known to have left{}: keep its data, and see \
         `piccolo members` at another node",
        slots_not_handed_over_suffix(*slots)
    )]
    LeaveUnconfirmed {
        /// Name of the node.
        name: String,
        /// Slots that it held when it was last seen.
        slots: u32,
    },
    /// The member that was to be removed answers again.
    #[error("{name} was not removed: it is responding again")]
    CameBack {
        /// Name of the member.
        name: String,
    },
    /// The node was asked to remove a member, and has not.
    #[error("{name} is still not removed after {seconds} seconds: see the node's log")]
    NotRemoved {
        /// Name of the member.
        name: String,
        /// How long the command waited.
        seconds: u64,
    },
    /// The node was asked to pause or resume rebalancing, and has not.
    #[error("the pause or resume has not taken effect after {seconds} seconds: see the node's log")]
    NotPaused {
        /// How long the command waited.
        seconds: u64,
    },
    /// Members that do not answer are not known to be dead yet.
    #[error(
        "nothing was recovered: {} suspect; repeat the command when `piccolo members` shows dead \
         or alive, within about 25 s",
        names_phrase(names, "is", "are")
    )]
    NotDeadYet {
        /// Names of the members.
        names: Vec<String>,
    },
    /// Nodes are still starting, so it is not known yet what is lost.
    #[error(
        "nothing was recovered: {} still starting, so it is not known what is missing; repeat the \
         command if `piccolo status` then recommends it",
        names_phrase(names, "is", "are")
    )]
    StillStarting {
        /// Names of the nodes.
        names: Vec<String>,
    },
    /// Removing members needs a confirmation, but there is no terminal to ask on.
    #[error(
        "cannot ask for confirmation without a terminal, or with -o json: review what would be \
         lost, then use --yes"
    )]
    NobodyToAsk,
    /// The user declined the confirmation.
    #[error("nothing was changed")]
    SaidNo,
    /// Some slots are still unavailable after the wait, even with the dead members removed.
    #[error(
        "{served} of {all} slots are served after {seconds} seconds; the rest are still \
         recovering, or need members that do not respond (see `piccolo status`)",
        all = Slot::COUNT
    )]
    NotRecovered {
        /// Slots that are served.
        served: u32,
        /// How long the command waited.
        seconds: u64,
    },
    /// Another process listens on a port that `dev` needs.
    #[error("address in use: {address} ({}? use --{flag})", likely_port_user(flag))]
    AddressInUse {
        /// The flag that changes the port.
        flag: &'static str,
        /// The first such address.
        address: SocketAddr,
    },
    /// A port that `dev` needs cannot be bound for another reason.
    #[error("cannot listen on {address}: {reason} (use --{flag})")]
    CannotListen {
        /// The flag that changes the port.
        flag: &'static str,
        /// The first such address.
        address: SocketAddr,
        /// The OS error.
        reason: String,
    },
    /// There are not enough ports above the base port.
    #[error(
        "--base-port {base_port}: {} ports up to {last}: give a lower one",
        count_phrase((*nodes).into(), "node needs", "nodes need")
    )]
    PortsEnd {
        /// As given.
        base_port: u16,
        /// Number of nodes.
        nodes: u16,
        /// The highest port that would be needed.
        last: u32,
    },
    /// A process of `dev` exited during startup.
    #[error("{node} exited unexpectedly ({status}){}", output_hint(*.spoke))]
    NodeEnded {
        /// Its name.
        node: String,
        /// Its exit status.
        status: String,
        /// Whether it wrote any output, which has been shown already.
        spoke: bool,
    },
    /// All nodes of `dev` have exited, and at least one of them crashed.
    #[error("no node is left: {}", describe_key_persistence(data_dir.as_deref()))]
    NoNodeLeft {
        /// Where the nodes kept their keys, if on disk.
        data_dir: Option<PathBuf>,
    },
    /// A node of `dev` did not become ready.
    #[error("{node} is not ready after {seconds} seconds: {reason}")]
    NotReady {
        /// Its name.
        node: String,
        /// How long `dev` waited.
        seconds: u64,
        /// The last reason that it reported.
        reason: String,
    },
    /// An import failed, or did not copy all keys.
    #[error(transparent)]
    Import(ImportError),
    /// An OS call failed, such as starting a process or installing a signal handler.
    #[error("cannot {what}: {error}")]
    System {
        /// What was tried.
        what: &'static str,
        /// The OS error.
        error: io::Error,
    },
    /// The file of `--requirepass-file` is unusable.
    #[error("--requirepass-file {}: {why}", file.display())]
    PasswordFile {
        /// Its path.
        file: PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// The command's output could not be written.
    #[error("cannot write the output: {0}")]
    Output(io::Error),
    /// `piccolo leave` was given addresses in both ways.
    #[error(
        "no member has such a name (see `piccolo members`): give names with --admin, or admin \
         addresses without it, not both"
    )]
    AddressesAndAdmin,
    /// The nodes that should leave together are in different clusters.
    #[error("{} and {} are not in the same cluster: check the addresses", names[0], names[1])]
    DifferentClusters {
        /// Names of two of them.
        names: [String; 2],
    },
    /// The other nodes could not hold the keys of the nodes that should leave.
    #[error("{}; --force starts the leave anyway", escaped(reason))]
    LeaveRefused {
        /// The node's explanation.
        reason: String,
    },
    /// Another command has canceled the leave that this one waited for.
    #[error("the leave of {name} was canceled: it stays a member")]
    LeaveCanceled {
        /// Name of the node.
        name: String,
    },
    /// The node was asked to cancel its leave, and has not.
    #[error("{name} is stopping, or has left already: start it again once it exits")]
    LeaveNotCanceled {
        /// Name of the node.
        name: String,
    },
    /// A command for several nodes failed at some of them, and succeeded at the others.
    #[error("failed at {} of {total} nodes: {}", errors.len(), errors.join("; "))]
    SomeNodesFailed {
        /// How many nodes the command was for.
        total: usize,
        /// The error of each node that failed.
        errors: Vec<String>,
    },
    /// No node has reported the progress of a named member for a long time.
    #[error(
        "{name} is not known to have left: keep its data, and repeat the command at another node \
         ({cause})"
    )]
    LeaveUnobserved {
        /// Name of the member.
        name: String,
        /// The error of the last poll.
        cause: Box<Self>,
    },
    /// A member that `piccolo recover` would remove answers.
    #[error(
        "nothing was recovered: {name} is running, and answers at {address}; see `piccolo status` \
         there, and repair the network between the nodes, or stop {name} if it is to be removed"
    )]
    MemberIsRunning {
        /// Name of the member.
        name: String,
        /// Its admin address.
        address: SocketAddr,
    },
    /// All running members should leave.
    #[error("no node would remain to hold the keys: add a node, or stop the nodes with SIGTERM")]
    NoNodeWouldRemain,
}

/// What is likely to be using the port that this flag names.
fn likely_port_user(flag: &str) -> &'static str {
    if flag == "rest-port" { "a web server" } else { "another Redis or Piccolo" }
}

/// The message suffix " (N slots were not handed over)"; empty for 0.
fn slots_not_handed_over_suffix(slots: u32) -> String {
    match slots {
        0 => String::new(),
        _ => {
            format!(" ({} not handed over)", count_phrase(slots as usize, "slot was", "slots were"))
        }
    }
}

/// The message suffix that points to a process's output, if it wrote any.
fn output_hint(spoke: bool) -> &'static str {
    if spoke { ": see its output above" } else { "" }
}

fn describe_key_persistence(data_dir: Option<&Path>) -> String {
    match data_dir {
        Some(path) => format!("run the same command again to load the keys in {}", path.display()),
        None => "the keys are lost (--data-dir keeps them on disk)".to_owned(),
    }
}

impl CliError {
    /// 2 if the command line has to be changed, else 1.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::AddressInUse { .. }
            | Self::Tls(_)
            | Self::CannotListen { .. }
            | Self::PortsEnd { .. }
            | Self::SeveralToLeave
            | Self::AddressesAndAdmin
            | Self::DifferentClusters { .. }
            | Self::NobodyToAsk => 2,
            Self::Disk { error, .. } if !error.is_transient() => 2,
            Self::Import(error) => error.exit_code(),
            _ => 1,
        }
    }
}

/// Many replies and warnings name `piccolo status`, even on a node without an admin port.
fn unreachable_advice(address: &str) -> &'static str {
    if address == DEFAULT_ADMIN_ADDRESS {
        " (is it running? use --admin ADDR); to get an admin port, `redis-server` needs \
         --piccolo-admin ADDR, and `serve --standalone` needs --admin ADDR"
    } else if address.starts_with("localhost:")
        || address.parse::<SocketAddr>().is_ok_and(|it| it.ip().is_loopback())
    {
        " (is it running? use --admin ADDR)"
    } else {
        " (is it running? use --admin ADDR); without --admin-token, a node serves only its own \
         machine, at 127.0.0.1"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreachable_default_address_gets_advice_on_opening_an_admin_port() {
        let (address, reason) = (DEFAULT_ADMIN_ADDRESS.into(), "connection refused".into());
        let message = CliError::Unreachable { address, reason, closed: true }.to_string();
        assert!(message.contains("--piccolo-admin"), "{message}");
    }
}
