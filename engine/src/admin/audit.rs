//! The audit records of the admin port: accepted changes, and refused requests.

use std::net::SocketAddr;

use hyper::header::AUTHORIZATION;
use hyper::{Request, StatusCode};
use piccolo_program::audit::{record, record_refusal};

use super::access::Access;
use super::login;
use super::routes::Change;

/// Records a request that got the reply `status`, unless it was an allowed read.
pub(super) fn record_request<B>(
    request: &Request<B>,
    from: SocketAddr,
    access: &Access,
    status: StatusCode,
) {
    let named = login::credentials(request).map(|(user, _)| user).unwrap_or_default();
    let user: &[u8] = if access.token.is_some() { b"admin-token" } else { &named };
    let path = request.uri().path();
    // Without the query, which may hold a key or a misplaced token.
    let refused = |why: &str| format!("{why}: {} {path}", request.method()).into_bytes();
    match (status, Change::at(path)) {
        (StatusCode::UNAUTHORIZED, _) => {
            let has_secret = request.headers().contains_key(AUTHORIZATION);
            let secret = if access.token.is_some() { "token" } else { "password" };
            let why = format!("{} {secret}", if has_secret { "wrong" } else { "no" });
            record_refusal("admin-auth-failed", b"", from, &refused(&why));
        }
        (StatusCode::ACCEPTED, Some(change)) => {
            record(change.event, user, from, &change.arguments(request.uri().query()));
        }
        (StatusCode::FORBIDDEN, _) | (_, Some(_)) => {
            record_refusal("admin-denied", b"", from, &refused(status.as_str()));
        }
        _ => {}
    }
}
