//! CORS (in the Fetch standard): which web origins may send requests.

use hyper::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, HeaderValue, ORIGIN, VARY,
};
use hyper::{Method, Request, StatusCode};

use super::problem::{Kind, Problem};
use super::reply::{self, Reply};
use super::{host, query};

/// The wildcard origin.
pub(crate) const ANY: &str = "*";

/// Response headers that a script may read, in addition to the safelisted ones.
const EXPOSED_HEADERS: &str =
    "etag, piccolo-ttl-ms, accept-ranges, content-range, retry-after, accept-patch";

/// Seconds for which a browser may cache a preflight response.
const PREFLIGHT_MAX_AGE_SECONDS: u32 = 600;

/// The allowed origins, normalized by [`origin`].
#[derive(Debug)]
pub(crate) struct Origins(pub(crate) Vec<String>);

impl Origins {
    /// The origin of `request`, if it has one that is allowed.
    pub(crate) fn allowed<B>(&self, request: &Request<B>) -> Option<HeaderValue> {
        let origin = request.headers().get(ORIGIN)?;
        self.0.iter().any(|known| known == ANY || known == origin).then(|| origin.clone())
    }

    /// Accepts a request without an `Origin`, a same-origin request, or an allowed origin.
    ///
    /// # Errors
    ///
    /// The request has any other origin.
    pub(crate) fn check<B>(&self, request: &Request<B>) -> Result<(), Problem> {
        let Some(origin) = request.headers().get(ORIGIN) else { return Ok(()) };
        let authority = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
        let is_own = authority.is_some_and(|(_, authority)| Some(authority) == host::of(request));
        if is_own || self.allowed(request).is_some() {
            return Ok(());
        }
        let origin = query::shown(origin.as_bytes());
        Err(Problem::new(Kind::Forbidden, format!("--cors-origins does not allow {origin:?}")))
    }

    /// Adds the CORS headers that let the `allowed` origin read `reply`. If any origin is
    /// configured, adds `Vary: origin` even when `allowed` is `None`.
    pub(crate) fn grant(&self, allowed: Option<HeaderValue>, reply: &mut Reply) {
        let headers = reply.headers_mut();
        if !self.0.is_empty() {
            headers.append(VARY, const { HeaderValue::from_static("origin") });
        }
        if let Some(origin) = allowed {
            headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
            headers
                .insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(EXPOSED_HEADERS));
        }
    }
}

/// Whether `request` is a CORS preflight, which browsers send without the token.
pub(crate) fn is_preflight<B>(request: &Request<B>) -> bool {
    request.method() == Method::OPTIONS
        && request.headers().contains_key(ACCESS_CONTROL_REQUEST_METHOD)
}

/// The preflight response: allows `methods` and whichever headers `request` names.
pub(crate) fn preflight_reply<B>(request: &Request<B>, methods: &'static str) -> Reply {
    let mut reply = reply::empty(StatusCode::NO_CONTENT);
    let headers = reply.headers_mut();
    headers.insert(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static(methods));
    headers.insert(ACCESS_CONTROL_MAX_AGE, PREFLIGHT_MAX_AGE_SECONDS.into());
    if let Some(names) = request.headers().get(ACCESS_CONTROL_REQUEST_HEADERS) {
        headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
    }
    reply
}

/// Normalizes a configured origin to the form that browsers send; `None` if it is invalid.
pub(crate) fn origin(given: &str) -> Option<String> {
    let given = given.trim().trim_end_matches('/').to_ascii_lowercase();
    if given == ANY {
        return Some(given);
    }
    let (scheme, authority) = given.split_once("://")?;
    let default_port = if scheme == "https" { ":443" } else { ":80" };
    let authority = authority.strip_suffix(default_port).unwrap_or(authority);
    let fits =
        |part: &str| !part.is_empty() && !part.contains(ANY) && host::is_well_formed(part.as_ref());
    (fits(scheme) && fits(authority)).then(|| format!("{scheme}://{authority}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configured_origins_are_normalized() {
        assert_eq!(origin(" HTTPS://App.example:443/").unwrap(), "https://app.example");
        assert_eq!(origin("http://[::1]:8080").unwrap(), "http://[::1]:8080");
        for wrong in ["", "null", "app.example", "https://*.example", "https://a.example/app"] {
            assert_eq!(origin(wrong), None, "{wrong}");
        }
    }
}
