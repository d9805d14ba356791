//! Access control: tokens, the credentials of users, and the origin and host checks.

use std::sync::Once;

use hyper::Request;
use hyper::header::{AUTHORIZATION, HeaderValue, ORIGIN, WWW_AUTHENTICATE};

use crate::config::{Config, UsersMode};
use crate::credentials::{Credentials, is_basic};
use crate::http::cors::Origins;
use crate::http::problem::{Kind, Problem};
use crate::http::reply::Reply;
use crate::http::route::Route;
use crate::http::{bearer, host, query};

/// The tokens and the allowed origins.
#[derive(Debug)]
pub(super) struct AccessPolicy {
    /// The bearer token that allows every request; `None` if no token is required.
    token: Option<String>,
    /// Accepted like `token`, during a rotation.
    token_alternate: Option<String>,
    /// A second bearer token, which allows only safe methods such as GET.
    read_token: Option<String>,
    /// A bearer token for the metrics and the discovery only.
    monitoring_token: Option<String>,
    users: UsersMode,
    ignored_user_warning: Once,
    pub(super) origins: Origins,
}

impl AccessPolicy {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            token: config.token.clone(),
            token_alternate: config.token_alternate.clone(),
            read_token: config.read_token.clone(),
            monitoring_token: config.monitoring_token.clone(),
            users: config.users,
            ignored_user_warning: Once::new(),
            origins: Origins(config.cors_origins.clone()),
        }
    }

    /// The unverified credentials of the user that the request names; `None` if it may run with the
    /// gateway's own login.
    pub(super) fn authorize<B>(
        &self,
        request: &Request<B>,
    ) -> Result<Option<Credentials>, Problem> {
        let carries = |token: &str| bearer::carries(request.headers(), token);
        match &self.token {
            _ if self.monitoring_token.as_deref().is_some_and(carries) => {
                let detail = "this token reads only /metrics and /v1/cluster/prometheus-sd";
                match Route::of(request.uri().path()) {
                    Route::Metrics | Route::Discovery => Ok(None),
                    _ => Err(Problem::new(Kind::Forbidden, detail)),
                }
            }
            Some(token)
                if carries(token) || self.token_alternate.as_deref().is_some_and(carries) =>
            {
                Ok(None)
            }
            Some(_) if self.has_read_token(request) => {
                let detail = "this token allows only GET and HEAD";
                if request.method().is_safe()
                    || Route::of(request.uri().path()).is_upstash_subscription()
                {
                    Ok(None)
                } else {
                    Err(Problem::new(Kind::Forbidden, detail))
                }
            }
            None if self.users != UsersMode::Require => {
                self.authorize_without_token(request)?;
                self.credentials(request)
            }
            _ => self.credentials(request)?.map(Some).ok_or_else(|| self.missing_login(request)),
        }
    }

    /// Whether a 401 should offer Basic authentication. It makes a browser show its login dialog,
    /// which a page that uses tokens must not get.
    pub(super) fn offers_basic<B>(&self, request: &Request<B>) -> bool {
        match request.headers().get(AUTHORIZATION) {
            Some(header) => self.users != UsersMode::Off && is_basic(header.as_bytes()),
            None => self.users == UsersMode::Require,
        }
    }

    /// A browser's `EventSource` cannot send headers. URLs end up in logs, so only the read token
    /// is accepted in the query.
    fn has_read_token<B>(&self, request: &Request<B>) -> bool {
        self.read_token.as_deref().is_some_and(|token| {
            bearer::carries(request.headers(), token)
                || is_event_stream(request) && bearer::is_in_query(request.uri().query(), token)
        })
    }

    fn credentials<B>(&self, request: &Request<B>) -> Result<Option<Credentials>, Problem> {
        let mut headers = request.headers().get_all(AUTHORIZATION).iter();
        let Some(header) = headers.next() else { return Ok(None) };
        if self.users == UsersMode::Off {
            if let Ok(Some(_)) = Credentials::from_authorization(header.as_bytes()) {
                self.ignored_user_warning.call_once(|| {
                    tracing::warn!(
                        "a request names a user, which is ignored without --users allow"
                    );
                });
            }
            return Ok(None);
        }
        if headers.next().is_some() {
            return Err(Problem::new(Kind::Unauthorised, "send one Authorization header"));
        }
        if is_basic(header.as_bytes()) {
            let advice = "send Authorization: Bearer USER:PASSWORD";
            self.reject_cross_site_request(request, "Basic credentials", advice)?;
        }
        Credentials::from_authorization(header.as_bytes())
            .map_err(|why| Problem::new(Kind::Unauthorised, why))
    }

    /// A browser sends the forms, images and scripts of any site, and adds remembered Basic
    /// credentials. So the origin must be this gateway or be listed by name; `*` does not count.
    fn reject_cross_site_request<B>(
        &self,
        request: &Request<B>,
        what: &str,
        advice: &str,
    ) -> Result<(), Problem> {
        let (origin, site) =
            (request.headers().get(ORIGIN), request.headers().get("sec-fetch-site"));
        let is_own = match site {
            Some(site) => site == "same-origin" || site == "none",
            None => Origins(Vec::new()).check(request).is_ok(),
        };
        if is_own
            || origin.is_some_and(|origin| self.origins.0.iter().any(|listed| listed == origin))
        {
            return Ok(());
        }
        let origin = origin.map_or("another site".to_owned(), |origin| {
            format!("{:?}", query::shown(origin.as_bytes()))
        });
        let detail =
            format!("{what} from {origin}: list the origin in --cors-origins, or {advice}");
        Err(Problem::new(Kind::Forbidden, detail))
    }

    fn missing_login<B>(&self, request: &Request<B>) -> Problem {
        let wanted = match self.users {
            UsersMode::Require => "USER:PASSWORD, or Basic credentials",
            _ if is_event_stream(request) => "TOKEN, or the read token as ?token=",
            _ => "TOKEN",
        };
        Problem::new(Kind::Unauthorised, format!("send Authorization: Bearer {wanted}"))
    }

    /// Rejects a `Host` that is not an IP address or localhost (against DNS rebinding), and the
    /// requests of other sites.
    fn authorize_without_token<B>(&self, request: &Request<B>) -> Result<(), Problem> {
        if !host::of(request).is_none_or(host::is_literal) {
            let detail = "without --token, Host must be an IP address or localhost";
            return Err(Problem::new(Kind::Forbidden, detail));
        }
        self.reject_cross_site_request(request, "a request without a token", "set --token")
    }
}

/// Adds the Basic challenge to a 401 response.
pub(super) fn offer_basic(reply: &mut Reply) {
    let challenge = HeaderValue::from_static(r#"Basic realm="Piccolo", charset="UTF-8""#);
    reply.headers_mut().append(WWW_AUTHENTICATE, challenge);
}

fn is_event_stream<B>(request: &Request<B>) -> bool {
    Route::of(request.uri().path()).is_event_stream()
}
