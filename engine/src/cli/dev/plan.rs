//! The command lines that `piccolo dev` runs, and those that it prints for the user to paste.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use piccolo_cli::CliError;
use piccolo_text::shell::quoted;

use super::ports::{Ports, loopback_address};
use super::scratch::Scratch;
use super::transport::Transport;
use super::{DevFlags, node};

/// The program that serves REST.
pub(super) const REST_GATEWAY_PROGRAM: &str = "cerializer";

/// The `--max-memory` of a cache node, which would never evict without one.
pub(super) const CACHE_MEMORY: &str = "100m";

/// A process to start.
#[derive(Debug)]
pub(super) struct ProcessPlan {
    /// The name of the process, such as `node-2`, which prefixes each line of its output.
    pub(super) name: String,
    pub(super) program: PathBuf,
    pub(super) arguments: Vec<OsString>,
}

/// Derives the command lines of the processes from the flags of `piccolo dev`.
#[derive(Debug)]
pub(super) struct CommandLineBuilder {
    pub(super) flags: DevFlags,
    pub(super) transport: Transport,
    /// Has the certificate, and without `--data-dir` the directories of the nodes.
    pub(super) scratch: Scratch,
    /// The path of the running `piccolo` executable. Looked up once: the kernel no longer names a
    /// file that a build has replaced.
    pub(super) program: PathBuf,
    /// This program as a word for a shell in any directory.
    program_as_typed_in_shell: String,
}

impl CommandLineBuilder {
    pub(super) fn new(flags: DevFlags) -> Result<Self, CliError> {
        let program = std::env::current_exe()
            .map_err(|error| CliError::System { what: "find this program", error })?;
        let program_as_typed_in_shell = program_name_for_shell(&program);
        let what = "write to the temporary directory (TMPDIR)";
        let scratch = Scratch::create().map_err(|error| CliError::System { what, error })?;
        let what = "write a certificate to the temporary directory (TMPDIR)";
        let transport = flags.tls.then(|| Transport::tls(&scratch.path)).transpose();
        let transport =
            transport.map_err(|error| CliError::System { what, error })?.unwrap_or_default();
        Ok(Self { flags, transport, scratch, program, program_as_typed_in_shell })
    }

    /// Whether the nodes reach each other through the proxy. With TLS, the proxy could not read
    /// which node has opened a link.
    pub(super) fn has_proxy(&self) -> bool {
        !self.flags.no_proxy && !self.transport.is_tls()
    }

    /// The process for the node of that index, which listens for peers at `peer`. Without `seeds`
    /// it creates the cluster.
    pub(super) fn node_process_plan(
        &self,
        index: usize,
        ports: Ports,
        peer: SocketAddr,
        seeds: &[SocketAddr],
    ) -> ProcessPlan {
        let mut arguments = self.serve_arguments(index, ports, peer, seeds);
        let more = [
            format!("--advertise-peer={}", ports.peer()),
            format!("--cluster-client={}", ports.cluster_client()),
            format!("--log-level={}", self.flags.log_level),
            // An idle cluster gets its first replicas sooner. The pace still spares clients.
            "--move-slots-max=1024".to_owned(),
        ];
        arguments.extend(more.map(OsString::from));
        ProcessPlan { name: node::name(index), program: self.program.clone(), arguments }
    }

    /// A line that starts the same node from a shell, with the defaults for logs and rebalancing,
    /// and without the proxy.
    pub(super) fn node_command_line(
        &self,
        index: usize,
        ports: Ports,
        seeds: &[SocketAddr],
    ) -> String {
        let arguments = self.serve_arguments(index, ports, ports.peer(), seeds);
        let words: Vec<_> = arguments.iter().map(|word| quoted(&word.to_string_lossy())).collect();
        format!("{} {}", self.program_as_typed_in_shell, words.join(" "))
    }

    /// A line that runs `command` against the node at `admin`.
    pub(super) fn admin_command_line(&self, command: &str, admin: SocketAddr) -> String {
        let line = format!("{} {command} --admin {admin}", self.program_as_typed_in_shell);
        self.transport.client_command(&line, "--tls-ca")
    }

    /// The start of a shell line that sends a command to a node.
    pub(super) fn call_command_line(&self) -> String {
        let line = format!("{} call", self.program_as_typed_in_shell);
        self.transport.client_command(&line, "--tls-ca")
    }

    /// The arguments of `piccolo serve`, with `--create` if `seeds` is empty and `--join`
    /// otherwise.
    fn serve_arguments(
        &self,
        index: usize,
        ports: Ports,
        peer: SocketAddr,
        seeds: &[SocketAddr],
    ) -> Vec<OsString> {
        let mut arguments = vec![OsString::from("serve")];
        let mut set = |flag: &str, value: String| arguments.extend([flag.into(), value.into()]);
        set("--name", node::name(index));
        set("--client", ports.client().to_string());
        set("--peer", peer.to_string());
        set("--admin", ports.admin().to_string());
        set("--shards", self.flags.shards.to_string());
        set("--pin", self.flags.pin.to_string());
        if seeds.is_empty() {
            arguments.push("--create".into());
        } else {
            set("--join", with_commas(seeds.iter().copied()));
        }
        if !self.flags.gather_leaders {
            arguments.extend(["--leader-placement", "spread"].map(OsString::from));
        }
        if self.flags.cache {
            arguments.extend(["--cache", "--max-memory", CACHE_MEMORY].map(OsString::from));
        }
        if let Some(path) = self.node_data_directory(index) {
            let path = std::path::absolute(&path).unwrap_or(path);
            arguments.extend(["--data-dir".into(), path.into()]);
        } else {
            let path = self.scratch.path.join(node::name(index));
            arguments.extend(["--members-dir".into(), path.into()]);
        }
        arguments.extend(self.transport.server_arguments());
        arguments
    }

    /// The data directory of the node with that index. If a single node has used `--data-dir`
    /// itself, that stays the first node's directory.
    pub(super) fn node_data_directory(&self, index: usize) -> Option<PathBuf> {
        let all = self.flags.data_dir.as_ref()?;
        let is_own = index == 0 && all.join("node").is_file();
        Some(if is_own { all.clone() } else { all.join(node::name(index)) })
    }

    /// Where REST listens, unless it is turned off.
    pub(super) fn rest_address(&self) -> Option<SocketAddr> {
        Some(self.flags.rest_port).filter(|port| *port != 0).map(loopback_address)
    }

    /// The plan for cerializer in front of these nodes; the error says how to get the program.
    pub(super) fn rest_gateway_plan(
        &self,
        listen: SocketAddr,
        nodes: &[node::Node],
    ) -> Result<ProcessPlan, String> {
        let program = self.program.with_file_name(REST_GATEWAY_PROGRAM);
        if !program.is_file() {
            return Err(format!(
                "there is no program `cerializer` beside this one ({}): install it as you \
                 installed piccolo; in a clone, `cargo build --release` builds both",
                self.program.display()
            ));
        }
        let arguments = [
            format!("--listen={listen}"),
            format!("--nodes={}", with_commas(nodes.iter().map(|node| node.ports.client()))),
            "--users=allow".to_owned(),
            format!("--log-level={}", self.flags.log_level),
        ];
        let mut arguments = arguments.map(OsString::from).to_vec();
        arguments.extend(self.transport.server_arguments());
        Ok(ProcessPlan { name: REST_GATEWAY_PROGRAM.to_owned(), program, arguments })
    }
}

fn with_commas(addresses: impl Iterator<Item = SocketAddr>) -> String {
    addresses.map(|address| address.to_string()).collect::<Vec<_>>().join(",")
}

/// `piccolo` if the PATH leads to this very program, else its path.
fn program_name_for_shell(program: &Path) -> String {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut candidates = std::env::split_paths(&path).map(|folder| folder.join("piccolo"));
    let found = candidates.find(|file| file.is_file()).filter(|file| file.is_absolute());
    let is_on_path = found.and_then(|file| file.canonicalize().ok()).is_some_and(|f| f == program);
    if is_on_path { "piccolo".to_owned() } else { quoted(&program.to_string_lossy()) }
}
