//! Configuration errors, each with advice for the operator.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use piccolo_program::config_file::FileError;
use piccolo_program::value::OutOfRange;
use piccolo_text::plural::count_phrase;

use super::host::Address;

/// Why a configuration was refused. Print the one line, exit with
/// [`Self::exit_code`]; nothing was opened or started.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ConfigError {
    /// Several errors, reported together.
    #[error("{} configuration errors: {}", .0.len(), format_numbered_list(.0))]
    Several(Vec<Self>),
    /// A flag that has no effect without another one.
    #[error("--{flag} needs {needs}: add that, or remove --{flag}")]
    NeedsFlag {
        /// The flag that was given.
        flag: &'static str,
        /// What is missing.
        needs: &'static str,
    },
    /// A flag for a file that was given the file's contents.
    #[error("--{0}: the value is PEM text; give the path of a file that contains it")]
    NotAPath(&'static str),
    /// A host name that cannot be resolved.
    #[error("--{flag}: cannot resolve {name}: add it to DNS or /etc/hosts, or give the IP address")]
    UnknownName {
        /// The flag.
        flag: &'static str,
        /// As given.
        name: String,
    },
    /// A host name to listen on resolves to an address of another machine.
    #[error(
        "--{flag}: {name} resolves to {ip}, which this machine does not have: give a local \
         address; set a forwarded (NAT) address with --advertise-peer and --advertise-client"
    )]
    OtherMachine {
        /// The flag.
        flag: &'static str,
        /// As given.
        name: String,
        /// The address that it resolves to.
        ip: IpAddr,
    },
    /// This machine's name resolves only to loopback, and no route reveals an external address.
    #[error(
        "--{flag}: {name} resolves to {ip}, which others cannot reach, and no route to a --join \
         address reveals a better one: check the names in --join, or give this machine's IP \
         address"
    )]
    OnlyLoopback {
        /// The flag.
        flag: &'static str,
        /// As given.
        name: String,
        /// The address that it resolves to.
        ip: IpAddr,
    },
    /// A node that listens only on loopback is to join nodes on other machines.
    #[error(
        "--join names only other machines, but without --host this node listens only on 127.0.0.1: \
         give --host auto, or this machine's name or address"
    )]
    RemoteSeeds,
    /// The configuration file is refused.
    #[error(transparent)]
    File(#[from] FileError),
    /// A key of the file has a value of a TOML type that no key accepts.
    #[error(
        "{}: key \"{key}\" holds {found}: write a string, a whole number, true, false or a \
         list",
        .file.display()
    )]
    WrongKind {
        /// The file named by `--config`.
        file: PathBuf,
        /// The key.
        key: String,
        /// The kind of value found.
        found: &'static str,
    },
    /// A boolean flag is given something other than `true` or `false`.
    #[error("{}: key \"{key}\" is a switch: write true or false, without quotes", .file.display())]
    Switch {
        /// The file named by `--config`.
        file: PathBuf,
        /// The key.
        key: String,
    },
    /// `true` or `false` for a key that takes a value.
    #[error(
        "{}: key \"{key}\" is not a switch: write a value instead of {given}, or remove the line",
        .file.display()
    )]
    NoSwitch {
        /// The file named by `--config`.
        file: PathBuf,
        /// The key.
        key: String,
        /// As given.
        given: bool,
    },
    /// Neither `--create` nor `--join` was given.
    #[error(
        "use --create to bootstrap a new cluster, or --join HOST:PORT to join one (`piccolo dev` \
         starts a development cluster)"
    )]
    NoStart,
    /// Both `--create` and `--join` were given.
    #[error("--create and --join are mutually exclusive: remove one")]
    TwoStarts,
    /// Both `--tls-cert` and `--tls-ca-key` were given.
    #[error("--tls-cert and --tls-ca-key are mutually exclusive: remove one")]
    TwoCertificates,
    /// `--bootstrap` without `--join`, or with `--expect`.
    #[error("--bootstrap requires --join, and replaces --expect")]
    BootstrapWithoutJoin,
    /// `--host auto` on a machine without a suitable route.
    #[error("--host auto: no name in --join resolves to an address with a route: check DNS")]
    NoRoute,
    /// `--standalone` with a flag that only the member of a cluster can use.
    #[error("--standalone and --{0} are mutually exclusive: remove one")]
    NotForStandalone(&'static str),
    /// `--expect` without `--join`.
    #[error("--expect requires --join: add --join, or remove --expect")]
    ExpectWithoutJoin,
    /// `--expect` is not more than half of the list given to `--join`: two halves could each
    /// create a cluster.
    #[error(
        "--expect {expect} is not more than half of the {} of --join: give at least {}, or two \
         halves could each create a cluster",
        count_phrase(*seeds, "address", "addresses"),
        .seeds / 2 + 1
    )]
    ExpectTooFew {
        /// What was given.
        expect: usize,
        /// Length of the list.
        seeds: usize,
    },
    /// `--expect` exceeds the length of the `--join` list, so it can never be met.
    #[error(
        "--expect {expect} is more than the {} of --join, which must list every bootstrap node, \
         including this one: add the missing addresses",
        count_phrase(*seeds, "address", "addresses")
    )]
    ExpectTooMany {
        /// What was given.
        expect: usize,
        /// Length of the list.
        seeds: usize,
    },
    /// An address of `--join` is not `HOST:PORT`.
    #[error("--join: {seed:?} is not a valid address: write HOST:PORT, such as 10.0.0.1:7380")]
    BadSeed {
        /// The address as given.
        seed: String,
    },
    /// The name is empty, too long, or holds something else than printable ASCII.
    #[error("--{flag} {given:?}: use 1 to 64 printable ASCII characters without spaces")]
    BadName {
        /// The flag with the invalid value: `name` or `zone`.
        flag: &'static str,
        /// As given.
        given: String,
    },
    /// An address with port 0.
    #[error(
        "--{flag} {address}: port 0 cannot be advertised to other nodes: give a port from 1 to \
         65535"
    )]
    NoPort {
        /// The flag.
        flag: &'static str,
        /// As given.
        address: SocketAddr,
    },
    /// A wildcard address would be advertised, which other machines cannot connect to.
    #[error(
        "--{flag}: others cannot reach {address}: give a reachable address with --advertise-{flag} \
         or --host"
    )]
    NotAnAddress {
        /// The listening flag, such as `client`.
        flag: &'static str,
        /// What would be advertised.
        address: Address,
    },
    /// Two listeners on one port.
    #[error(
        "--{one} and --{other} are both {address}: give each its own port{}",
        cluster_port_hint([one, other])
    )]
    SamePort {
        /// One flag.
        one: &'static str,
        /// The other flag.
        other: &'static str,
        /// What both listen on.
        address: SocketAddr,
    },
    /// A client address that is not loopback, without a password.
    #[error(
        "--{flag} {address} is open to other machines: set --requirepass too, or listen on \
         127.0.0.1"
    )]
    OpenClient {
        /// The flag of the exposed listener: `client` or `cluster-client`.
        flag: &'static str,
        /// As given.
        address: Address,
    },
    /// A peer address that is not loopback, without a cluster key or a password: any machine that
    /// reaches it could join, and then read and write every key.
    #[error(
        "--peer {address} is open to other machines, any of which could join: set --cluster-key \
         FILE or --requirepass on every node, or listen on 127.0.0.1"
    )]
    OpenPeer {
        /// As given.
        address: Address,
    },
    /// An admin address that is not loopback, without `--admin-token` or `--admin-open-probes`.
    #[error(
        "--admin {address} is open to other machines, without authentication: give --admin-token \
         FILE, or --admin-open-probes for only health checks and metrics, or listen on 127.0.0.1"
    )]
    OpenAdmin {
        /// As given.
        address: Address,
    },
    /// An empty password.
    #[error("--requirepass is empty: give a password, or remove the flag")]
    EmptyPassword,
    /// A number out of its range.
    #[error(transparent)]
    OutOfRange(#[from] OutOfRange),
    /// A value that the flag can parse, but that CONFIG SET would refuse.
    #[error("--{0}: {1}")]
    BadValue(&'static str, String),
    /// A list of cores that does not fit the number of shards.
    #[error(
        "--pin names {} for {}: name one core per shard, or remove --shards",
        count_phrase(*cores, "core", "cores"),
        count_phrase((*shards).into(), "shard", "shards")
    )]
    CoresForShards {
        /// Cores in `--pin`.
        cores: usize,
        /// The number of shards.
        shards: u16,
    },
    /// A core named twice in `--pin`.
    #[error("--pin names core {core} twice: name each core once")]
    CoreTwice {
        /// The core.
        core: usize,
    },
    /// `--data-dir` with `--members-dir`.
    #[error("--members-dir: --data-dir already stores the membership: remove one of them")]
    TwoDirectories,
    /// `--sync` for a node without a data directory.
    #[error("--sync: this node keeps no keys on disk: give it a --data-dir, or remove --sync")]
    SyncWithoutDataDir,
    /// A path that starts with `~`, which only a shell expands.
    #[error("--{0}: only a shell expands ~: write the full path")]
    Tilde(&'static str),
    /// `--requirepass` with `--requirepass-file`.
    #[error("--requirepass and --requirepass-file (or their variables) are both set: remove one")]
    TwoPasswords,
    /// `--requirepass-alternate` is empty, or the only password.
    #[error("--requirepass-alternate needs --requirepass, and cannot be empty")]
    AlternatePassword,
    /// `--aclfile-watch` without a file.
    #[error("--aclfile-watch needs --aclfile: add it")]
    WatchWithoutAclFile,
    /// The file of `--requirepass-file` is unreadable or holds no password.
    #[error("--requirepass-file {}: {why}", .file.display())]
    PasswordFile {
        /// As given.
        file: PathBuf,
        /// What is wrong, and what to do.
        why: String,
    },
    /// `--cache` with a flag that contradicts it.
    #[error("--cache excludes --{flag}, since {advice}")]
    NotForCache {
        /// That flag.
        flag: &'static str,
        /// The reason, and what to do.
        advice: &'static str,
    },
}

impl ConfigError {
    /// 2 if the operator has to change something; 1 if a supervisor should try again.
    pub(crate) fn exit_code(&self) -> u8 {
        if self.is_transient() { 1 } else { piccolo_program::exit::USAGE }
    }

    /// Whether a retry may succeed: DNS records and IP addresses may appear after the node starts.
    pub(super) fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::UnknownName { .. }
                | Self::OtherMachine { .. }
                | Self::OnlyLoopback { .. }
                | Self::NoRoute
        )
    }
}

fn format_numbered_list(errors: &[ConfigError]) -> String {
    let each = (1..).zip(errors).map(|(number, error)| format!("({number}) {error}"));
    each.collect::<Vec<_>>().join("; ")
}

/// A hint about the default of `--cluster-client`, if that is one of the conflicting flags.
fn cluster_port_hint(flags: [&str; 2]) -> &'static str {
    if flags.contains(&"cluster-client") {
        " (--cluster-client is the port of --client plus 3 unless given)"
    } else {
        ""
    }
}
