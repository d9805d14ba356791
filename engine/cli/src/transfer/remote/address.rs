//! The address and credentials of an import's source or target, parsed from a `redis://` URL.

use std::ffi::OsStr;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, OnceLock};
use std::{fmt, io};

use percent_encoding::percent_decode_str;
use piccolo_program::value::is_host_and_port;
use piccolo_resp::client::IdentityQuery;
use piccolo_schema::database::Database;
use piccolo_schema::identity::Identity;
use piccolo_tls::rustls::ClientConfig;

use crate::transfer::error::ImportError;

const DEFAULT_SOURCE_PORT: u16 = 6379;
const DEFAULT_TARGET_PORT: u16 = 7379;
const MALFORMED_ADDRESS_MESSAGE: &str =
    "is not a valid address: write redis://[[USER]:PASSWORD@]HOST[:PORT][/DB]";

/// Opens a connection to a node of this process.
pub(crate) type Connector = Arc<dyn Fn() -> io::Result<UnixStream> + Send + Sync>;

/// The server that an import reads or writes: its host and port, credentials and database.
/// Not `Debug`, so that the password is never printed.
#[derive(Clone)]
pub(crate) struct Address {
    /// "the source" or "the target": what messages call this server.
    source_or_target_label: &'static str,
    pub(crate) host_and_port: String,
    /// The hosts and ports of further nodes of the same Piccolo cluster.
    pub(crate) other_nodes: Vec<String>,
    /// The arguments of `AUTH`: none, a password, or a user and a password.
    pub(crate) credentials: Vec<Vec<u8>>,
    pub(crate) database: Option<u64>,
    /// `None` without a scheme.
    pub(crate) is_tls_scheme: Option<bool>,
    /// Set from the TLS flags.
    pub(crate) tls: Option<Arc<ClientConfig>>,
    /// Replaces `host_and_port`.
    pub(crate) connector: Option<Connector>,
    /// The first server that answered here or at another node's address. All copies share it, so
    /// that no later connection leads to another cluster.
    pub(crate) first_identity: Arc<OnceLock<Identity>>,
    /// An import needs `INFO` anyway, and causes no error on a server that is not Piccolo.
    pub(crate) identity_query: IdentityQuery,
}

impl Address {
    pub(crate) fn in_process(connector: Connector) -> Self {
        Self {
            source_or_target_label: "the node",
            host_and_port: "in this process".to_owned(),
            other_nodes: Vec::new(),
            credentials: Vec::new(),
            database: None,
            is_tls_scheme: None,
            tls: None,
            connector: Some(connector),
            first_identity: Arc::default(),
            identity_query: IdentityQuery::Info,
        }
    }

    /// Parses the source URL; `None` if `text` names a file. `database` is `--database`: it applies
    /// if the URL names none, and must not contradict it.
    pub(crate) fn parse_source(
        text: &OsStr,
        database: Option<u64>,
    ) -> Result<Option<Self>, ImportError> {
        let Some(url) = text.to_str().filter(|text| text.contains("://")) else { return Ok(None) };
        let address = Self::parse("the source", url, DEFAULT_SOURCE_PORT)?;
        if address.database.zip(database).is_some_and(|(one, other)| one != other) {
            return Err(ImportError::Usage("the source and --database name different databases"));
        }
        Ok(Some(Self { database: address.database.or(database), ..address }))
    }

    /// Parses `--to`. The default port is 7379, and a database above 31 is rejected.
    pub(crate) fn parse_target(text: &str) -> Result<Self, ImportError> {
        let address = Self::parse("the target", text, DEFAULT_TARGET_PORT)?;
        match address.database.map(Database::new) {
            Some(None) => Err(address.unusable_error("has only databases 0 to 31")),
            _ => Ok(address),
        }
    }

    /// Builds the `Unfit` error that says `why` this server cannot be used for the import.
    pub(crate) fn unusable_error(&self, why: &'static str) -> ImportError {
        ImportError::Unfit(self.to_string(), why)
    }

    /// Another node of the same deployment. A cluster node that has never met another one announces
    /// no host, and is this one.
    pub(crate) fn at(&self, host_and_port: &str) -> Self {
        let has_host = !host_and_port.starts_with(':') || host_and_port.starts_with("::");
        let endpoint = if has_host { host_and_port } else { &self.host_and_port };
        Self { host_and_port: endpoint.to_owned(), other_nodes: Vec::new(), ..self.clone() }
    }

    /// One address for each node that this one lists.
    pub(crate) fn into_nodes(mut self) -> impl Iterator<Item = Self> {
        let others = std::mem::take(&mut self.other_nodes);
        [self.clone()].into_iter().chain(others.into_iter().map(move |it| self.at(&it)))
    }

    /// Fails for a list of nodes, since other servers may have other data.
    pub(crate) fn check_is_one_node(&self) -> Result<(), ImportError> {
        let why = "is a list of nodes, which only --follow from Piccolo takes, and only for \
                   Piccolo clusters: name one server";
        if self.other_nodes.is_empty() { Ok(()) } else { Err(self.unusable_error(why)) }
    }

    /// Parses a URL, whose scheme is optional; `port` is the default port.
    pub(crate) fn parse(
        source_or_target_label: &'static str,
        text: &str,
        port: u16,
    ) -> Result<Self, ImportError> {
        let unusable_error = |why| ImportError::Unfit(source_or_target_label.to_owned(), why);
        let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
        let is_tls_scheme = match scheme.to_ascii_lowercase().as_str() {
            "" => None,
            "redis" | "valkey" => Some(false),
            "rediss" | "valkeys" => Some(true),
            _ => return Err(unusable_error(MALFORMED_ADDRESS_MESSAGE)),
        };
        // Split at the last `@`, so that a password may contain any URL delimiter.
        let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (hosts, database) = rest.split_once('/').unwrap_or((rest, ""));
        let endpoint = |host: &str| {
            [host.to_owned(), format!("{host}:{port}")].into_iter().find(|it| is_host_and_port(it))
        };
        let nodes: Option<Vec<_>> = hosts.split(',').map(endpoint).collect();
        let database = (!database.is_empty()).then(|| database.parse()).transpose();
        let (Some(mut nodes), Ok(database)) = (nodes, database) else {
            return Err(unusable_error(MALFORMED_ADDRESS_MESSAGE));
        };
        // Decoding is lenient, since passwords are also pasted unescaped: a `%` without two hex
        // digits is literal.
        let words = login.splitn(2, ':').skip_while(|word| word.is_empty());
        Ok(Self {
            source_or_target_label,
            host_and_port: nodes.remove(0),
            other_nodes: nodes,
            credentials: words.map(|word| percent_decode_str(word).collect()).collect(),
            database,
            is_tls_scheme,
            tls: None,
            connector: None,
            first_identity: Arc::default(),
            identity_query: IdentityQuery::Info,
        })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {}", self.source_or_target_label, self.host_and_port)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_taken_apart() {
        for (url, endpoint, credentials, database) in [
            ("redis://old", "old:6379", "", None),
            ("redis://[::1]/", "[::1]:6379", "", None),
            ("valkey://word@old:1/3", "old:1", "word", Some(3)),
            ("redis://:a@b/c:d@old", "old:6379", "a@b/c:d", None),
            ("redis://anna:%40%z%@old", "old:6379", "anna @%z%", None),
        ] {
            let address = Address::parse_source(url.as_ref(), None).unwrap().unwrap();
            assert_eq!((address.host_and_port.as_str(), address.database), (endpoint, database));
            assert_eq!(address.credentials.join(&b' '), credentials.as_bytes());
        }
    }

    #[test]
    fn the_nodes_of_a_list_share_the_login_and_the_database() {
        let address = Address::parse_target("redis://:a,b@one,two:2/3").unwrap();
        let nodes: Vec<_> = address.clone().into_nodes().collect();
        let endpoints: Vec<_> = nodes.iter().map(|it| it.host_and_port.as_str()).collect();
        assert_eq!(endpoints, ["one:7379", "two:2"]);
        assert!(nodes.iter().all(|it| it.credentials == [b"a,b"] && it.database == Some(3)));
        assert!(address.check_is_one_node().is_err());
    }

    #[test]
    fn a_wrong_address_is_not_repeated() {
        for url in ["redis://:secret", "https://:secret@a", ":secret@a:0", "a?password=secret"] {
            let error = Address::parse_target(url).err().unwrap();
            assert!(error.exit_code() == 2 && !error.to_string().contains("secret"), "{error}");
        }
    }
}
