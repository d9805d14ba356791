//! The TLS settings of a client (feature `tls`).

use piccolo_tls::host_of;
pub use piccolo_tls::{ClientTls, Error, Files};

/// Loads the configuration for the cluster of `seeds` (`HOST:PORT`). It accepts a certificate for a
/// node's own address, or for the host of any seed.
///
/// # Errors
///
/// A file cannot be used.
pub fn load_for_seeds(files: &Files, seeds: &[String]) -> Result<ClientTls, Error> {
    let seeds = seeds.to_vec();
    ClientTls::new(files, move |credentials| {
        Ok(credentials.cluster_client_config(seeds.iter().map(|seed| host_of(seed))))
    })
}

/// Reads the files again. A change counts once two polls have seen it.
pub(crate) fn reload(tls: &ClientTls) {
    tls.poll();
    tls.poll();
}
