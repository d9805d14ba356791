//! `piccolo certificate`: issues a certificate with the authority of `piccolo init`.

use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use piccolo_cli::CliError;
use piccolo_tls::Issuer;
use piccolo_tls::authority::LOOPBACK_NAMES;

use crate::config::Host;

const LIFETIME: Duration = Duration::from_hours(365 * 24);

/// The flags of `piccolo certificate`.
#[derive(Args, Debug)]
pub(crate) struct CertificateFlags {
    /// The names at which clients reach the gateway, besides localhost
    #[arg(value_name = "HOST", value_delimiter = ',')]
    hosts: Vec<Host>,
    /// PEM file with the authority's certificate
    #[arg(long, value_name = "FILE", default_value = "/etc/piccolo/ca.crt")]
    tls_ca: PathBuf,
    /// PEM file with its key
    #[arg(long, value_name = "FILE", default_value = "/etc/piccolo/ca.key")]
    tls_ca_key: PathBuf,
}

/// Prints the certificate and its key.
pub(crate) fn run(flags: CertificateFlags, out: &mut dyn Write) -> Result<(), CliError> {
    let loopback = LOOPBACK_NAMES.iter().map(|&name| name.to_owned());
    let issuer = Issuer {
        ca: flags.tls_ca,
        ca_key: flags.tls_ca_key,
        common_name: "piccolo gateway".to_owned(),
        names: flags.hosts.iter().map(Host::to_string).chain(loopback).collect(),
        lifetime: LIFETIME,
    };
    let issued = issuer.issue()?;
    write!(out, "{}{}", issued.cert, issued.key).map_err(CliError::Output)
}
