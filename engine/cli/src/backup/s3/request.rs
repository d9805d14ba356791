//! A request before it is signed and sent.

use std::collections::BTreeMap;
use std::time::Duration;

use ureq::http::Method;

use super::body::Body;
use crate::http::percent_encoded;
use crate::interrupt::CLEAN_UP_TIMEOUT;

/// Sorted by name, as a signature needs them.
pub(super) type Fields = BTreeMap<&'static str, String>;

#[derive(Clone)]
pub(super) struct Request {
    pub(super) method: Method,
    /// Percent-encoded, and relative to the endpoint.
    pub(super) path: String,
    pub(super) query: Fields,
    /// The names are in lowercase.
    pub(super) headers: Fields,
    pub(super) body: Body,
    /// What a signature says of the body. That of an object covers its `Content-MD5` instead.
    pub(super) payload_hash: String,
    /// How long the request may still take after a signal.
    pub(super) grace: Duration,
}

impl Request {
    pub(super) fn new(method: Method, key: &str) -> Self {
        let path = percent_encoded(key.as_bytes()).replace("%2F", "/");
        let (query, headers) = (Fields::new(), Fields::new());
        let (body, payload_hash) = (Body::of_bytes(&[]), "UNSIGNED-PAYLOAD".into());
        Self { method, path, query, headers, body, payload_hash, grace: CLEAN_UP_TIMEOUT }
    }

    pub(super) fn query(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.query.insert(name, value.into());
        self
    }

    pub(super) fn header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.insert(name, value.into());
        self
    }

    pub(super) fn text(self, text: &str) -> Self {
        Self { body: Body::of_bytes(text.as_bytes()), ..self }
    }
}

/// The text of a query or a form.
pub(super) fn encode(fields: &Fields) -> String {
    let pairs =
        fields.iter().map(|(name, it)| format!("{name}={}", percent_encoded(it.as_bytes())));
    pairs.collect::<Vec<_>>().join("&")
}
