//! Runs requests as ACL users. Each pair of a name and a password has a [`session`] with its own
//! connections to the nodes, which enforce the permissions.

mod session;
pub(super) mod sessions;

use hyper::Request;
use hyper::header::{CACHE_CONTROL, HeaderValue, VARY};

use super::body::Inbound;
use super::service::Service;
use crate::clock::stopwatch;
use crate::credentials::Credentials;
use crate::http::problem::{Kind, Problem};
use crate::http::reply::Reply;
use crate::http::route::Route;

impl Service {
    /// Verifies `credentials`, and handles the request in their session.
    pub(super) async fn dispatch_as(
        &self,
        credentials: &Credentials,
        route: Route,
        request: Request<Inbound>,
    ) -> Result<Reply, Problem> {
        let sessions = &self.shared.sessions;
        let session = sessions.log_in(credentials, self).await?;
        match session.service.dispatch(route, request).await {
            Ok(reply) => Ok(into_private(reply)),
            // The cause may be that the credentials have become invalid since the last check.
            Err(mut problem) if matches!(problem.kind, Kind::BadGateway | Kind::NoNode) => {
                let verified = session.verify_since(stopwatch()).await;
                if verified.is_err_and(|failure| failure.kind == Kind::Unauthorised) {
                    problem.kind = Kind::Unauthorised;
                }
                Err(problem)
            }
            Err(problem) => Err(problem),
        }
    }
}

/// Keeps a response from shared caches, from another user of the same browser, and from pages of
/// other origins that embed it.
fn into_private(mut reply: Reply) -> Reply {
    let headers = reply.headers_mut();
    if headers.get(CACHE_CONTROL).is_none_or(|rule| rule != "no-store") {
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("private, no-cache"));
        headers.append(VARY, HeaderValue::from_static("authorization"));
    }
    headers.insert("cross-origin-resource-policy", HeaderValue::from_static("same-origin"));
    reply
}
