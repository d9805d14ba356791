//! Clear text or TLS for `piccolo dev`: the throwaway certificate, and the flags that use it.

use std::ffi::OsString;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use piccolo_cli::nodes::Nodes;
use piccolo_text::shell::quoted;
use piccolo_tls::authority::{Authority, LOOPBACK_NAMES};
use piccolo_tls::rustls::ClientConfig;
use piccolo_tls::{Credentials, Files};

const CA_FILE: &str = "ca.crt";

/// Clear text by default.
#[derive(Debug, Default)]
pub(super) struct Transport {
    tls_directory: Option<PathBuf>,
}

impl Transport {
    /// Issues one certificate for all processes, into a private directory.
    pub(super) fn tls(directory: &Path) -> io::Result<Self> {
        let issued = Authority::new("piccolo dev")?.issue("localhost", LOOPBACK_NAMES)?;
        issued.write(directory, "node")?;
        Ok(Self { tls_directory: Some(directory.to_owned()) })
    }

    /// The flags of a node or of cerializer.
    pub(super) fn server_arguments(&self) -> Vec<OsString> {
        let Some(directory) = &self.tls_directory else { return Vec::new() };
        let flags = [("--tls-cert", "node.crt"), ("--tls-key", "node.key"), ("--tls-ca", CA_FILE)];
        flags.map(|(flag, file)| [flag.into(), directory.join(file).into()]).concat()
    }

    /// `command` for a shell, followed with TLS by `ca_flag` and the authority's file.
    pub(super) fn client_command(&self, command: &str, ca_flag: &str) -> String {
        match self.ca() {
            Some(ca) => format!("{command} {ca_flag} {}", quoted(&ca.to_string_lossy())),
            None => command.to_owned(),
        }
    }

    pub(super) fn url(&self, address: SocketAddr) -> String {
        format!("{}://{address}/", if self.is_tls() { "https" } else { "http" })
    }

    pub(super) fn is_tls(&self) -> bool {
        self.tls_directory.is_some()
    }

    /// The HTTP server at `address`, for queries.
    pub(super) fn server(&self, address: SocketAddr) -> Nodes {
        let server = Nodes::at(&address.to_string()).with_inherited_login();
        match self.ca() {
            Some(ca) => server.trusting(ca),
            None => server,
        }
    }

    /// The settings of a RESP client; `None` for clear text.
    pub(super) fn client_config(&self) -> io::Result<Option<Arc<ClientConfig>>> {
        let Some(ca) = self.ca() else { return Ok(None) };
        let credentials = Credentials::load(&Files { cert: None, key: None, ca: Some(ca) });
        Ok(Some(credentials.map_err(io::Error::other)?.client_config().into()))
    }

    fn ca(&self) -> Option<PathBuf> {
        Some(self.tls_directory.as_ref()?.join(CA_FILE))
    }
}
