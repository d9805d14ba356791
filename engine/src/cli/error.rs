//! What can go wrong on the command line.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use piccolo_schema::ids::Slot;

use super::import::ImportError;
use crate::disk::DiskError;
use crate::plural::{counted, names_and};

/// Why a command did not do what it was asked to. Each is one line for the person who asked.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CliError {
    /// A data directory cannot be read or written.
    #[error("{}: {error}", .path.display())]
    Disk {
        /// Which.
        path: PathBuf,
        /// Why not.
        error: DiskError,
    },
    /// No node answers there.
    #[error("cannot reach a node at {address}: {reason} (is it running? use --admin ADDR)")]
    Unreachable {
        /// Address as given.
        address: String,
        /// What the system said.
        reason: String,
        /// Whether the port is known to be closed, which means that no node runs there.
        closed: bool,
    },
    /// No node answers at any of several addresses.
    #[error("cannot reach any node: {}", .silences.join("; "))]
    NoneAnswers {
        /// Each address with what came of it.
        silences: Vec<String>,
    },
    /// Chance would decide which node leaves.
    #[error("several nodes are named: give --admin the address of the one that shall leave")]
    SeveralToLeave,
    /// Something answers there, but not as a node's admin listener does.
    #[error("{address} does not answer as a node's admin listener: {what} (use --admin ADDR)")]
    NotANode {
        /// Address as given.
        address: String,
        /// What is wrong with its answer.
        what: String,
    },
    /// The node says no.
    #[error("{address} refused with status {status}: {detail}")]
    Refused {
        /// Address as given.
        address: String,
        /// Status of HTTP.
        status: u16,
        /// The node's own words.
        detail: String,
    },
    /// The node is still on its way out.
    #[error(
        "{name} has still {} to hand over after {}; it goes on by itself (see `piccolo members`)",
        counted(*slots as usize, "slot", "slots"),
        counted(*seconds as usize, "second", "seconds")
    )]
    StillLeaving {
        /// Name of the node.
        name: String,
        /// Slots that it leads yet.
        slots: u32,
        /// How long was waited.
        seconds: u64,
    },
    /// The node ended before it had handed over what it held.
    #[error(
        "{name} has ended, and {slots} slots were not handed over: keys of which no other node \
         has a copy are lost (its log says why)"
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
        unconfirmed(*slots)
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
        counted(*slots as usize, "slot", "slots")
    )]
    LeftEarly {
        /// Name of the node.
        name: String,
        /// Slots that it still held.
        slots: u32,
    },
    /// The node exited or stopped answering without telling the outcome of its leave.
    #[error(
        "{name} no longer answers, and is not known to have left{}: keep its data, and see \
         `piccolo members` at another node",
        unconfirmed(*slots)
    )]
    LeaveUnconfirmed {
        /// Name of the node.
        name: String,
        /// Slots that it held when it was last seen.
        slots: u32,
    },
    /// The member that was to be removed answers again.
    #[error("{name} is not removed: it has come back just now")]
    CameBack {
        /// Name of the member.
        name: String,
    },
    /// The node was asked to remove a member, and has not.
    #[error("{name} is not removed after {seconds} seconds: see the node's log")]
    NotRemoved {
        /// Name of the member.
        name: String,
        /// How long was waited.
        seconds: u64,
    },
    /// The node was asked to have moves wait, or go on, and has not.
    #[error("moves are as before after {seconds} seconds: see the node's log")]
    NotPaused {
        /// How long was waited.
        seconds: u64,
    },
    /// Members that do not answer are not known to be dead yet.
    #[error(
        "{} not answer, and may be dead or not: ask again when `piccolo members` shows which, \
         within some 25 s",
        names_and(names, "does", "do")
    )]
    NotDeadYet {
        /// Names of the members.
        names: Vec<String>,
    },
    /// Nodes are still starting, so it is not known yet what is lost.
    #[error(
        "nothing was recovered: {} still starting, so it is not known what is missing; repeat the \
         command if `piccolo status` then asks for it",
        names_and(names, "is", "are")
    )]
    StillStarting {
        /// Names of the nodes.
        names: Vec<String>,
    },
    /// Nobody can be asked whether to give members up.
    #[error("nobody is there to say yes: read what is lost by it, then use --yes")]
    NobodyToAsk,
    /// Whoever was asked said no.
    #[error("nothing was changed")]
    SaidNo,
    /// Slots are not served again though the dead were given up.
    #[error(
        "{served} of {all} slots are served after {seconds} seconds; the others come by \
         themselves, or need members that do not answer (see `piccolo status`)",
        all = Slot::COUNT
    )]
    NotRecovered {
        /// Slots that are.
        served: u32,
        /// How long was waited.
        seconds: u64,
    },
    /// Another process listens on a port that `dev` needs.
    #[error("address in use: {address} ({}? use --{flag})", holder(flag))]
    AddressInUse {
        /// The flag by which another one is taken.
        flag: &'static str,
        /// The first such address.
        address: SocketAddr,
    },
    /// A port that `dev` needs cannot be had for another reason.
    #[error("cannot listen on {address}: {reason} (use --{flag})")]
    CannotListen {
        /// The flag by which another one is taken.
        flag: &'static str,
        /// The first such address.
        address: SocketAddr,
        /// What the system said.
        reason: String,
    },
    /// There are not enough ports above the base port.
    #[error(
        "--base-port {base_port}: {} ports up to {last}: give a lower one",
        counted((*nodes).into(), "node needs", "nodes need")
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
    #[error("{node} ended by itself ({status}){}", last_words(*.spoke))]
    NodeEnded {
        /// Its name.
        node: String,
        /// How it ended.
        status: String,
        /// Whether it said anything before, which was shown then.
        spoke: bool,
    },
    /// All nodes of `dev` have exited, and at least one of them crashed.
    #[error("no node is left: {}", fate_of_keys(data_dir.as_deref()))]
    NoNodeLeft {
        /// Where the nodes kept their keys, if on disk.
        data_dir: Option<PathBuf>,
    },
    /// A node of `dev` did not become ready.
    #[error("{node} is not ready after {seconds} seconds: {reason}")]
    NotReady {
        /// Its name.
        node: String,
        /// How long was waited.
        seconds: u64,
        /// What it said last.
        reason: String,
    },
    /// An import did not bring all keys.
    #[error(transparent)]
    Import(ImportError),
    /// A process or signal handler could not be had.
    #[error("cannot {what}: {error}")]
    System {
        /// What was tried.
        what: &'static str,
        /// What the system said.
        error: io::Error,
    },
    /// The answer could not be written.
    #[error("cannot write the answer: {0}")]
    Output(io::Error),
}

/// Who is likely to have the port that this flag names.
fn holder(flag: &str) -> &'static str {
    if flag == "rest-port" { "a web server" } else { "another Redis or Piccolo" }
}

fn unconfirmed(slots: u32) -> String {
    match slots {
        0 => String::new(),
        _ => format!(" ({} not handed over)", counted(slots as usize, "slot was", "slots were")),
    }
}

fn last_words(spoke: bool) -> &'static str {
    if spoke { ": its last words are above" } else { "" }
}

fn fate_of_keys(data_dir: Option<&Path>) -> String {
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
            | Self::CannotListen { .. }
            | Self::PortsEnd { .. }
            | Self::SeveralToLeave
            | Self::NobodyToAsk => 2,
            Self::Disk { error, .. } if !error.may_pass() => 2,
            Self::Import(error) => error.exit_code(),
            _ => 1,
        }
    }
}
