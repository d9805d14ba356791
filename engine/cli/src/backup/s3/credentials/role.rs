//! Assumes a role at the Security Token Service (STS).

use jiff::Timestamp;
use ureq::http::Method;

use super::{Credentials, FETCH_TIMEOUT};
use crate::backup::s3::endpoint::Endpoint;
use crate::backup::s3::environment::{Settings, read_token, variable};
use crate::backup::s3::failure::Failure;
use crate::backup::s3::http::Http;
use crate::backup::s3::profiles::Profile;
use crate::backup::s3::request::{Fields, Request, encode};
use crate::backup::s3::signature::{sha256, sign};
use crate::backup::s3::xml;

/// The parameters of the request.
pub(in crate::backup::s3) struct Role(Fields);

impl Role {
    pub(super) fn from_environment() -> Option<Self> {
        Some(Self::new(variable("AWS_ROLE_ARN")?, variable("AWS_ROLE_SESSION_NAME")))
    }

    pub(super) fn of_profile(profile: &Profile) -> Option<Self> {
        let setting = |key: &str| profile.get(key).cloned();
        let mut role = Self::new(setting("role_arn")?, setting("role_session_name"));
        role.0.extend(setting("external_id").map(|it| ("ExternalId", it)));
        role.0.extend(setting("duration_seconds").map(|it| ("DurationSeconds", it)));
        Some(role)
    }

    pub(super) fn assume(
        &self,
        keys: &Credentials,
        settings: &Settings,
    ) -> Result<Credentials, Failure> {
        let (http, now) = (connect(settings)?, Timestamp::now());
        let request = self.request(&[("Action", "AssumeRole")]);
        let signed = sign(request, &http.endpoint, &settings.region, "sts", keys, now);
        send(&http, signed, &keys.secrets())
    }

    /// Reads the token each time, since Kubernetes rotates it.
    pub(super) fn assume_with_token(
        &self,
        path: &str,
        settings: &Settings,
    ) -> Result<Credentials, Failure> {
        let token = read_token(path)?;
        let fields = [("Action", "AssumeRoleWithWebIdentity"), ("WebIdentityToken", &token)];
        send(&connect(settings)?, self.request(&fields), &[&token])
    }

    fn new(arn: String, session: Option<String>) -> Self {
        let session = session.unwrap_or_else(|| "piccolo".into());
        let version = "2011-06-15".into();
        Self([("Version", version), ("RoleArn", arn), ("RoleSessionName", session)].into())
    }

    fn request(&self, more: &[(&'static str, &str)]) -> Request {
        let mut form = self.0.clone();
        form.extend(more.iter().map(|&(name, value)| (name, value.into())));
        let form = encode(&form);
        Request { payload_hash: sha256(form.as_bytes()), ..Request::new(Method::POST, "") }
            .header("content-type", "application/x-www-form-urlencoded")
            .text(&form)
    }
}

fn connect(settings: &Settings) -> Result<Http, String> {
    let Settings { region, variant, sts_url, network } = settings;
    let endpoint = Endpoint::of_service("sts", region, *variant, sts_url.as_deref())?;
    Http::new(endpoint, network.clone())
}

fn send(http: &Http, request: Request, secrets: &[&str]) -> Result<Credentials, Failure> {
    xml::credentials(http.send(request, FETCH_TIMEOUT, secrets)?.body()).ok_or(Failure::Malformed)
}
