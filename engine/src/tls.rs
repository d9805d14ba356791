//! The TLS state that all threads of a node share: its configurations and its counters.

mod ports;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use piccolo_tls::rustls::server::NoServerSessionStorage;
use piccolo_tls::rustls::{ClientConfig, ServerConfig};
use piccolo_tls::{
    AuthClients, CertificateUser, Credentials, Error, LinkConfigs, Mode, Reloadable,
};

use crate::config::ServeConfig;
pub(crate) use ports::{ClearTextConnection, Counters, Failure, Port, PortCounters};

/// The TLS state of a node. The default is that of a node without a certificate.
#[derive(Debug, Default)]
pub(crate) struct NodeTls {
    /// `None` if the node has no certificate.
    pub(crate) configs: Option<Reloadable<Configs>>,
    pub(crate) mode: Mode,
    pub(crate) auth_clients: AuthClients,
    pub(crate) certificate_user: CertificateUser,
    pub(crate) counters: PortCounters,
}

/// The configurations of all ports, made from one version of the files.
#[derive(Debug)]
pub(crate) struct Configs {
    pub(crate) clients: Arc<ServerConfig>,
    pub(crate) admin: Arc<ServerConfig>,
    pub(crate) links: LinkConfigs,
    /// For the targets of MIGRATE.
    pub(crate) migrate: Arc<ClientConfig>,
    /// The certificate lacks a host name that the node announces to clients.
    pub(crate) lacks_name: bool,
}

impl NodeTls {
    /// Loads the files, if there are any, and starts to watch them.
    pub(crate) fn load(config: &ServeConfig) -> Result<Self, Error> {
        let settings = &config.given;
        let Some(mode) = settings.effective_tls_mode() else { return Ok(Self::default()) };
        let auth_clients = settings.tls_auth_clients.unwrap_or_default();
        // Health probes have no certificate, so the admin port demands one for each request.
        let auth_admin =
            if auth_clients == AuthClients::Yes { AuthClients::Optional } else { auth_clients };
        let peer_names = settings.tls_peer_name.clone().unwrap_or_default();
        let suites = settings.tls_suites().map_err(Error::List)?;
        let needs_links = settings.join.is_some();
        let was_trusted = AtomicBool::new(false);
        let announced: Vec<String> = config.advertised_hosts.names().cloned().collect();
        let build = move |credentials: &Credentials| {
            let credentials = &credentials.with_suites(suites.clone());
            if needs_links {
                credentials.check_version()?;
            }
            let mut clients = credentials.server_config(auth_clients, &[])?;
            // A client that closes with unread tickets resets the connection, which can drop its
            // last commands.
            clients.send_tls13_tickets = 0;
            clients.session_storage = Arc::new(NoServerSessionStorage {});
            let configs = Configs {
                clients: Arc::new(clients),
                admin: Arc::new(credentials.server_config(auth_admin, &[])?),
                links: LinkConfigs::new(credentials, &peer_names)?,
                migrate: Arc::new(credentials.client_config()),
                lacks_name: warn_of_missing_name(credentials, &announced),
            };
            // Open links would hide a wrong renewal until a peer restarts. A single node needs no
            // links, so it may start with such a certificate.
            let is_trusted = configs.links.accepts_own_certificate;
            match (was_trusted.fetch_or(is_trusted, Relaxed), is_trusted) {
                (_, true) => {}
                (true, false) => return Err(LinkConfigs::refusal_of(credentials)),
                (false, false) if credentials.check_version().is_err() => tracing::warn!(
                    "--tls-cert is X.509 version 1, which other nodes and Piccolo's own clients \
                     refuse; for them, issue it again with an extension such as subjectAltName"
                ),
                (false, false) => tracing::warn!("{}", LinkConfigs::refusal_of(credentials)),
            }
            credentials.warn_if_unnamed();
            Ok(configs)
        };
        let configs = match config.certificate_issuer() {
            Some(issuer) => Reloadable::issuing(issuer, build),
            None => Reloadable::new(&settings.tls_files(), build),
        }?;
        tracing::info!("TLS is on, with --tls-mode {mode} and --tls-auth-clients {auth_clients}");
        if auth_clients == AuthClients::Yes && mode.accepts_clear_text() {
            tracing::warn!("clients in clear text need no certificate until --tls-mode is require");
        }
        Ok(Self {
            configs: Some(configs.watched()?),
            mode,
            auth_clients,
            certificate_user: settings.tls_auth_clients_user.unwrap_or_default(),
            counters: PortCounters::default(),
        })
    }

    /// The configurations for a new connection.
    pub(crate) fn current(&self) -> Option<Arc<Configs>> {
        self.configs.as_ref().map(Reloadable::current)
    }

    /// Why the files on disk are not in use.
    pub(crate) fn reload_error(&self) -> Option<Error> {
        self.configs.as_ref()?.reload_error()
    }

    pub(crate) fn accepts_clear_text(&self) -> bool {
        self.configs.is_none() || self.mode.accepts_clear_text()
    }
}

/// Returns whether one of the `announced` names is missing.
fn warn_of_missing_name(credentials: &Credentials, announced: &[String]) -> bool {
    let Some(name) = announced.iter().find(|name| !credentials.has_name(name)) else {
        return false;
    };
    tracing::warn!(
        "this node announces the name {name}, which its certificate lacks, so cluster and Sentinel \
         clients cannot connect: issue the certificate with that name, or use --tls-ca-key"
    );
    true
}
