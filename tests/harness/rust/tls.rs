//! Certificates for test nodes, and TLS for the harness's clients.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use piccolo_tls::authority::{Authority, Issued, LOOPBACK_NAMES};
use piccolo_tls::blocking::Stream;
use piccolo_tls::rustls::ClientConfig;
use piccolo_tls::{Credentials, Files};

use super::process::folder;
use super::{HANG_TIMEOUT, Node};

/// The addresses at which the harness's clients use TLS. No two tests share an address.
static CLIENT_CONFIGS: Mutex<BTreeMap<SocketAddr, Arc<ClientConfig>>> = Mutex::new(BTreeMap::new());

/// An authority, and one certificate for all nodes of a test.
#[derive(Debug)]
pub(crate) struct Certificates {
    pub(crate) authority: Authority,
    pub(crate) issued: Issued,
    /// It has `node.crt`, `node.key` and `ca.crt`.
    pub(crate) folder: PathBuf,
    pub(crate) files: Files,
}

impl Certificates {
    pub(crate) fn new() -> Self {
        let (authority, folder) = (Authority::new("tests").unwrap(), folder("certificates"));
        let issued = authority.issue("node", LOOPBACK_NAMES).unwrap();
        Self { files: issued.write(&folder, "node").unwrap(), authority, issued, folder }
    }

    /// Gives `node` the files at its next start.
    pub(crate) fn add_flags(&self, node: &mut Node) {
        let Files { cert, key, ca } = &self.files;
        for (flag, path) in [("--tls-cert", cert), ("--tls-key", key), ("--tls-ca", ca)] {
            if let Some(path) = path {
                node.set_flag(flag, path.to_str().unwrap());
            }
        }
    }

    /// Turns TLS on for `node`, and for the harness's clients of it, which get no certificate.
    pub(crate) fn secure(&self, node: &mut Node) {
        self.add_flags(node);
        connect_with(node, &self.client(None));
    }

    /// The files of a client, with a certificate if it has a common name.
    pub(crate) fn client(&self, common_name: Option<&str>) -> Files {
        match common_name {
            Some(name) => {
                self.authority.issue(name, &[]).unwrap().write(&self.folder, name).unwrap()
            }
            None => Files { ca: self.files.ca.clone(), ..Files::default() },
        }
    }
}

/// From now on, the harness's clients connect to `node` over TLS, with `files` as they are now.
pub(crate) fn connect_with(node: &Node, files: &Files) {
    let config = Arc::new(Credentials::load(files).unwrap().client_config());
    let addresses = [node.client, node.cluster_client, node.admin.0];
    CLIENT_CONFIGS.lock().unwrap().extend(addresses.map(|address| (address, config.clone())));
}

/// Starts TLS on a socket that is connected to `address`, if [`connect_with`] has asked for that.
pub(crate) fn wrap(socket: TcpStream, address: SocketAddr) -> io::Result<Stream> {
    let config = CLIENT_CONFIGS.lock().unwrap().get(&address).cloned();
    match config {
        Some(config) => Stream::connect(socket, config, "localhost", HANG_TIMEOUT),
        None => Ok(Stream::Clear(socket)),
    }
}
