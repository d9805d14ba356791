//! Errors that prevent a node from starting or make it exit.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use piccolo_core::node::{Persistence, Stop};
use piccolo_schema::locator::LocatorConflict;
use piccolo_schema::release::Release;
use piccolo_wal::DiskError;

use super::listeners::UnixSocketError;
use super::redis_directory::RedisDirectoryError;
use crate::config::ServeConfig;

/// Why a node cannot start or must exit. Each message is one line that says what to do.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NodeError {
    #[error(
        "address in use: {address}, which is --{flag} (another Redis or Piccolo?): a node needs \
         four free ports: --client, --peer, --admin, and --cluster-client (by default the --client \
         port plus 3)"
    )]
    InUse { address: SocketAddr, flag: &'static str },
    #[error("cannot listen on {address}: {error} (use --{flag})")]
    Listen { address: SocketAddr, flag: &'static str, error: io::Error },
    #[error("cannot get a resource from the OS: {0}")]
    System(io::Error),
    #[error(
        "--pin: core {core} does not exist or is not available to this process (it may use {cores})"
    )]
    NoSuchCore { core: usize, cores: String },
    #[error("--cluster-key {}: {why}", .path.display())]
    KeyFile { path: PathBuf, why: String },
    #[error("--{flag} {}: {error}", .path.display())]
    Disk { flag: &'static str, path: PathBuf, error: DiskError },
    #[error("a cluster already exists: {by} answered (use --join {by} instead of --create)")]
    CreateRefused { by: SocketAddr },
    #[error("{0}")]
    Fatal(piccolo_gossip::Fatal),
    #[error(
        "this node has stopped with the last replica of {slots} of the slots, whose keys are lost \
         unless a node that is stopping or down saves them: raise --drain, stop fewer nodes at \
         once, or use `piccolo leave`"
    )]
    LostSlots { slots: u64 },
    #[error("{0}")]
    Gossip(piccolo_gossip::ConfigError),
    #[error("{0}")]
    AdminToken(String),
    #[error(transparent)]
    Tls(#[from] piccolo_tls::Error),
    #[error(transparent)]
    Locator(#[from] LocatorConflict),
    #[error(transparent)]
    Refused(#[from] piccolo_gossip::Refused),
    #[error(transparent)]
    RedisDirectory(#[from] RedisDirectoryError),
    #[error(
        "the default directory {path}: {1} (name another one with --data-dir, or with \
         --members-dir to keep no keys on disk)",
        path = .0.display()
    )]
    DefaultDirectory(PathBuf, DiskError),
    #[error(
        "--join names {seed}, which is in another cluster than the default directory {}, whose \
         cluster has only this node: to join, move that directory away; to keep its keys, use \
         --create",
        .path.display()
    )]
    LoneDefaultDirectory { path: PathBuf, seed: SocketAddr },
    #[error(
        "{cause}. The default directory {} holds this node's cluster: move it away before you join \
         the other one",
        .path.display()
    )]
    WrongDefaultDirectory { cause: piccolo_gossip::Fatal, path: PathBuf },
    #[error(
        "{cause}. The next start gets an empty default directory: the writes that this node has \
         accepted are in {}",
        .kept.display()
    )]
    AbandonedDefaultDirectory { cause: piccolo_gossip::Fatal, kept: PathBuf },
    #[error("--aclfile {path}: {1}", path = .0.display())]
    AclFile(PathBuf, io::Error),
    #[error("the `user` directives: {0}")]
    UserDirectives(String),
    /// The users or the settings in this directory cannot be read.
    #[error("{path}: {1}", path = .0.display())]
    StoredTable(PathBuf, io::Error),
    #[error(
        "--compatible-with {release}: {} already has format {format}, which that release cannot \
         open: remove the flag, or start on an empty directory if other nodes have replicas",
        .path.display()
    )]
    FormatTooNew { path: PathBuf, format: u16, release: Release },
    #[error(
        "{} belongs to a cluster with other members, such as {member}, so its node cannot run \
         standalone: start it with `piccolo serve --join`, or use another directory",
        .path.display()
    )]
    HasOtherMembers { path: PathBuf, member: String },
    #[error(
        "{} belongs to a cluster that is a cache: start this node with --cache and --members-dir, \
         or use an empty directory for another cluster",
        .0.display()
    )]
    OfCache(PathBuf),
    #[error(
        "{} belongs to a cluster that is not a cache: remove --cache, or create a new cluster on \
         empty directories",
        .0.display()
    )]
    NotOfCache(PathBuf),
    #[error(
        "{} has keys in database {database}, which `databases` excludes: set it to {} or more",
        .path.display(),
        .database + 1
    )]
    ExcludedDatabase { path: PathBuf, database: u8 },
    #[error("Address already in use: {0} (another Redis or Piccolo?): choose another port")]
    StandaloneAddressInUse(SocketAddr),
    #[error("cannot listen on the Unix socket {path}: {1}", path = .0.display())]
    UnixSocket(PathBuf, UnixSocketError),
    #[error("this machine has none of the addresses for clients ({0}): give one that it has")]
    NoClientAddress(String),
    #[error("--zone-label needs --stateful-set, and replaces --zone")]
    ZoneLabel,
    #[error("--stateful-set: --name must be the pod's name, such as {set}-0")]
    PodName { set: String },
    #[error("--stateful-set: {0}")]
    Kubernetes(#[from] piccolo_cli::kubernetes::ApiError),
}

impl NodeError {
    pub(super) fn from_disk_error(keeps: Persistence, path: &Path, error: DiskError) -> Self {
        let flag = if keeps == Persistence::Keys { "data-dir" } else { "members-dir" };
        Self::Disk { flag, path: path.to_owned(), error }
    }

    pub(super) fn from_bind_error(
        error: io::Error,
        address: SocketAddr,
        flag: &'static str,
    ) -> Self {
        if error.kind() == io::ErrorKind::AddrInUse {
            Self::InUse { address, flag }
        } else {
            Self::Listen { address, flag, error }
        }
    }

    /// Maps the reason why the node stopped to the result of the process.
    pub(super) fn result_for_stop_reason(stop: Stop) -> Result<(), Self> {
        match stop {
            Stop::Left => Ok(()),
            Stop::CreateRefused { by } => Err(Self::CreateRefused { by }),
            Stop::Fatal(fatal) => Err(Self::Fatal(fatal)),
        }
    }

    /// 2 if the operator has to change something. 1 if the error may be transient, so that
    /// supervisors retry: by then the port may be free, or the interface up.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::Listen { error, .. } if error.kind() != io::ErrorKind::PermissionDenied => 1,
            Self::Disk { error, .. } if error.is_transient() => 1,
            Self::DefaultDirectory(_, error) if error.is_transient() && !is_bad_path(error) => 1,
            Self::System(_)
            | Self::InUse { .. }
            | Self::LostSlots { .. }
            | Self::StandaloneAddressInUse(_)
            | Self::NoClientAddress(_)
            | Self::UnixSocket(_, UnixSocketError::InUse) => 1,
            _ => piccolo_program::exit::USAGE,
        }
    }

    /// Does not blame a flag for a directory that no flag names.
    pub(super) fn with_directory_advice(self, config: &ServeConfig) -> Self {
        match self {
            Self::Disk { path, error, .. } if config.has_default_directory => {
                Self::DefaultDirectory(std::path::absolute(&path).unwrap_or(path), error)
            }
            other => other,
        }
    }

    /// Leaves out the advice about ports that a standalone node does not have.
    pub(super) fn with_standalone_advice(self, config: &ServeConfig) -> Self {
        match self {
            Self::InUse { address, .. } if config.is_standalone() => {
                Self::StandaloneAddressInUse(address)
            }
            other => other,
        }
    }
}

/// Whether the working directory is deleted or takes no entries, or a file has the name.
fn is_bad_path(error: &DiskError) -> bool {
    use io::ErrorKind::{AlreadyExists, NotFound};
    matches!(error, DiskError::Io(error) if matches!(error.kind(), AlreadyExists | NotFound))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With several nodes on one machine, the port in use may be a default that no flag names.
    #[test]
    fn address_in_use_error_lists_all_ports_of_a_node() {
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = taken.local_addr().unwrap();
        let error = std::net::TcpListener::bind(address).unwrap_err();
        let error = NodeError::from_bind_error(error, address, "client");
        assert_eq!(
            error.to_string(),
            format!(
                "address in use: {address}, which is --client (another Redis or Piccolo?): a node \
                 needs four free ports: --client, --peer, --admin, and --cluster-client (by \
                 default the --client port plus 3)"
            )
        );
        assert_eq!(error.exit_code(), 1);
    }

    #[test]
    fn transient_bind_errors_exit_with_1_and_permanent_ones_with_2() {
        let address = SocketAddr::from(([192, 0, 2, 1], 7379));
        for (kind, code) in [
            (io::ErrorKind::AddrInUse, 1),
            (io::ErrorKind::AddrNotAvailable, 1),
            (io::ErrorKind::PermissionDenied, 2),
        ] {
            let error = NodeError::from_bind_error(kind.into(), address, "client");
            assert_eq!(error.exit_code(), code, "{error}");
        }
    }
}
