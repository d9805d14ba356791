//! The TLS flags of the commands that connect to a server.

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;

use clap::Args;
use piccolo_tls::Files;

/// The PEM files of a client. An empty value counts as none, as for `piccolo serve`.
#[derive(Args, Debug, Clone, Default)]
pub(crate) struct TlsFlags {
    /// PEM file with the authorities to trust [default: the system's]
    #[arg(id = "tls-ca", long = "tls-ca", env = "PICCOLO_TLS_CA", value_name = "FILE")]
    ca: Option<OsString>,
    /// PEM file with a client certificate, if the server requires one
    #[arg(
        long = "tls-cert",
        env = "PICCOLO_TLS_CERT",
        hide_env_values = true,
        value_name = "FILE"
    )]
    cert: Option<OsString>,
    /// PEM file with its private key [default: the file of --tls-cert]
    #[arg(
        id = "tls-key",
        long = "tls-key",
        env = "PICCOLO_TLS_KEY",
        hide_env_values = true,
        value_name = "FILE"
    )]
    key: Option<OsString>,
}

impl TlsFlags {
    pub(crate) fn trusting(ca: PathBuf) -> Self {
        Self { ca: Some(ca.into()), ..Self::default() }
    }

    pub(crate) fn files(&self) -> Files {
        let [cert, key, ca] = [&self.cert, &self.key, &self.ca]
            .map(|path| path.as_ref().filter(|path| !path.is_empty()).map(PathBuf::from));
        Files { cert, key, ca }
    }
}

/// Whether `piccolo_tls` made this error, which then says what to do.
pub(crate) fn is_tls_error(error: &io::Error) -> bool {
    is_tls_message(&error.to_string())
}

/// The advice to append to the `reason` of a failed connection, unless it has its own.
pub(crate) fn advice_unless_tls(reason: &impl ToString, advice: &'static str) -> &'static str {
    if is_tls_message(&reason.to_string()) { "" } else { advice }
}

fn is_tls_message(text: &str) -> bool {
    text.starts_with("TLS")
}
