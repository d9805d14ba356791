//! A certificate authority.
//!
//! The certificates have the key identifiers and usages that OpenSSL's strict mode requires, which
//! is Python's default since 3.13.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::ops::Range;
use std::path::Path;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyIdMethod, KeyPair, KeyUsagePurpose, PublicKeyData,
};
use rustls::pki_types::UnixTime;
use time::{Duration, OffsetDateTime};

use crate::files::Content;
use crate::{Certificate, Error, FileProblem, Files, pem};

/// A certificate is valid from this long ago, for the clients whose clocks are behind.
const BACKDATING: Duration = Duration::DAY;

/// The names of this machine's loopback interface.
pub const LOOPBACK_NAMES: &[&str] = &["localhost", "127.0.0.1", "::1"];

/// A self-signed authority.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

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
        let mut params = params(common_name, &[], -BACKDATING..Duration::days(3650))?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().map_err(io::Error::other)?;
        let pem = params.self_signed(&key).map_err(io::Error::other)?.pem();
        Ok(Self { issuer: Issuer::new(params, key), pem })
    }

    /// The authority in the file `ca` that `key` belongs to.
    pub(crate) fn load(ca: &Content, key: &Content) -> Result<Self, Error> {
        let cannot_issue = |why: &str| key.error(FileProblem::CannotIssue(why.to_owned()));
        let listed = pem::certificates(&ca.bytes).map_err(|problem| ca.error(problem))?;
        let keys = pem::keys(&key.bytes).map_err(|problem| key.error(problem))?;
        let pair = KeyPair::try_from(&keys[0])
            .map_err(|_| cannot_issue("convert the key to PKCS#8 with `openssl pkey`"))?;
        let public_key = pair.subject_public_key_info();
        let own = listed.iter().filter(|it| it.is_authority && it.public_key == public_key);
        let own = own.max_by_key(|it| it.not_after);
        let own = own.ok_or_else(|| key.error(FileProblem::KeyMismatch(ca.path.clone())))?;
        if own.not_after < UnixTime::now().as_secs() {
            return Err(ca.error(FileProblem::Expired(own.not_after)));
        }
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, own.common_name().unwrap_or_default());
        if let Some(id) = &own.key_identifier {
            params.key_identifier_method = KeyIdMethod::PreSpecified(id.clone());
        }
        let rebuilt = params.self_signed(&pair).ok().and_then(|it| Certificate::parse(it.der()));
        if rebuilt.is_none_or(|it| it.subject != own.subject) {
            return Err(cannot_issue(
                "the authority's subject must be only a common name, in UTF-8",
            ));
        }
        Ok(Self {
            issuer: Issuer::new(params, pair),
            pem: String::from_utf8_lossy(&ca.bytes).into(),
        })
    }

    /// The authority's private key, in PEM.
    pub fn key_pem(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// The authority's certificate, in PEM.
    pub fn pem(&self) -> String {
        self.pem.clone()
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
        let [start, end] = [days.start, days.end].map(|count| Duration::days(count.into()));
        self.issue_during(common_name, names, start..end)
    }

    pub(crate) fn issue_for(
        &self,
        common_name: &str,
        names: &[&str],
        lifetime: std::time::Duration,
    ) -> io::Result<Issued> {
        self.issue_during(common_name, names, -BACKDATING..Duration::ZERO + lifetime)
    }

    fn issue_during(
        &self,
        common_name: &str,
        names: &[&str],
        validity: Range<Duration>,
    ) -> io::Result<Issued> {
        let mut params = params(common_name, names, validity)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if !names.is_empty() {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        let key = KeyPair::generate().map_err(io::Error::other)?;
        let cert = params.signed_by(&key, &self.issuer).map_err(io::Error::other)?;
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

/// `validity` counts from now.
fn params(
    common_name: &str,
    names: &[&str],
    validity: Range<Duration>,
) -> io::Result<CertificateParams> {
    let names: Vec<_> = names.iter().map(|&name| name.to_owned()).collect();
    let mut params = CertificateParams::new(names).map_err(io::Error::other)?;
    params.distinguished_name.push(DnType::CommonName, common_name);
    let now = OffsetDateTime::UNIX_EPOCH + Duration::seconds(UnixTime::now().as_secs() as i64);
    (params.not_before, params.not_after) = (now + validity.start, now + validity.end);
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
