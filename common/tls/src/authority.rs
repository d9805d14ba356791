//! A throwaway certificate authority, for development and tests. Its key is never written.
//!
//! The certificates have the key identifiers and usages that OpenSSL's strict mode requires, which
//! is Python's default since 3.13.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::ops::Range;
use std::path::Path;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose,
};
use rustls::pki_types::UnixTime;
use time::{Duration, OffsetDateTime};

use crate::Files;

/// The names of this machine's loopback interface.
pub const LOOPBACK_NAMES: &[&str] = &["localhost", "127.0.0.1", "::1"];

/// A self-signed authority.
pub struct Authority(CertifiedIssuer<'static, KeyPair>);

/// A certificate with its key, in PEM.
#[derive(Clone)]
pub struct Issued {
    /// The certificate.
    pub cert: String,
    /// Its private key.
    pub key: String,
    /// The certificate of its authority.
    pub ca: String,
}

impl Authority {
    /// Makes an authority that is valid for ten years.
    ///
    /// # Errors
    ///
    /// If the system has no source of randomness.
    pub fn new(common_name: &str) -> io::Result<Self> {
        let mut params = params(common_name, &[], -1..3650)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let issuer = KeyPair::generate().and_then(|key| CertifiedIssuer::self_signed(params, key));
        issuer.map(Self).map_err(io::Error::other)
    }

    /// The authority's certificate, in PEM.
    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// Issues a certificate for a year. With `names` (DNS names and IP addresses) it is for servers
    /// and clients; without, for clients only.
    ///
    /// # Errors
    ///
    /// If a name is not ASCII.
    pub fn issue(&self, common_name: &str, names: &[&str]) -> io::Result<Issued> {
        self.issue_for_days(common_name, names, -1..365)
    }

    /// Like [`issue`](Self::issue), valid during `days`, counted from now.
    ///
    /// # Errors
    ///
    /// If a name is not ASCII.
    pub fn issue_for_days(
        &self,
        common_name: &str,
        names: &[&str],
        days: Range<i16>,
    ) -> io::Result<Issued> {
        let mut params = params(common_name, names, days)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if !names.is_empty() {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        let key = KeyPair::generate().map_err(io::Error::other)?;
        let cert = params.signed_by(&key, &self.0).map_err(io::Error::other)?;
        Ok(Issued { cert: cert.pem(), key: key.serialize_pem(), ca: self.pem() })
    }
}

impl Issued {
    /// Writes or replaces `NAME.crt`, `NAME.key` and `ca.crt` in `directory`, which must exist.
    /// Only the owner can read them.
    ///
    /// # Errors
    ///
    /// If a file cannot be written.
    pub fn write(&self, directory: &Path, name: &str) -> io::Result<Files> {
        let write = |name: &str, text: &str| {
            let path = directory.join(name);
            replace_private(&path, text).map(|()| Some(path))
        };
        Ok(Files {
            cert: write(&format!("{name}.crt"), &self.cert)?,
            key: write(&format!("{name}.key"), &self.key)?,
            ca: write("ca.crt", &self.ca)?,
        })
    }
}

impl std::fmt::Debug for Authority {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Authority").finish_non_exhaustive()
    }
}

impl std::fmt::Debug for Issued {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Issued").field("cert", &self.cert).finish_non_exhaustive()
    }
}

fn params(common_name: &str, names: &[&str], days: Range<i16>) -> io::Result<CertificateParams> {
    let names: Vec<_> = names.iter().map(|&name| name.to_owned()).collect();
    let mut params = CertificateParams::new(names).map_err(io::Error::other)?;
    params.distinguished_name.push(DnType::CommonName, common_name);
    let now = OffsetDateTime::UNIX_EPOCH + Duration::seconds(UnixTime::now().as_secs() as i64);
    params.not_before = now + Duration::days(days.start.into());
    params.not_after = now + Duration::days(days.end.into());
    Ok(params)
}

fn replace_private(path: &Path, text: &str) -> io::Result<()> {
    let temporary = path.with_added_extension(std::process::id().to_string());
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.write(true).create_new(true).open(&temporary)?.write_all(text.as_bytes())?;
    fs::rename(temporary, path)
}
