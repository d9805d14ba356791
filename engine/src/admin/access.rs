//! Access control of the admin port: the token, and the checks of `Host` and `Origin` against DNS
//! rebinding and cross-site requests. Only browsers are at risk, so other clients may use any host.

use std::net::IpAddr;

use hyper::header::{
    ACCEPT_LANGUAGE, AUTHORIZATION, HOST, HeaderMap, HeaderName, HeaderValue, ORIGIN, REFERER,
    USER_AGENT, WWW_AUTHENTICATE,
};
use hyper::{Request, StatusCode};
use piccolo_admin_api::Token;
use piccolo_admin_api::identity::IDENTITY_PATH;
use piccolo_admin_api::status::MemberStatus;
use piccolo_http::{bearer, host};

use super::reply::{Reply, problem};

/// Paths that are served under any `Host`. They expose only counts, for health checks and for
/// Prometheus behind a proxy that forwards the original host name.
const PROBE_PATHS: [&str; 4] = ["/livez", "/readyz", "/servez", "/metrics"];

/// The paths that the token for monitoring reads.
const MONITORING_PATHS: [&str; 2] = ["/metrics", "/v1/cluster/prometheus-sd"];

/// Headers that identify a browser. A page can change some, but cannot omit `Accept-Language`.
const BROWSER_HEADERS: [HeaderName; 4] = [ACCEPT_LANGUAGE, ORIGIN, REFERER, SEC_FETCH_SITE_HEADER];
const SEC_FETCH_SITE_HEADER: HeaderName = HeaderName::from_static("sec-fetch-site");

/// What `/etc/hosts` calls 127.0.0.1 and ::1 on usual systems. These names cannot be registered.
const LOOPBACK_NAMES: [&str; 6] = [
    "localhost",
    "localhost.localdomain",
    "localhost4",
    "localhost6",
    "ip6-localhost",
    "ip6-loopback",
];

/// Marks a request to a node that has a token, which every `/v1` route then requires.
#[derive(Clone, Copy, Debug)]
pub(super) struct TokenRequired;

/// The access policy. By default only loopback clients are served, and they need no token.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Access {
    /// The bearer token that every client must send, even over loopback.
    pub(crate) token: Option<Token>,
    /// A second token, which any client may send for [`MONITORING_PATHS`].
    pub(crate) monitoring_token: Option<Token>,
    /// Whether the probes and `/metrics` are served to any client without a token.
    pub(crate) open_probes: bool,
}

impl Access {
    /// The error reply if this request from the address `from` is not allowed.
    pub(super) fn refusal<B>(
        &self,
        request: &Request<B>,
        from: IpAddr,
        members: &[MemberStatus],
    ) -> Option<Reply> {
        let path = request.uri().path();
        if let Some(refusal) = refuse_missing_host(request) {
            return Some(refusal);
        }
        let is_monitor = self.monitoring_token.as_ref().is_some_and(|it| carries(request, it));
        match &self.token {
            _ if is_monitor && MONITORING_PATHS.contains(&path) => None,
            _ if self.open_probes && PROBE_PATHS.contains(&path) => None,
            // It only confirms what the client knows, and `piccolo recover` sends it no token.
            _ if path == IDENTITY_PATH => None,
            // The page holds no data, and must load in order to prompt for the token.
            Some(_) if path == "/" => None,
            _ if is_monitor => {
                let detail = format!("this token reads only {}", MONITORING_PATHS.join(" and "));
                Some(problem(StatusCode::FORBIDDEN, &detail))
            }
            // Any `Host` is fine: a DNS rebinding page does not have the token.
            Some(token) => refuse_without_valid_token(request, token),
            None if from.to_canonical().is_loopback() => refuse_unknown_host(request, members),
            None => {
                let detail = "this path is served only to loopback clients: connect to 127.0.0.1 \
                              on the node's machine, or start the node with --admin-token FILE";
                Some(problem(StatusCode::FORBIDDEN, detail))
            }
        }
    }
}

fn carries<B>(request: &Request<B>, token: &Token) -> bool {
    let given = request.headers().get(AUTHORIZATION).map_or(&b""[..], HeaderValue::as_bytes);
    token.accepted().any(|it| bearer::header_carries_token(given, it))
}

fn refuse_without_valid_token<B>(request: &Request<B>, token: &Token) -> Option<Reply> {
    let detail = match request.headers().get(AUTHORIZATION) {
        Some(_) if carries(request, token) => return None,
        Some(_) => "wrong token: send the token that the node last read from --admin-token",
        None => {
            "a token is needed: give --admin-token FILE or the node's --config, or send \
             `Authorization: Bearer TOKEN`"
        }
    };
    let mut reply = problem(StatusCode::UNAUTHORIZED, detail);
    let challenge = HeaderValue::from_static("Bearer realm=\"piccolo\"");
    reply.headers_mut().insert(WWW_AUTHENTICATE, challenge);
    Some(reply)
}

/// Refuses a request without exactly one valid `Host` header. HTTP/1.0 may omit it.
fn refuse_missing_host<B>(request: &Request<B>) -> Option<Reply> {
    let is_valid = host::has_one_valid_host_header(request, |host| host.to_str().is_ok());
    (!is_valid).then(|| problem(StatusCode::BAD_REQUEST, "send one Host header"))
}

/// Whether the request comes from a page of another origin. Pages cannot set these headers.
pub(super) fn is_cross_origin(headers: &HeaderMap) -> bool {
    let text = |name| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    match (text(SEC_FETCH_SITE_HEADER), text(ORIGIN)) {
        // Correct even behind a proxy that rewrites `Host`, but sent only to HTTPS and loopback.
        (Some(site), _) => site != "same-origin",
        (None, Some(origin)) => origin.split_once("://").is_none_or(|at| Some(at.1) != text(HOST)),
        (None, None) => false,
    }
}

/// Refuses a browser's request for an unknown host. IP addresses, loopback names, this machine's
/// name and the members' names are known.
fn refuse_unknown_host<B>(request: &Request<B>, members: &[MemberStatus]) -> Option<Reply> {
    let host = request.headers().get(HOST).and(host::of(request))?;
    let open = PROBE_PATHS.contains(&request.uri().path()) || !is_from_browser(request.headers());
    if open || is_known_host(host, members) {
        return None;
    }
    let detail = "unknown Host: in a browser, use an IP address, localhost or the name of a node";
    Some(problem(StatusCode::FORBIDDEN, detail))
}

fn is_from_browser(headers: &HeaderMap) -> bool {
    let agent = headers.get(USER_AGENT).map_or(&b""[..], |agent| agent.as_bytes());
    agent.starts_with(b"Mozilla/") || BROWSER_HEADERS.iter().any(|name| headers.contains_key(name))
}

/// Whether `host` is known, with or without a port.
fn is_known_host(host: &str, members: &[MemberStatus]) -> bool {
    let name = host::without_port(host);
    let name = name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
    host::is_literal(&name)
        || LOOPBACK_NAMES.contains(&name.as_str())
        || name.ends_with(".localhost")
        || members.iter().any(|member| member.name.eq_ignore_ascii_case(&name))
        || is_this_machine(&name)
}

/// Whether `name` is this machine's host name, with or without its domain. Some systems map it to
/// 127.0.0.1 in `/etc/hosts`.
fn is_this_machine(name: &str) -> bool {
    let uname = rustix::system::uname();
    let machine = uname.nodename().to_string_lossy().to_ascii_lowercase();
    !name.is_empty() && (name == machine || Some(name) == machine.split('.').next())
}

#[cfg(test)]
mod tests {
    use hyper::Version;
    use piccolo_admin_api::status::MemberState;

    use super::*;

    const ELSEWHERE: &str = "192.0.2.1";

    /// The status codes for the page, a probe and the API.
    fn statuses(access: &Access, from: &str, authorization: &str) -> [u16; 3] {
        ["/", "/metrics", "/v1/node/leave"].map(|path| {
            let request = Request::get(path).header("host", "localhost");
            let request = request.header(AUTHORIZATION, authorization).body(()).unwrap();
            let refusal = access.refusal(&request, from.parse().unwrap(), &[]);
            refusal.map_or(200, |reply| reply.status().as_u16())
        })
    }

    #[test]
    fn the_token_is_required_from_every_client() {
        let token = Token::parse(b"0123456789abcdef").ok();
        let mut access = Access { token, ..Access::default() };
        for from in ["127.0.0.1", ELSEWHERE] {
            assert_eq!(statuses(&access, from, "bearer  0123456789abcdef"), [200; 3]);
            for wrong in ["", "Bearer 0123", "Bearer 0123456789abcdeF", "Basic 0123456789abcdef"] {
                assert_eq!(statuses(&access, from, wrong), [200, 401, 401], "{wrong}");
            }
        }
        access.open_probes = true;
        assert_eq!(statuses(&access, ELSEWHERE, ""), [200, 200, 401]);
    }

    #[test]
    fn the_token_for_monitoring_reads_only_metrics() {
        let monitoring_token = Token::parse(b"0123456789abcdef").ok();
        let token = Token::parse(b"fedcba9876543210").ok();
        let access = Access { token, monitoring_token, open_probes: false };
        assert_eq!(statuses(&access, ELSEWHERE, "Bearer 0123456789abcdef"), [200, 200, 403]);
    }

    #[test]
    fn both_tokens_of_a_file_are_accepted_and_the_first_is_sent() {
        let token = Token::parse(b"0123456789abcdef \r\nfedcba9876543210\r\n").unwrap();
        assert_eq!(token.authorization_header_value(), "Bearer 0123456789abcdef");
        let access = Access { token: Some(token), ..Access::default() };
        for given in ["Bearer 0123456789abcdef", "Bearer fedcba9876543210"] {
            assert_eq!(statuses(&access, ELSEWHERE, given), [200; 3]);
        }
    }

    #[test]
    fn without_a_token_other_machines_get_the_probes_at_most() {
        let access = Access { open_probes: true, ..Access::default() };
        assert_eq!(statuses(&access, ELSEWHERE, ""), [403, 200, 403]);
        assert_eq!(statuses(&access, "::ffff:127.0.0.1", ""), [200; 3]);
        assert_eq!(statuses(&Access::default(), ELSEWHERE, ""), [403; 3]);
    }

    fn status(path: &str, version: Version, hosts: &[&str]) -> u16 {
        status_for(path, version, hosts, (USER_AGENT, "Mozilla/5.0 (X11; Linux x86_64)"))
    }

    fn status_for(
        path: &str,
        version: Version,
        hosts: &[&str],
        (name, value): (HeaderName, &str),
    ) -> u16 {
        let member = MemberStatus {
            name: "node-1.example".into(),
            id: String::new(),
            state: MemberState::Alive,
            lapsed: false,
            peer: String::new(),
            client: String::new(),
            cluster_client: String::new(),
            admin: String::new(),
            zone: String::new(),
            weight: 1,
            shards: 1,
        };
        let mut request = Request::builder().uri(path).version(version).header(name, value);
        for host in hosts {
            request = request.header(HOST, *host);
        }
        let request = request.body(()).unwrap();
        let refusal =
            refuse_missing_host(&request).or_else(|| refuse_unknown_host(&request, &[member]));
        refusal.map_or(200, |reply| reply.status().as_u16())
    }

    #[test]
    fn unknown_hosts_get_only_the_probes() {
        let members = "/v1/cluster/members";
        let get = |path, host| status(path, Version::HTTP_11, &[host]);
        for host in
            ["127.0.0.1:7381", "[::1]:7381", "LocalHost.", "a.localhost:80", "Node-1.example:9381"]
        {
            assert_eq!(get(members, host), 200, "{host}");
        }
        for host in ["evil.example:7381", "127.0.0.1.evil.example", "", "[x]", "["] {
            for path in [members, "/version", "/v1/node", "/v1/cluster/prometheus-sd"] {
                assert_eq!(get(path, host), 403, "{host} {path}");
            }
            for path in PROBE_PATHS {
                assert_eq!(get(path, host), 200, "{host} {path}");
            }
        }
        let uname = rustix::system::uname();
        assert_eq!(get(members, uname.nodename().to_str().unwrap()), 200);
        assert_eq!(get("http://evil.example/v1/node", "localhost"), 403);
    }

    /// A page can make its browser omit `User-Agent`, so the other headers must count too.
    #[test]
    fn non_browser_clients_may_use_any_host() {
        let get =
            |header| status_for("/v1/node", Version::HTTP_11, &["db1.corp.example:7381"], header);
        assert_eq!(get((USER_AGENT, "Prometheus/2.42.0")), 200);
        for header in BROWSER_HEADERS {
            assert_eq!(get((header, "x")), 403);
        }
    }

    #[test]
    fn only_the_admin_page_itself_is_same_origin() {
        let crosses = |origin, site: Option<&str>| {
            let lines = [(HOST, "node:7381"), (ORIGIN, origin)].into_iter();
            let lines = lines.chain(site.map(|site| (SEC_FETCH_SITE_HEADER, site)));
            is_cross_origin(&lines.map(|(name, text)| (name, text.parse().unwrap())).collect())
        };
        assert!(
            !crosses("http://node:7381", None) && !crosses("https://proxy", Some("same-origin"))
        );
        assert!(crosses("http://node:8080", None) && crosses("null", None));
        assert!(crosses("https://node:7381", Some("same-site")));
    }

    #[test]
    fn exactly_one_host_header_is_required() {
        assert_eq!(status("/livez", Version::HTTP_11, &[]), 400);
        assert_eq!(status("/livez", Version::HTTP_11, &["localhost", "localhost"]), 400);
        assert_eq!(status("/v1/node", Version::HTTP_10, &[]), 200);
    }
}
