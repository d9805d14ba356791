//! Access keys, and their renewal before they expire or after they are refused.

mod container;
mod process;
mod role;
mod source;

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use jiff::Timestamp;

pub(super) use self::source::Source;
use super::environment::{Settings, variable};
use super::failure::Failure;
use crate::deadline::Deadline;

/// How long before their expiry credentials are renewed.
const RENEWAL_MARGIN: Duration = Duration::from_mins(5);
/// How often credentials without an expiry time are reloaded, and a failed renewal is repeated.
const RELOAD_INTERVAL: Duration = Duration::from_mins(1);
/// How long a server of credentials may be silent.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, PartialEq)]
pub(super) struct Credentials {
    pub(super) key: String,
    pub(super) secret: String,
    pub(super) token: Option<String>,
    expires_at: Option<Timestamp>,
}

impl Credentials {
    pub(super) fn from_environment() -> Result<Option<Self>, String> {
        let names = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
        Self::from_settings(names, variable)
    }

    /// Reads the fields that the replies of all sources have.
    pub(super) fn from_fields<'a>(field: impl Fn(&str) -> Option<&'a str>) -> Option<Self> {
        let field = |name: &str| field(name).map(str::trim).filter(|it| !it.is_empty());
        Some(Self {
            key: field("AccessKeyId")?.into(),
            secret: field("SecretAccessKey")?.into(),
            token: field("SessionToken").or_else(|| field("Token")).map(String::from),
            expires_at: field("Expiration").map(str::parse).transpose().ok()?,
        })
    }

    pub(super) fn secrets(&self) -> [&str; 2] {
        [self.token.as_deref().unwrap_or_default(), &self.secret]
    }

    fn from_json(bytes: &[u8]) -> Option<Self> {
        let text = str::from_utf8(bytes).ok()?.trim_start_matches('\u{feff}');
        let json: serde_json::Value = serde_json::from_str(text).ok()?;
        Self::from_fields(|name| json.get(name)?.as_str())
    }

    fn from_settings(
        names: [&str; 3],
        setting: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Self>, String> {
        let has_control =
            |name: &&str| setting(name).is_some_and(|it| it.contains(char::is_control));
        if let Some(name) = names.into_iter().find(has_control) {
            return Err(format!("{name} must be one line of text"));
        }
        match names.map(setting) {
            [Some(key), Some(secret), token] => {
                Ok(Some(Self { key, secret, token, expires_at: None }))
            }
            [None, None, _] => Ok(None),
            _ => Err(format!("S3 needs both {} and {}", names[0], names[1])),
        }
    }

    fn time_until_renewal(&self, now: Timestamp) -> Duration {
        self.expires_at.map_or(RELOAD_INTERVAL, |expiry| {
            let left = Duration::try_from(expiry.duration_since(now)).unwrap_or_default();
            left.saturating_sub(RENEWAL_MARGIN).max(left / 2)
        })
    }
}

pub(super) struct Provider {
    source: Source,
    settings: Settings,
    /// With the time of their renewal. It stays locked meanwhile, so that only one thread asks.
    cached: Mutex<Option<(Credentials, Deadline)>>,
}

impl Provider {
    pub(super) fn new(source: Source, settings: Settings) -> Self {
        Self { source, settings, cached: Mutex::default() }
    }

    /// Asks the source if a renewal is due, or if the cached credentials are the `refused` ones.
    pub(super) fn credentials(
        &self,
        refused: Option<&Credentials>,
    ) -> Result<Credentials, Failure> {
        let mut cached = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        let old = match cached.clone().filter(|(it, _)| Some(it) != refused) {
            Some((current, renewal)) if renewal.remaining().is_some() => return Ok(current),
            old => old.map(|(it, _)| it),
        };
        let (delay, credentials) = match self.source.fetch(&self.settings) {
            Ok(new) => (new.time_until_renewal(Timestamp::now()), new),
            // The old ones serve until the store refuses them.
            Err(failure) => (RELOAD_INTERVAL, old.ok_or(failure)?),
        };
        *cached = Some((credentials.clone(), Deadline::after(delay)));
        Ok(credentials)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_renewed_before_they_expire() {
        let json = br#"{"AccessKeyId":"a","SecretAccessKey":"b","Expiration":"1970-01-01T01:00Z"}"#;
        let credentials = Credentials::from_json(json).unwrap();
        for (now, delay) in [(0, 3300), (3500, 50), (4000, 0)] {
            let now = Timestamp::from_second(now).unwrap();
            assert_eq!(credentials.time_until_renewal(now).as_secs(), delay);
        }
    }
}
