//! The user, the TLS settings and the cluster name of a client.

use crate::error::Error;
use crate::guard::ClusterGuard;
use crate::settings::{Options, Settings};
use crate::transport::Transport;

/// Settings for [`Client::connect_with`](crate::Client::connect_with). The default is the default
/// user, and TLS only for `rediss://` seeds.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
#[must_use]
pub struct Security {
    user: Vec<u8>,
    cluster_name: Option<String>,
    #[cfg(feature = "tls")]
    files: Option<piccolo_tls::Files>,
}

impl Security {
    /// Logs in as this ACL user, with [`Options::password`](crate::Options::password).
    pub fn user(mut self, name: impl Into<Vec<u8>>) -> Self {
        self.user = name.into();
        self
    }

    /// Uses TLS for all nodes. The files are read again for each new connection.
    #[cfg(feature = "tls")]
    pub fn tls(mut self, files: piccolo_tls::Files) -> Self {
        self.files = Some(files);
        self
    }

    /// Uses no node that was started with another `--cluster-name`. A node without a name matches.
    pub fn cluster_name(mut self, name: impl Into<String>) -> Self {
        self.cluster_name = Some(name.into()).filter(|name| !name.is_empty());
        self
    }

    /// The `HOST:PORT` of each seed, and the settings of all connections.
    pub(crate) fn into_settings(
        self,
        seeds: &[impl AsRef<str>],
        options: Options,
    ) -> Result<(Vec<String>, Settings), Error> {
        let (seeds, transport) = self.resolve(seeds)?;
        let guard = ClusterGuard::new(seeds.clone(), self.cluster_name);
        Ok((seeds, Settings { options, user: self.user, transport, guard }))
    }

    /// The `HOST:PORT` of each seed, and the transport to all nodes.
    fn resolve(&self, seeds: &[impl AsRef<str>]) -> Result<(Vec<String>, Transport), Error> {
        let has_scheme = |scheme| seeds.iter().any(|seed| seed.as_ref().starts_with(scheme));
        let addresses =
            seeds.iter().map(|seed| address_of(seed.as_ref())).collect::<Result<Vec<_>, _>>()?;
        let Some(tls) = self.tls_transport(&addresses, has_scheme("rediss://"))? else {
            return Ok((addresses, Transport::Clear));
        };
        if has_scheme("redis://") {
            return Err(invalid("redis:// means clear text, but TLS is on: write rediss://"));
        }
        Ok((addresses, tls))
    }

    #[cfg(feature = "tls")]
    fn tls_transport(&self, seeds: &[String], is_in_url: bool) -> Result<Option<Transport>, Error> {
        let Some(files) = self.files.clone().or_else(|| is_in_url.then(Default::default)) else {
            return Ok(None);
        };
        let tls = crate::tls::load_for_seeds(&files, seeds);
        Ok(Some(Transport::Tls(tls.map_err(|error| invalid(&error.to_string()))?)))
    }

    #[cfg(not(feature = "tls"))]
    #[expect(clippy::unused_self, reason = "the signature is that of the variant with TLS")]
    fn tls_transport(&self, _: &[String], is_in_url: bool) -> Result<Option<Transport>, Error> {
        if is_in_url {
            Err(invalid("rediss:// needs the feature `tls` of piccolo-client"))
        } else {
            Ok(None)
        }
    }
}

/// The error does not quote the seed, which may hold a password.
fn address_of(seed: &str) -> Result<String, Error> {
    let address = seed.strip_prefix("rediss://").or(seed.strip_prefix("redis://")).unwrap_or(seed);
    let address = address.trim_end_matches('/');
    if address.contains(['@', '/', '?']) {
        return Err(invalid(
            "write a seed as HOST:PORT or rediss://HOST:PORT; use Security::user, \
             Options::password and Client::select for the rest",
        ));
    }
    Ok(address.to_owned())
}

fn invalid(detail: &str) -> Error {
    Error::Configuration { detail: detail.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_whose_parts_would_be_ignored_is_refused_without_its_password() {
        for seeds in [
            &["rediss://ada:hush@a:1"][..],
            &["a:1/3"],
            &["https://a:1"],
            &["rediss://a:1", "redis://b:1"],
        ] {
            let error = Security::default().resolve(seeds).unwrap_err();
            assert!(!error.to_string().contains("hush"), "{error}");
        }
        assert_eq!(
            Security::default().resolve(&["redis://a:1/", "b:2"]).unwrap().0,
            ["a:1", "b:2"]
        );
    }
}
