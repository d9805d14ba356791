//! A program's own certificate, with its chain and key.

use std::path::PathBuf;
use std::sync::Arc;

use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::UnixTime;
use rustls::sign::{CertifiedKey, SigningKey, SingleCertAndKey};

use crate::files::Content;
use crate::{Certificate, Error, FileProblem, pem};

#[derive(Clone, Debug)]
pub(crate) struct Identity {
    pub(crate) path: PathBuf,
    /// The certificate of the key, then each issuer of the one before.
    pub(crate) chain: Vec<Certificate>,
    pub(crate) resolver: Arc<SingleCertAndKey>,
}

impl Identity {
    pub(crate) fn parse(cert: &Content, key: &Content, now: UnixTime) -> Result<Self, Error> {
        let now = now.as_secs();
        let mut others = pem::certificates(&cert.bytes).map_err(|problem| cert.error(problem))?;
        // A renewed certificate may have been appended to the old one.
        others.sort_by_key(|other| (other.not_before > now, u64::MAX - other.not_after));
        let keys = signing_keys(&key.bytes).map_err(|problem| key.error(problem))?;
        let (leaf, signer) = others
            .iter()
            .find_map(|other| Some((other.clone(), keys.iter().find(|key| signs(key, other))?)))
            .ok_or_else(|| key.error(FileProblem::KeyMismatch(cert.path.clone())))?;
        check_usable(&leaf, now).map_err(|problem| cert.error(problem))?;
        others.retain(|other| other.public_key != leaf.public_key);

        let mut chain = vec![leaf];
        while let Some(issuer) =
            others.iter().position(|other| other.subject == chain[chain.len() - 1].issuer)
        {
            chain.push(others.remove(issuer));
        }
        // The rest may be cross-signed certificates that some clients need.
        let sent = chain.iter().chain(&others).map(|certificate| certificate.der.clone());
        let resolver = Arc::new(CertifiedKey::new(sent.collect(), Arc::clone(signer)).into());
        Ok(Self { path: cert.path.clone(), chain, resolver })
    }

    pub(crate) fn leaf(&self) -> &Certificate {
        &self.chain[0]
    }
}

fn signing_keys(file: &[u8]) -> Result<Vec<Arc<dyn SigningKey>>, FileProblem> {
    let keys = pem::keys(file)?;
    keys.iter().map(|key| any_supported_type(key).or(Err(FileProblem::UnsupportedKey))).collect()
}

fn signs(key: &Arc<dyn SigningKey>, certificate: &Certificate) -> bool {
    key.public_key().is_some_and(|public| *public == *certificate.public_key)
}

fn check_usable(leaf: &Certificate, now: u64) -> Result<(), FileProblem> {
    if now > leaf.not_after {
        Err(FileProblem::Expired(leaf.not_after))
    } else if now < leaf.not_before {
        Err(FileProblem::NotYetValid(leaf.not_before))
    } else {
        Ok(())
    }
}
