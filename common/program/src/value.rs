//! Parsers for the values of settings: numbers, addresses and log levels. Each error gives an
//! example of a valid value.

use std::net::{SocketAddr, ToSocketAddrs};
use std::str::FromStr;

use log::LevelFilter;

/// A number out of its range.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("--{flag} {given}: give {lowest} to {highest} {unit}")]
pub struct OutOfRange {
    flag: &'static str,
    given: u64,
    lowest: u64,
    highest: u64,
    /// The unit, or what is counted.
    unit: &'static str,
}

/// Checks that the number given to `flag` is within the inclusive bounds.
///
/// # Errors
///
/// It is out of that range.
pub fn within(
    flag: &'static str,
    given: u64,
    lowest: u64,
    highest: u64,
    unit: &'static str,
) -> Result<(), OutOfRange> {
    if (lowest..=highest).contains(&given) {
        Ok(())
    } else {
        Err(OutOfRange { flag, given, lowest, highest, unit })
    }
}

/// Returns a parser of unsigned integers. `wanted` names the unit and gives an example.
pub fn whole<T: FromStr>(
    wanted: &'static str,
) -> impl Fn(&str) -> Result<T, String> + Clone + Send + Sync + 'static {
    move |text| {
        let is_digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        let number = is_digits.then(|| text.parse().ok()).flatten();
        number.ok_or_else(|| format!("write a whole number of {wanted}"))
    }
}

/// Returns a parser of listen addresses, whose error example uses `port`. It resolves host names
/// and prefers IPv4, so that clients of 127.0.0.1 reach `localhost`.
pub fn address(
    port: u16,
) -> impl Fn(&str) -> Result<SocketAddr, String> + Clone + Send + Sync + 'static {
    move |text| {
        let wrong = |why| format!("write HOST:PORT, such as 127.0.0.1:{port} ({why})");
        let found = text.to_socket_addrs().map_err(|error| wrong(error.to_string()))?;
        found.min_by_key(SocketAddr::is_ipv6).ok_or_else(|| wrong("it has no address".into()))
    }
}

/// Parses a log level.
///
/// # Errors
///
/// A message that lists the levels.
pub fn level(text: &str) -> Result<LevelFilter, &'static str> {
    text.parse().map_err(|_| "write off, error, warn, info, debug or trace, such as info")
}

/// Whether the text has the form `HOST:PORT`. An IPv6 address needs its brackets. Port 0 is
/// refused.
pub fn is_host_and_port(text: &str) -> bool {
    text.parse::<SocketAddr>().is_ok_and(|address| address.port() != 0)
        || text.rsplit_once(':').is_some_and(|(host, port)| {
            let host_fits = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
            !host.is_empty()
                && host.bytes().all(host_fits)
                && port.parse::<u16>().is_ok_and(|port| port != 0)
        })
}
