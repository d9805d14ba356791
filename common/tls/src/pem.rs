//! Finds the certificates and keys in a PEM file.

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::{Certificate, FileProblem};

/// The certificates in `file`: at least one.
pub(crate) fn certificates(file: &[u8]) -> Result<Vec<Certificate>, FileProblem> {
    sections::<CertificateDer<'_>>(file, "CERTIFICATE", FileProblem::NoCertificate)?
        .iter()
        .map(|der| Certificate::parse(der).ok_or(FileProblem::Damaged))
        .collect()
}

/// The private keys in `file`: at least one.
pub(crate) fn keys(file: &[u8]) -> Result<Vec<PrivateKeyDer<'static>>, FileProblem> {
    let text = ascii_text(file);
    if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(FileProblem::EncryptedKey);
    }
    sections(file, "PRIVATE KEY", FileProblem::NoKey)
}

/// PEM is ASCII, so removing the zero bytes converts UTF-16. JSON leaves escaped line breaks.
fn ascii_text(file: &[u8]) -> String {
    String::from_utf8_lossy(file).replace('\0', "").replace("\\n", "\n")
}

/// Decodes the sections whose label ends in `label`.
///
/// Splitting at the markers, not at lines, accepts a byte order mark, indentation, and files that
/// were concatenated without a final newline.
fn sections<T: PemObject>(
    file: &[u8],
    label: &str,
    if_none: FileProblem,
) -> Result<Vec<T>, FileProblem> {
    let mut found = Vec::new();
    for section in ascii_text(file).split("-----BEGIN ").skip(1) {
        let (name, rest) = section.split_once("-----").ok_or(FileProblem::Damaged)?;
        if name.ends_with(label) {
            let (body, _) = rest.split_once("-----END ").ok_or(FileProblem::Damaged)?;
            let body: String = body.split_whitespace().collect();
            let normalized = format!("-----BEGIN {name}-----\n{body}\n-----END {name}-----\n");
            let decoded = T::pem_slice_iter(normalized.as_bytes()).next().transpose();
            found.extend(decoded.map_err(|_| FileProblem::Damaged)?);
        }
    }
    if found.is_empty() {
        return Err(if str::from_utf8(file).is_ok() { if_none } else { FileProblem::Binary });
    }
    Ok(found)
}
