//! Sends signed requests, each on a new connection, and retries them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use piccolo_tls::rustls::ClientConfig;
use rusty_s3::{Method, S3Action};
use ureq::Error;
use ureq::http::header::{CONNECTION, HOST};
use ureq::http::{Request, Response};

use super::failure::Failure;
use crate::deadline::{Deadline, pause};
use crate::http::{TlsConnector, agent, is_connect_error};
use crate::interrupt::{self, CLEAN_UP_TIMEOUT};

/// With parts of 8 MiB, this allows links down to about 2 Mbit/s.
const ATTEMPT_TIMEOUT_MIN: Duration = Duration::from_secs(30);
const SIGNATURE_LIFETIME: Duration = Duration::from_mins(15);
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// Objects are read in parts, and lists in pages.
const REPLY_BYTES_MAX: u64 = 2 * super::PART_BYTES;

pub(super) struct Client {
    tls: Option<Arc<ClientConfig>>,
    /// How long a request is retried after its first failure.
    timeout: Duration,
    /// Until the server has replied as S3 does, a failure is taken for a wrong endpoint.
    has_ever_succeeded: AtomicBool,
}

impl Client {
    pub(super) fn new(tls: Option<Arc<ClientConfig>>, timeout: Duration) -> Self {
        Self { tls, timeout, has_ever_succeeded: AtomicBool::new(false) }
    }

    /// Retries until `parse` accepts a reply. After a signal, there is one more short attempt.
    pub(super) fn call<'a, T>(
        &self,
        mut action: impl S3Action<'a>,
        body: &[u8],
        parse: impl Fn(Response<Vec<u8>>) -> Option<T>,
    ) -> Result<T, Failure> {
        let (mut deadline, mut backoff) = (None, BACKOFF_MIN);
        loop {
            let is_last = interrupt::is_requested();
            let timeout =
                if is_last { CLEAN_UP_TIMEOUT } else { ATTEMPT_TIMEOUT_MIN.max(self.timeout / 2) };
            let failure = match self.send(&mut action, body, Deadline::after(timeout)) {
                Ok(reply) if reply.status().is_success() => match parse(reply) {
                    Some(parsed) => {
                        self.has_ever_succeeded.store(true, Ordering::Relaxed);
                        return Ok(parsed);
                    }
                    None => Failure::Malformed,
                },
                Ok(reply) => Failure::refused(&reply),
                Err(error) => Failure::Transport(error),
            };
            let is_known = matches!(failure, Failure::Refused(..))
                || self.has_ever_succeeded.load(Ordering::Relaxed);
            let deadline = deadline.get_or_insert_with(|| Deadline::after(self.timeout));
            if is_last || !is_known || !failure.is_transient() || deadline.remaining().is_none() {
                return Err(failure);
            }
            pause(backoff);
            backoff = BACKOFF_MAX.min(2 * backoff);
        }
    }

    /// Makes one short attempt, and ignores its outcome.
    pub(super) fn clean_up<'a>(&self, mut action: impl S3Action<'a>) {
        drop(self.send(&mut action, &[], Deadline::after(CLEAN_UP_TIMEOUT)));
    }

    fn send<'a, A: S3Action<'a>>(
        &self,
        action: &mut A,
        body: &[u8],
        deadline: Deadline,
    ) -> Result<Response<Vec<u8>>, Error> {
        let url = action.sign(SIGNATURE_LIFETIME);
        let mut outcome = Err(Error::HostNotFound);
        for address in url.socket_addrs(|| None)? {
            let host = url.host_str().unwrap_or_default().to_owned();
            let tls =
                self.tls.clone().map(|config| TlsConnector { config, host, address, deadline });
            let mut request = Request::builder()
                .method(A::METHOD.to_str())
                .uri(format!("http://{address}{}?{}", url.path(), url.query().unwrap_or_default()))
                .header(HOST, url.authority())
                .header(CONNECTION, "close");
            for (name, value) in action.headers_mut().iter() {
                request = request.header(name, value);
            }
            outcome = match A::METHOD {
                Method::Put | Method::Post => agent(tls, deadline)?.run(request.body(body)?),
                _ => agent(tls, deadline)?.run(request.body(())?),
            };
            if !outcome.as_ref().is_err_and(is_connect_error) {
                break;
            }
        }
        let (head, mut body) = outcome?.into_parts();
        Ok(Response::from_parts(head, body.with_config().limit(REPLY_BYTES_MAX).read_to_vec()?))
    }
}
