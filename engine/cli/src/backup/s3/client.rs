//! Signs requests to S3 with the current credentials, and retries them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use jiff::Timestamp;
use ureq::http::Method;

use super::credentials::{Credentials, Provider};
use super::failure::Failure;
use super::http::{Http, Reply};
use super::request::Request;
use super::signature::sign;
use crate::deadline::{Deadline, pause};
use crate::interrupt::{self, CLEAN_UP_TIMEOUT};

const IDLE_TIMEOUT_MIN: Duration = Duration::from_secs(30);
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// For a failure that is costly to retry, or may be permanent. The SDKs of AWS have this default.
pub(super) const ATTEMPTS_MAX: u32 = 3;

/// The extension of a reply whose request may have been executed more than once.
#[derive(Clone)]
pub(super) struct Retried;

pub(super) struct Client {
    http: Http,
    region: String,
    provider: Provider,
    /// How long a request is retried after its first failure.
    timeout: Duration,
    /// Until the server has replied as S3 does, a repeated failure is taken for a wrong setting.
    has_ever_succeeded: AtomicBool,
}

impl Client {
    pub(super) fn new(http: Http, region: String, provider: Provider, timeout: Duration) -> Self {
        Self { http, region, provider, timeout, has_ever_succeeded: AtomicBool::new(false) }
    }

    pub(super) fn host(&self) -> &str {
        &self.http.endpoint.authority
    }

    /// Retries until `parse` accepts a reply. After a signal, there is one more short attempt.
    pub(super) fn call<T>(
        &self,
        request: &Request,
        parse: impl Fn(Reply) -> Option<T>,
    ) -> Result<T, Failure> {
        let (mut deadline, mut backoff) = (None::<Deadline>, BACKOFF_MIN);
        let mut attempts = 0;
        loop {
            attempts += 1;
            let is_last = interrupt::is_requested();
            let mut reply = self.attempt(request, IDLE_TIMEOUT_MIN.max(self.timeout / 2));
            if let (Ok(reply), Some(_)) = (&mut reply, deadline) {
                reply.extensions_mut().insert(Retried);
            }
            let failure = match reply.and_then(|it| parse(it).ok_or(Failure::Malformed)) {
                Ok(parsed) => {
                    self.has_ever_succeeded.store(true, Ordering::Relaxed);
                    return Ok(parsed);
                }
                Err(failure) => failure,
            };
            let is_misconfigured = attempts >= ATTEMPTS_MAX
                && failure.may_be_misconfiguration()
                && !self.has_ever_succeeded.load(Ordering::Relaxed);
            // After a conflict, a PUT can be repeated, but the completion of an upload cannot.
            let needs_new_upload = failure.is_conflict() && request.method == Method::POST;
            // Even a timeout of zero allows one retry: the server may close an idle connection.
            let is_late = deadline.is_some_and(|it| it.remaining().is_none());
            if is_last || is_late || is_misconfigured || needs_new_upload || !failure.is_transient()
            {
                return Err(failure);
            }
            deadline.get_or_insert_with(|| Deadline::after(self.timeout));
            pause(backoff);
            backoff = BACKOFF_MAX.min(2 * backoff);
        }
    }

    /// Makes one short attempt.
    pub(super) fn clean_up(&self, request: &Request) -> Result<Reply, Failure> {
        self.attempt(request, CLEAN_UP_TIMEOUT)
    }

    /// Sends the request again if its credentials are refused and their source has new ones.
    fn attempt(&self, request: &Request, idle: Duration) -> Result<Reply, Failure> {
        let send = |keys: &Credentials| {
            let request = request.clone().header("x-amz-content-sha256", &request.payload_hash);
            let Self { http, region, .. } = self;
            let signed = sign(request, &http.endpoint, region, "s3", keys, Timestamp::now());
            http.send(signed, idle, &keys.secrets())
        };
        let used = self.provider.credentials(None)?;
        match send(&used) {
            Err(failure) if failure.may_need_new_credentials() => {
                let new = self.provider.credentials(Some(&used))?;
                if new == used { Err(failure) } else { send(&new) }
            }
            outcome => outcome,
        }
    }
}
