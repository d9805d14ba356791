//! `--local-reads`: reads go to the *local node*, the first seed, for as long as it answers soon.

use std::cell::Cell;
use std::time::Duration;

use piccolo_schema::kv::Reason;

use super::answer::{Answer, Failure};
use crate::clock::Clock;

/// After this time, a read goes to the leader instead.
pub(super) const LOCAL_READ_TIMEOUT: Duration = Duration::from_millis(250);

/// How long the local node gets no reads after one has failed.
const FAILURE_BACKOFF: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct LocalReads {
    is_enabled: bool,
    failed_at_ms: Cell<Option<u64>>,
}

impl LocalReads {
    pub(super) fn new(is_enabled: bool) -> Self {
        Self { is_enabled, failed_at_ms: Cell::new(None) }
    }

    #[inline]
    pub(super) fn is_in_use(&self, clock: &Clock) -> bool {
        self.is_enabled
            && self.failed_at_ms.get().is_none_or(|at| clock.passed(at, FAILURE_BACKOFF))
    }

    pub(super) fn record_failure(&self, clock: &Clock) {
        self.failed_at_ms.set(Some(clock.millis()));
    }
}

/// Whether the leader might serve a read that the local node has not served.
pub(super) fn needs_leader(answer: &Result<Answer, Failure>) -> bool {
    match answer {
        Ok(Answer::Refused { reason, .. }) => matches!(reason, Reason::NotServed | Reason::Leaving),
        Ok(_) | Err(Failure::TooLong { .. }) => false,
        Err(failure) => !failure.is_permission_denied(),
    }
}
