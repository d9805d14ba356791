//! The list of node addresses in `--from` and `--to`.

use std::sync::Arc;

use piccolo_resp::client::IdentityQuery;
use piccolo_tls::{Credentials, host_of};

use super::BackupError;
use crate::tls::TlsFlags;
use crate::transfer::remote::address::Address;

const DEFAULT_PORT: u16 = 7379;

/// At least one address. `label` is what messages call the cluster.
pub(super) fn parse(
    label: &'static str,
    list: &str,
    tls: &TlsFlags,
    default_password: Option<&[u8]>,
) -> Result<Vec<Address>, BackupError> {
    let parse_url = |url: String| {
        let mut address = parse_address(label, &url, tls)?;
        // The user of a backup need not have the permission for INFO.
        address.identity_query = IdentityQuery::Hello;
        match (&mut address.credentials[..], default_password) {
            // With a user name, a cluster that has no password accepts the login too.
            ([], Some(default)) => address.credentials = vec![b"default".into(), default.into()],
            ([_, password], Some(default)) if password.is_empty() => password.extend(default),
            _ => {}
        }
        Ok(address)
    };
    split(list).into_iter().map(parse_url).collect()
}

/// A bare host gets the scheme and login of the URL before it. A password may have commas.
fn split(list: &str) -> Vec<String> {
    let has_scheme = |text: &str| {
        text.split_once("://").is_some_and(|(it, _)| it.chars().all(char::is_alphabetic))
    };
    let (words, mut urls) = (list.split(',').collect::<Vec<_>>(), Vec::new());
    for group in words.chunk_by(|_, next| !has_scheme(next)).map(|it| it.join(",")) {
        let start = group.rfind('@').map(|at| at + 1).or(group.find("://").map(|at| at + 3));
        let (login, hosts) = group.split_at(start.unwrap_or(0));
        urls.extend(hosts.split(',').map(|host| format!("{login}{}", host.trim())));
    }
    urls
}

/// An address without a scheme uses TLS if there are TLS files.
fn parse_address(label: &'static str, url: &str, tls: &TlsFlags) -> Result<Address, BackupError> {
    let (mut address, files) = (Address::parse(label, url, DEFAULT_PORT)?, tls.files());
    let usage = |why: &str| BackupError::Usage(format!("{address}: {why}"));
    if address.database.is_some() {
        return Err(usage("this command covers all databases, so name none"));
    }
    if address.is_tls_scheme.unwrap_or(!files.is_empty()) {
        let credentials = Credentials::load(&files).map_err(|it| usage(&it.to_string()))?;
        let config = credentials.cluster_client_config([host_of(&address.host_and_port)]);
        address.tls = Some(Arc::new(config));
    } else if !files.is_empty() {
        return Err(usage("TLS files are given, but redis:// is clear text: write rediss://"));
    }
    Ok(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_host_gets_the_login_before_it_or_the_default_password() {
        for (list, expected) in [
            ("a,[::1]:2", "default x a:7379; default x [::1]:2"),
            ("redis://u:p,q@a:1,b:2", "u p,q a:1; u p,q b:2"),
            ("redis://:p@a:1,redis://u:@b:2,redis://c:3", "p a:1; u x b:2; default x c:3"),
        ] {
            let addresses = parse("", list, &TlsFlags::default(), Some(b"x")).unwrap();
            let show = |it: &Address| {
                format!("{} {}", it.credentials.join(&b' ').escape_ascii(), it.host_and_port)
            };
            assert_eq!(addresses.iter().map(show).collect::<Vec<_>>().join("; "), expected);
        }
    }
}
