//! A server that has the key of its authority, and so issues and renews its own certificate.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use rustls::pki_types::UnixTime;

use crate::authority::{Authority, Issued};
use crate::files::{Content, Contents};
use crate::{Error, FileProblem};

/// A certificate is renewed after this part of its lifetime, which leaves time to notice a failure.
const RENEWAL_DIVISOR: u32 = 3;

/// What a certificate is issued from.
#[derive(Clone, Debug)]
pub struct Issuer {
    /// `--tls-ca`: the trusted authorities, one of which belongs to `ca_key`.
    pub ca: PathBuf,
    /// `--tls-ca-key`.
    pub ca_key: PathBuf,
    /// The subject of the certificate.
    pub common_name: String,
    /// Its DNS names and IP addresses.
    pub names: Vec<String>,
    /// How long it is valid.
    pub lifetime: Duration,
}

/// A certificate that is in memory only, and the files that it was issued from.
struct Renewable {
    inputs: [Content; 2],
    contents: Contents,
    /// In Unix seconds. It has a start, because the clock may have been ahead.
    is_kept_during: Range<u64>,
}

impl Issuer {
    /// Issues one certificate.
    ///
    /// # Errors
    ///
    /// If a file is unusable, or the key belongs to no authority that can issue.
    pub fn issue(&self) -> Result<Issued, Error> {
        self.issue_from(&self.read()?)
    }

    /// Reads what a certificate's files would hold. That changes when the authority's files do, and
    /// when a renewal is due.
    pub(crate) fn into_reader(self) -> impl Fn() -> Result<Contents, Error> + Send + Sync {
        let latest = Mutex::new(None::<Renewable>);
        move || {
            let (inputs, now) = (self.read()?, UnixTime::now().as_secs());
            let mut latest = latest.lock().unwrap_or_else(PoisonError::into_inner);
            let kept =
                latest.take().filter(|it| it.inputs == inputs && it.is_kept_during.contains(&now));
            let current = kept.map_or_else(|| self.renew(inputs, now), Ok)?;
            Ok(latest.insert(current).contents.clone())
        }
    }

    fn read(&self) -> Result<[Content; 2], Error> {
        Ok([Content::read("--tls-ca", &self.ca)?, Content::read("--tls-ca-key", &self.ca_key)?])
    }

    fn issue_from(&self, [ca, key]: &[Content; 2]) -> Result<Issued, Error> {
        let names: Vec<_> = self.names.iter().map(String::as_str).collect();
        let issued = Authority::load(ca, key)?.issue_for(&self.common_name, &names, self.lifetime);
        issued.map_err(|error| key.error(FileProblem::CannotIssue(error.to_string())))
    }

    fn renew(&self, inputs: [Content; 2], now: u64) -> Result<Renewable, Error> {
        let Issued { cert, key, .. } = self.issue_from(&inputs)?;
        let [ca, ca_key] = inputs.clone();
        let cert = Some(ca_key.with_bytes((cert + &key).into()));
        let is_kept_during = now..now + (self.lifetime / RENEWAL_DIVISOR).as_secs();
        Ok(Renewable {
            inputs,
            contents: Contents { cert, key: None, ca: Some(ca) },
            is_kept_during,
        })
    }
}
