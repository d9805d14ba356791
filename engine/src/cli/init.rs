//! `piccolo init`: writes the secrets, the certificates and the settings of a new cluster.

mod files;

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::net::ToSocketAddrs;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use clap::Args;
use piccolo_cli::CliError;
use piccolo_program::byte_count::ByteCount;
use piccolo_text::shell::quoted;

use crate::config::{Host, values};
use crate::io::random_u128;
use files::Plan;

/// The flags of `piccolo init`.
#[derive(Args, Debug)]
pub(crate) struct InitFlags {
    /// The cluster's name, which is also that of the new folder
    #[arg(value_name = "NAME", value_parser = parse_folder)]
    folder: PathBuf,
    /// One DNS name that lists the nodes, as autoscaling needs, or the names of their machines
    #[arg(value_name = "HOST", required = true, value_delimiter = ',')]
    hosts: Vec<Host>,
    /// The names at which clients reach REST gateways [default: only localhost]
    #[arg(long = "gateway", value_name = "HOST,..", value_delimiter = ',')]
    gateways: Vec<Host>,
    /// Each node's memory limit for keys and values, such as 4g
    #[arg(long, value_name = "BYTES", value_parser = parse_memory)]
    max_memory: Option<ByteCount>,
}

/// Writes the folder, and prints the next steps.
pub(crate) fn run(flags: &InitFlags, out: &mut dyn Write) -> Result<(), CliError> {
    let InitFlags { folder, hosts, gateways, max_memory } = flags;
    let plan =
        Plan { cluster_name: cluster_name(folder), hosts, gateways, max_memory: *max_memory };
    let failed = |error| CliError::System { what: "write the cluster's files", error };
    let files = plan.files(|| format!("{:032x}", random_u128())).map_err(failed)?;
    write_folder(folder, &files).map_err(|error| {
        let advice = match error.kind() {
            io::ErrorKind::AlreadyExists => "; use its files, or delete it if no node uses them",
            _ => "",
        };
        failed(io::Error::new(error.kind(), format!("{}: {error}{advice}", folder.display())))
    })?;
    for host in hosts.iter().chain(gateways).filter(|it| !resolves(it)) {
        let advice = "create its DNS record, or delete the folder and correct the name";
        writeln!(out, "Warning: {host} does not resolve: {advice}.\n").map_err(CliError::Output)?;
    }
    let folder = folder.display().to_string();
    let folder = quoted(folder.trim_end_matches('/'));
    let hosts = hosts.iter().map(Host::to_string).collect::<Vec<_>>().join(", ");
    writeln!(
        out,
        "The cluster is called {}, and its nodes will be at {hosts}.\n\n\
         {folder} has the cluster's secrets: keep it private. Copy each subfolder only to the \
         machines\nof its role, and run there as root:\n\n  \
         node/install --bootstrap    on the first node, which creates the cluster\n  \
         node/install                on every other node\n  \
         gateway/install             for REST; its clients send {folder}/gateway.token\n  \
         backup/install              for a backup every six hours\n  \
         prometheus --config.file=prometheus/prometheus.yml\n\n\
         Clients verify the nodes with {folder}/ca.crt. The user default has \
         {folder}/node/password.",
        plan.cluster_name
    )
    .map_err(CliError::Output)
}

/// Fails if the folder exists, and leaves none after a later failure.
fn write_folder(folder: &Path, files: &[(&str, String)]) -> io::Result<()> {
    let mut private = DirBuilder::new();
    private.mode(0o700).create(folder)?;
    private.recursive(true);
    let write = |(name, text): &(&str, String)| {
        let (path, mode) =
            (folder.join(name), if name.ends_with("/install") { 0o700 } else { 0o600 });
        private.create(path.parent().unwrap_or(folder))?;
        let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
        file.write_all(text.as_bytes())
    };
    files.iter().try_for_each(write).inspect_err(|_| drop(fs::remove_dir_all(folder)))
}

fn resolves(host: &Host) -> bool {
    host.with_port(1).to_string().to_socket_addrs().is_ok()
}

fn cluster_name(folder: &Path) -> &str {
    folder.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

fn parse_folder(text: &str) -> Result<PathBuf, &'static str> {
    values::cluster_name(cluster_name(Path::new(text))).map(|_| text.into())
}

/// Refuses what every node would refuse.
fn parse_memory(text: &str) -> Result<ByteCount, &'static str> {
    let count = text.parse().ok().filter(|ByteCount(bytes)| (1 << 20..=1 << 50).contains(bytes));
    count.ok_or("write at least 1m, such as 4g")
}
