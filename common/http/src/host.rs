//! The `Host` header. A server without a token checks it to prevent DNS rebinding: a web page can
//! point its own domain at this machine, but it cannot put another name in `Host`.

use std::net::{Ipv4Addr, Ipv6Addr};

use http::header::{HOST, HeaderValue};
use http::uri::Authority;
use http::{Request, Version};

/// Whether `request` has exactly one `Host` header, which `is_valid` accepts. HTTP/1.0 may omit the
/// header (RFC 9112, 3.2). In HTTP/2 `:authority` replaces it, and the two must not differ.
pub fn has_one_valid_host_header<B>(
    request: &Request<B>,
    is_valid: impl FnOnce(&HeaderValue) -> bool,
) -> bool {
    let mut lines = request.headers().get_all(HOST).iter();
    if request.version() == Version::HTTP_2
        && let Some(authority) = request.uri().authority()
    {
        let authority = authority.as_str();
        return lines.all(|host| host.as_bytes().eq_ignore_ascii_case(authority.as_bytes()))
            && HeaderValue::from_str(authority).is_ok_and(|host| is_valid(&host));
    }
    match (lines.next(), lines.next()) {
        (None, _) => request.version() < Version::HTTP_11,
        (Some(host), None) => is_valid(host),
        (Some(_), Some(_)) => false,
    }
}

/// The host that `request` is addressed to. An absolute URI as request target takes precedence over
/// `Host` (RFC 9112, 3.2.2).
pub fn of<B>(request: &Request<B>) -> Option<&str> {
    let authority = request.uri().authority().map(Authority::as_str);
    authority.or_else(|| request.headers().get(HOST)?.to_str().ok())
}

/// `host` without its port. An IPv6 address keeps its brackets.
pub fn without_port(host: &str) -> &str {
    match host.find(']') {
        Some(end) if host.starts_with('[') => &host[..=end],
        _ => host.split_once(':').map_or(host, |(name, _)| name),
    }
}

/// Whether `host` needs no DNS lookup: it is an IP address or `localhost`, with or without a port.
pub fn is_literal(host: &str) -> bool {
    let name = without_port(host);
    match name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => name.parse::<Ipv4Addr>().is_ok() || name.eq_ignore_ascii_case("localhost"),
    }
}

/// Whether `host` has only the characters of a name or address with an optional port. It may be
/// empty, if the client has no host to name (RFC 9112, 3.2).
pub fn is_well_formed(host: &[u8]) -> bool {
    let fits = |byte: &u8| byte.is_ascii_alphanumeric() || b"-._~:[]%!$&'()*+,;=".contains(byte);
    host.iter().all(fits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_absolute_uri_overrides_the_host_header() {
        let named = |path: &str| {
            let request = Request::builder().uri(path).header("host", "localhost:1").body(());
            of(&request.unwrap()).map(str::to_owned)
        };
        assert_eq!(named("/v1/keys").as_deref(), Some("localhost:1"));
        assert_eq!(named("http://evil.example/v1/keys").as_deref(), Some("evil.example"));
    }

    #[test]
    fn only_ip_addresses_and_localhost_are_literal() {
        for host in
            ["127.0.0.1", "127.0.0.1:8080", "[::1]:8080", "[::1]", "localhost:80", "LocalHost"]
        {
            assert!(is_literal(host), "{host}");
        }
        for host in ["evil.example", "evil.example:8080", "127.0.0.1.evil.example", "", "[x]", "["]
        {
            assert!(!is_literal(host), "{host}");
        }
    }
}
