//! Access control: bearer tokens, and the origin and host checks without a token.

use hyper::{Method, Request};

use crate::config::Config;
use crate::http::cors::Origins;
use crate::http::problem::{Kind, Problem};
use crate::http::resource::Resource;
use crate::http::{bearer, host};

/// The tokens and the allowed origins.
#[derive(Debug)]
pub(super) struct AccessPolicy {
    /// The bearer token that allows every request; `None` if no token is required.
    token: Option<String>,
    /// A second bearer token, which allows only safe methods such as GET.
    read_token: Option<String>,
    pub(super) origins: Origins,
}

impl AccessPolicy {
    pub(super) fn from_config(config: &Config) -> Self {
        Self {
            token: config.token.clone(),
            read_token: config.read_token.clone(),
            origins: Origins(config.cors_origins.clone()),
        }
    }

    /// Admits a request with the token, or a safe method (such as GET) with the read token, which
    /// an event stream may pass as `?token=`. Without `--token`, checks `Host` and `Origin`.
    pub(super) fn authorize<B>(&self, request: &Request<B>) -> Result<(), Problem> {
        let Some(token) = &self.token else { return self.authorize_without_token(request) };
        let carries = |token| bearer::carries(request.headers(), token);
        // A browser's EventSource cannot send headers. URLs end up in logs, so only the read token
        // is accepted in the query.
        let is_stream = || Resource::of(request.uri().path()).is_event_stream();
        let is_in_query = |token| is_stream() && bearer::is_in_query(request.uri().query(), token);
        if carries(token) {
            Ok(())
        } else if !self
            .read_token
            .as_deref()
            .is_some_and(|token| carries(token) || is_in_query(token))
        {
            let or = if is_stream() { ", or the read token as ?token=" } else { "" };
            Err(Problem::new(Kind::Unauthorised, format!("send Authorization: Bearer TOKEN{or}")))
        } else if request.method().is_safe() {
            Ok(())
        } else {
            Err(Problem::new(Kind::Forbidden, "this token allows only GET and HEAD"))
        }
    }

    /// Rejects a `Host` that is not an IP address or localhost (against DNS rebinding), and a POST
    /// from an origin that is not allowed.
    fn authorize_without_token<B>(&self, request: &Request<B>) -> Result<(), Problem> {
        if !host::of(request).is_none_or(host::is_literal) {
            let detail = "without --token, Host must be an IP address or localhost";
            return Err(Problem::new(Kind::Forbidden, detail));
        }
        // POST is the only write that a browser sends cross-origin without a preflight.
        if request.method() == Method::POST { self.origins.check(request) } else { Ok(()) }
    }
}
