//! Selects TLS versions and cipher suites with the lists of Redis and OpenSSL.
//!
//! As in OpenSSL, a name that is not implemented selects nothing, so a list that also has older
//! suites works. A version is off if none of its suites is selected.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::{CipherSuite, ProtocolVersion, SupportedCipherSuite};

use crate::trust::PROVIDER;

/// OpenSSL's aliases that include every suite of [`TLS_1_2_NAMES`].
const COMMON_ALIASES: &str = "ALL HIGH TLSv1.2 ECDH ECDHE EECDH kECDHE kEECDH";

/// OpenSSL's name of each suite, and its other aliases. `RSA` is a key exchange there, and `SHA256`
/// a MAC, so neither includes these suites.
#[rustfmt::skip]
const TLS_1_2_NAMES: [(CipherSuite, &str); 6] = [
    (CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
        "ECDHE-ECDSA-AES256-GCM-SHA384 aECDSA ECDSA AES AES256 AESGCM FIPS"),
    (CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
        "ECDHE-RSA-AES256-GCM-SHA384 aRSA AES AES256 AESGCM FIPS"),
    (CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
        "ECDHE-ECDSA-CHACHA20-POLY1305 aECDSA ECDSA CHACHA20"),
    (CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
        "ECDHE-RSA-CHACHA20-POLY1305 aRSA CHACHA20"),
    (CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
        "ECDHE-ECDSA-AES128-GCM-SHA256 aECDSA ECDSA AES AES128 AESGCM FIPS"),
    (CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
        "ECDHE-RSA-AES128-GCM-SHA256 aRSA AES AES128 AESGCM FIPS"),
];

const TLS_1_3_NAMES: [(CipherSuite, &str); 3] = [
    (CipherSuite::TLS13_AES_128_GCM_SHA256, "TLS_AES_128_GCM_SHA256"),
    (CipherSuite::TLS13_AES_256_GCM_SHA384, "TLS_AES_256_GCM_SHA384"),
    (CipherSuite::TLS13_CHACHA20_POLY1305_SHA256, "TLS_CHACHA20_POLY1305_SHA256"),
];

/// The cipher suites that a program allows, preferred first.
#[derive(Clone, Debug)]
pub struct Suites(pub(crate) Arc<CryptoProvider>);

/// A list that cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("--{flag}: {advice}")]
pub struct BadList {
    /// The flag with the list, without dashes.
    pub flag: &'static str,
    /// What to write instead.
    pub advice: &'static str,
}

impl Suites {
    /// Takes the values of `--tls-protocols`, `--tls-ciphersuites` and `--tls-ciphers`. An empty
    /// one allows everything.
    ///
    /// # Errors
    ///
    /// If a list is invalid, no version is allowed, or an allowed version has no suite.
    pub fn select([protocols, tls_1_3, tls_1_2]: [&str; 3]) -> Result<Self, BadList> {
        let all = || PROVIDER.cipher_suites.iter().copied();
        let mut cipher_suites: Vec<SupportedCipherSuite> = Vec::new();
        for version in parse_versions(protocols)? {
            let selected = match version {
                ProtocolVersion::TLSv1_3 if !tls_1_3.is_empty() => parse_tls_1_3(tls_1_3)?,
                ProtocolVersion::TLSv1_2 if !tls_1_2.is_empty() => parse_tls_1_2(tls_1_2)?,
                _ => all()
                    .filter(|it| it.version().version == version)
                    .map(|it| it.suite())
                    .collect(),
            };
            cipher_suites
                .extend(selected.iter().filter_map(|id| all().find(|it| it.suite() == *id)));
        }
        Ok(Self(Arc::new(CryptoProvider { cipher_suites, ..CryptoProvider::clone(&PROVIDER) })))
    }
}

fn parse_versions(list: &str) -> Result<Vec<ProtocolVersion>, BadList> {
    let mut versions =
        vec![(ProtocolVersion::TLSv1_3, "TLSv1.3"), (ProtocolVersion::TLSv1_2, "TLSv1.2")];
    versions.retain(|(_, name)| list.is_empty() || has_word(list, name));
    if versions.is_empty() || !words(list).all(|it| has_word("TLSv1 TLSv1.1 TLSv1.2 TLSv1.3", it)) {
        return Err(BadList { flag: "tls-protocols", advice: "write TLSv1.2, TLSv1.3 or both" });
    }
    Ok(versions.into_iter().map(|(version, _)| version).collect())
}

fn parse_tls_1_3(list: &str) -> Result<Vec<CipherSuite>, BadList> {
    let find = |word| TLS_1_3_NAMES.iter().find(|(_, name)| has_word(name, word));
    let selected: Vec<_> = words(list).filter_map(find).map(|(suite, _)| *suite).collect();
    let advice = "the list has no supported suite of TLS 1.3: add one such as \
        TLS_AES_256_GCM_SHA384, or set tls-protocols to TLSv1.2";
    if selected.is_empty() {
        Err(BadList { flag: "tls-ciphersuites", advice })
    } else {
        Ok(selected)
    }
}

/// A list that OpenSSL refuses may have names in any case, and `DEFAULT` in any place.
fn parse_tls_1_2(list: &str) -> Result<Vec<CipherSuite>, BadList> {
    let rules = list.strip_prefix("DEFAULT").map_or(list.to_owned(), |rest| format!("ALL:{rest}"));
    apply_rules(&rules, str::eq).or_else(|_| {
        apply_rules(&list.to_ascii_uppercase().replace("DEFAULT", "ALL"), str::eq_ignore_ascii_case)
    })
}

/// Follows the rules of `openssl-ciphers(1)`.
fn apply_rules(list: &str, is_same: fn(&str, &str) -> bool) -> Result<Vec<CipherSuite>, BadList> {
    let refuse = |advice| Err(BadList { flag: "tls-ciphers", advice });
    let (mut selected, mut banned) = (Vec::new(), Vec::new());
    // These rules need no separator before them, as in `DEFAULT@SECLEVEL=2`.
    for rule in words(&list.replace('@', ":@").replace('!', ":!")) {
        let mut named = suites_named(rule.trim_start_matches(['!', '-', '+']), is_same);
        match rule.as_bytes() {
            b"@STRENGTH" => selected.sort_by_key(|it| suites_named("AES128", is_same).contains(it)),
            b"@SECLEVEL=0" | b"@SECLEVEL=1" | b"@SECLEVEL=2" => {}
            [b'@', ..] => return refuse("after @, write STRENGTH, or SECLEVEL= with 0, 1 or 2"),
            [b'!', ..] => banned.extend(named),
            [b'-', ..] => selected.retain(|it| !named.contains(it)),
            [b'+', ..] => selected.sort_by_key(|it| named.contains(it)),
            _ => {
                named.retain(|it| !selected.contains(it));
                selected.extend(named);
            }
        }
    }
    selected.retain(|it| !banned.contains(it));
    if selected.is_empty() {
        return refuse(
            "the list has no supported suite of TLS 1.2: add ECDHE+AESGCM or ECDHE+CHACHA20, or \
             set tls-protocols to TLSv1.3",
        );
    }
    Ok(selected)
}

/// The suites of TLS 1.2 that have all of the names that `pattern` joins with `+`.
fn suites_named(pattern: &str, is_same: fn(&str, &str) -> bool) -> Vec<CipherSuite> {
    let matching = TLS_1_2_NAMES.iter().filter(|(suite, names)| {
        let lists = [COMMON_ALIASES, names, suite.as_str().unwrap_or_default()];
        pattern.split('+').all(|name| lists.into_iter().flat_map(words).any(|it| is_same(it, name)))
    });
    matching.map(|(suite, _)| *suite).collect()
}

fn words(list: &str) -> impl Iterator<Item = &str> {
    list.split([':', ',', ';']).flat_map(str::split_whitespace)
}

fn has_word(list: &str, word: &str) -> bool {
    words(list).any(|it| it.eq_ignore_ascii_case(word))
}
