//! Writes failed logins and refusals to the audit log. A node logs them too, but knows only the
//! gateway's address.

use std::net::SocketAddr;

use hyper::header::AUTHORIZATION;
use hyper::{Method, Request, StatusCode};
use piccolo_http::query::parameter_values;
use piccolo_program::audit;

use crate::http::reply::Reply;
use crate::http::route::Route;

const LOGIN_FAILED: &str = "auth-failed";
pub(super) const DENIED: &str = "denied";

/// A response extension: the status is 200, but a node has refused some of the operations.
#[derive(Clone, Copy, Debug)]
pub(super) struct PartlyForbidden;

/// Whether the request has credentials of any kind. Many clients try without them first, which is
/// no failed login.
pub(super) fn attempts_login<B>(request: &Request<B>) -> bool {
    request.headers().contains_key(AUTHORIZATION)
        || parameter_values(request.uri().query(), "token").next().is_some()
}

/// The audit event that `reply` calls for, if any.
#[inline]
pub(super) fn event_of(reply: &Reply) -> Option<&'static str> {
    match reply.status() {
        StatusCode::UNAUTHORIZED => Some(LOGIN_FAILED),
        StatusCode::FORBIDDEN => Some(DENIED),
        _ => reply.extensions().get::<PartlyForbidden>().map(|_| DENIED),
    }
}

/// Names the route instead of the URL, which may hold a token.
#[cold]
pub(super) fn record(
    event: &'static str,
    user: &[u8],
    client: SocketAddr,
    method: &Method,
    route: Route,
) {
    audit::record_refusal(event, user, client, format!("{method} {}", route.template()).as_bytes());
}
