//! Which side of an import uses TLS, and with which files.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use piccolo_tls::{Credentials, Files, host_of};

use crate::tls::TlsFlags;
use crate::transfer::error::ImportError;
use crate::transfer::remote::address::Address;

/// The TLS flags of `piccolo import`.
#[derive(Args, Debug, Clone)]
pub(super) struct ImportTlsFlags {
    #[command(flatten)]
    common: TlsFlags,
    /// As --tls-ca, for the source; with any --source-tls flag, the source ignores the --tls flags
    #[arg(long, value_name = "FILE")]
    source_tls_ca: Option<PathBuf>,
    /// As --tls-cert, for the source
    #[arg(long, value_name = "FILE")]
    source_tls_cert: Option<PathBuf>,
    /// As --tls-key, for the source
    #[arg(long, value_name = "FILE", requires = "source_tls_cert")]
    source_tls_key: Option<PathBuf>,
}

impl ImportTlsFlags {
    /// Gives each side that uses TLS its configuration. A target without a scheme uses TLS if there
    /// are files that the source does not use, and is ambiguous if the source uses them.
    pub(super) fn apply(
        &self,
        source: Option<&mut Address>,
        target: &mut Address,
    ) -> Result<(), ImportError> {
        let usage = |why| Err(ImportError::Usage(why));
        let Self { common, source_tls_ca: ca, source_tls_cert: cert, source_tls_key: key } =
            self.clone();
        let (common, for_source) = (common.files(), Files { cert, key, ca });
        let mut has_unused_files = !common.is_empty();
        match source.filter(|source| source.is_tls_scheme == Some(true)) {
            Some(source) if for_source.is_empty() => {
                configure(source, &common)?;
                has_unused_files = false;
            }
            Some(source) => configure(source, &for_source)?,
            None if for_source.is_empty() => {}
            None => return usage("the --source-tls flags need a source with rediss://"),
        }
        match (target.is_tls_scheme, has_unused_files) {
            (Some(true), _) | (None, true) => configure(target, &common),
            (Some(false), true) => {
                usage("TLS files are given, but redis:// is clear text: write rediss://")
            }
            (None, false) if !common.is_empty() => usage(
                "--to needs a scheme here: write rediss:// for TLS, or redis:// for clear text",
            ),
            (_, false) => Ok(()),
        }
    }
}

fn configure(address: &mut Address, files: &Files) -> Result<(), ImportError> {
    let host = host_of(&address.host_and_port);
    let credentials = Credentials::load(files).map_err(|error| {
        ImportError::Unfit(format!("TLS for {address}: {error}"), "(see `piccolo import --help`)")
    })?;
    address.tls = Some(Arc::new(credentials.cluster_client_config([host])));
    Ok(())
}
