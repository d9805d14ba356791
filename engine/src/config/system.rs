//! The real [`Network`], backed by the OS, and the retry loop that waits for DNS at startup.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs, UdpSocket};
use std::time::{Duration, Instant};

use piccolo_program::exit::print_stderr;

use super::error::ConfigError;
use super::resolve::Network;

/// How long to wait for a name to resolve: twice the time that Kubernetes' DNS caches an answer.
const DNS_TIMEOUT: Duration = Duration::from_mins(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The machine that this runs on.
pub(super) struct SystemNetwork;

impl Network for SystemNetwork {
    fn addresses(&self, host_and_port: &str) -> Vec<IpAddr> {
        host_and_port.to_socket_addrs().into_iter().flatten().map(|found| found.ip()).collect()
    }

    fn is_own(&self, ip: IpAddr) -> bool {
        UdpSocket::bind((ip, 0)).is_ok()
    }

    fn source_towards(&self, other: IpAddr) -> Option<IpAddr> {
        let socket = UdpSocket::bind((wildcard(other), 0)).ok()?;
        // This chooses a route, and sends nothing.
        socket.connect((other, 1)).ok()?;
        Some(socket.local_addr().ok()?.ip())
    }

    fn gateway(&self) -> Option<IpAddr> {
        std::fs::read_to_string("/proc/net/route").ok()?.lines().find_map(|route| {
            let mut fields = route.split_whitespace();
            fields.nth(1).filter(|destination| *destination == "00000000")?;
            let gateway = u32::from_str_radix(fields.next()?, 16).ok()?;
            (gateway != 0).then(|| gateway.to_ne_bytes().into())
        })
    }
}

/// The wildcard address in the family of `ip`.
pub(super) fn wildcard(ip: IpAddr) -> IpAddr {
    if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() }
}

/// Retries `attempt` on transient errors until the timeout, and prints once what it waits for.
#[expect(clippy::disallowed_methods, reason = "DNS can only be polled")]
pub(super) fn retry_transient<T>(
    attempt: impl Fn() -> Result<T, ConfigError>,
) -> Result<T, ConfigError> {
    let (began, mut has_printed) = (Instant::now(), false);
    loop {
        let error = match attempt() {
            Err(error) if error.is_transient() && began.elapsed() < DNS_TIMEOUT => error,
            outcome => return outcome,
        };
        if !std::mem::replace(&mut has_printed, true) {
            print_stderr(&format!("piccolo: waiting up to {} s: {error}\n", DNS_TIMEOUT.as_secs()));
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}
