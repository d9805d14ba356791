//! The TLS flags, and the TLS session of a nonblocking connection.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use piccolo_tls::rustls::{ClientConfig, ClientConnection};
use piccolo_tls::{Credentials, Files, host_of, server_name};

use crate::error::LoadgenError;
use crate::link::LinkError;
use crate::target::Target;

/// The aliases are the flags of `redis-benchmark`.
#[derive(Clone, Debug, Args)]
pub(crate) struct TlsFlags {
    /// Use TLS for every target, whatever its scheme
    #[arg(long)]
    tls: bool,
    /// PEM file with the authorities to trust [default: the system's]
    #[arg(long = "tls-ca", alias = "cacert", value_name = "FILE")]
    ca: Option<PathBuf>,
    /// PEM file with a client certificate
    #[arg(long = "tls-cert", alias = "cert", value_name = "FILE")]
    cert: Option<PathBuf>,
    /// PEM file with its private key [default: the file of --tls-cert]
    #[arg(long = "tls-key", alias = "key", value_name = "FILE")]
    key: Option<PathBuf>,
}

impl TlsFlags {
    pub(crate) fn applies_to(&self, target: &Target) -> bool {
        self.tls || target.is_tls
    }

    /// Fails if files are given although all `targets` are clear text.
    pub(crate) fn check_used<'a>(
        &self,
        targets: impl IntoIterator<Item = &'a Target>,
    ) -> Result<(), LoadgenError> {
        if self.files().is_empty() || targets.into_iter().any(|target| self.applies_to(target)) {
            return Ok(());
        }
        let advice = "add --tls, or write rediss://, rediss+cluster://, https:// or capnps://";
        Err(LoadgenError::Usage(format!("TLS files are given, but no target uses TLS: {advice}")))
    }

    /// Loads the files for the `targets` of one store; `None` if the first is clear text.
    pub(crate) fn load(
        &self,
        targets: &[Target],
    ) -> Result<Option<Arc<TlsSettings>>, LoadgenError> {
        if !self.applies_to(&targets[0]) {
            return Ok(None);
        }
        let credentials = Credentials::load(&self.files())
            .map_err(|error| LoadgenError::Usage(error.to_string()))?;
        let mut hosts = Vec::new();
        for Target { authority, .. } in targets {
            let addresses = authority.to_socket_addrs().into_iter().flatten();
            hosts.extend(addresses.map(|address| (address, host_of(authority).to_owned())));
        }
        let config = credentials.cluster_client_config(hosts.iter().map(|(_, host)| host.as_str()));
        Ok(Some(Arc::new(TlsSettings { config: Arc::new(config), hosts })))
    }

    fn files(&self) -> Files {
        Files { cert: self.cert.clone(), key: self.key.clone(), ca: self.ca.clone() }
    }
}

/// What all TLS connections to one store share.
#[derive(Debug)]
pub(crate) struct TlsSettings {
    pub(crate) config: Arc<ClientConfig>,
    /// The addresses of the targets, each with the host that the user gave.
    hosts: Vec<(SocketAddr, String)>,
}

impl TlsSettings {
    /// The server name for a connection to `address`.
    pub(crate) fn host(&self, address: SocketAddr) -> String {
        let given = self.hosts.iter().find(|(known, _)| *known == address);
        given.map_or_else(|| address.ip().to_string(), |(_, host)| host.clone())
    }
}

/// Unlike rustls' own stream, it leaves reading to the caller, which needs one system call.
#[derive(Debug)]
pub(crate) struct TlsSession(Box<ClientConnection>);

impl TlsSession {
    pub(crate) fn new(settings: &TlsSettings, address: SocketAddr) -> io::Result<Self> {
        let name = server_name(&settings.host(address))?;
        let connection = ClientConnection::new(Arc::clone(&settings.config), name);
        Ok(Self(Box::new(connection.map_err(io::Error::other)?)))
    }

    pub(crate) fn is_handshaking(&self) -> bool {
        self.0.is_handshaking()
    }

    /// Encrypts and sends `bytes` from `*sent` on, and any pending records, until `socket` blocks.
    pub(crate) fn send(
        &mut self,
        bytes: &[u8],
        sent: &mut usize,
        socket: &mut impl Write,
    ) -> io::Result<()> {
        loop {
            if *sent < bytes.len() {
                *sent += self.0.writer().write(&bytes[*sent..])?;
            }
            if !self.0.wants_write() {
                return Ok(());
            }
            self.0.write_tls(socket)?;
        }
    }

    /// Appends the content of the `received` records to `plain`.
    pub(crate) fn decrypt(
        &mut self,
        mut received: &[u8],
        plain: &mut Vec<u8>,
    ) -> Result<(), LinkError> {
        while !received.is_empty() && self.0.read_tls(&mut received)? > 0 {
            self.0.process_new_packets()?;
            match self.0.reader().read_to_end(plain) {
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error.into()),
                _ => {}
            }
        }
        Ok(())
    }
}
