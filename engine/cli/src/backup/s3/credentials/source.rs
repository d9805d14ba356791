//! Chooses where credentials come from. The instance metadata service is never asked.

use super::role::Role;
use super::{Credentials, container, process};
use crate::backup::s3::endpoint::Endpoint;
use crate::backup::s3::environment::{Settings, read_profile, variable};
use crate::backup::s3::failure::Failure;

/// The length of a chain of `source_profile`.
const CHAINED_ROLES_MAX: usize = 8;

pub(in crate::backup::s3) enum Source {
    Keys(Credentials),
    /// Its files are read again for each renewal.
    Profile(String),
    Process(String),
    /// With the path of the token.
    WebIdentity(Role, String),
    /// With the source of the credentials that assume the role.
    Role(Role, Box<Self>),
    Container(Endpoint),
}

impl Source {
    /// The source to use if the environment has no keys.
    pub(in crate::backup::s3) fn find(profile: &str) -> Result<Self, String> {
        if let Some(token) = variable("AWS_WEB_IDENTITY_TOKEN_FILE") {
            let role = Role::from_environment();
            let role = role.ok_or("AWS_WEB_IDENTITY_TOKEN_FILE needs AWS_ROLE_ARN")?;
            return Ok(Self::WebIdentity(role, token));
        } else if Self::of_profile(profile, 0)?.is_some() {
            return Ok(Self::Profile(profile.into()));
        }
        let why = "S3 needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, a profile with \
                   credentials (AWS_PROFILE), or the role of a pod or task";
        Ok(Self::Container(container::endpoint()?.ok_or(why)?))
    }

    pub(super) fn fetch(&self, settings: &Settings) -> Result<Credentials, Failure> {
        let (name, outcome) = match self {
            Self::Keys(keys) => return Ok(keys.clone()),
            Self::Profile(name) => return Self::required(name, 0)?.fetch(settings),
            Self::Process(line) => ("credential_process", process::run(line).map_err(Into::into)),
            Self::WebIdentity(role, token) => ("STS", role.assume_with_token(token, settings)),
            Self::Role(role, source) => ("STS", role.assume(&source.fetch(settings)?, settings)),
            Self::Container(at) => ("the container's agent", container::fetch(at, settings)),
        };
        outcome.map_err(|cause| Failure::Credentials(name, Box::new(cause)))
    }

    fn required(profile: &str, depth: usize) -> Result<Self, String> {
        let source = Self::of_profile(profile, depth)?;
        source.ok_or_else(|| format!("the profile {profile:?} has no credentials"))
    }

    fn of_profile(name: &str, depth: usize) -> Result<Option<Self>, String> {
        let profile = read_profile(name)?;
        let setting = |key: &str| profile.get(key).cloned();
        let problem = |what: &str| format!("the profile {name:?} {what}");
        let names = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"];
        let keys = Credentials::from_settings(names, setting)?.map(Self::Keys);
        let interactive =
            || problem("needs SSO or MFA: get its credentials through credential_process");
        // The keys of a source profile end the chain, so a profile can be its own source.
        let Some(role) = Role::of_profile(&profile).filter(|_| depth == 0 || keys.is_none()) else {
            let source = keys.or_else(|| setting("credential_process").map(Self::Process));
            let is_sso = source.is_none() && profile.keys().any(|it| it.starts_with("sso_"));
            return if is_sso { Err(interactive()) } else { Ok(source) };
        };
        let source = if let Some(token) = setting("web_identity_token_file") {
            return Ok(Some(Self::WebIdentity(role, token)));
        } else if profile.contains_key("mfa_serial") {
            return Err(interactive());
        } else if depth == CHAINED_ROLES_MAX {
            return Err(problem("is in a cycle of source_profile"));
        } else if let Some(source) = setting("source_profile") {
            Self::required(&source, depth + 1)?
        } else if setting("credential_source").as_deref() == Some("EcsContainer") {
            let endpoint = container::endpoint()?;
            Self::Container(endpoint.ok_or_else(|| problem("needs the role of a pod or task"))?)
        } else {
            return Err(problem(
                "needs source_profile, web_identity_token_file or credential_source = EcsContainer",
            ));
        };
        Ok(Some(Self::Role(role, Box::new(source))))
    }
}
