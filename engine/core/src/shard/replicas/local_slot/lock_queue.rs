//! The attempts that wait to lock a whole slot. The queue's capacity follows the rate at which it
//! advances, so that overload is refused before clients time out.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use piccolo_schema::time::Moment;

use super::request_queue::HeldRequest;
use crate::shard::protocol::step::AttemptId;

/// This many attempts may always wait: more than the workers of an ordinary application.
const CAPACITY_MIN: usize = 64;
/// More may wait if their expected wait is at most this: half of a short client timeout.
const EXPECTED_WAIT_MAX: Duration = Duration::from_millis(500);
/// The moving average of the time per attempt covers about this many attempts.
const AVERAGED_ATTEMPTS: u32 = 32;

/// `Lock` steps in their order of arrival.
#[derive(Debug, Default)]
pub(super) struct LockQueue {
    by_number: BTreeMap<u64, (AttemptId, HeldRequest)>,
    numbers_by_attempt: BTreeSet<(AttemptId, u64)>,
    /// The exponential moving average of the time per attempt, times [`AVERAGED_ATTEMPTS`].
    recent_time: Duration,
    /// The time up to which `recent_time` counts.
    measured_at: Option<Moment>,
}

impl LockQueue {
    pub(super) fn push(&mut self, id: AttemptId, request: HeldRequest) {
        self.numbers_by_attempt.insert((id, request.number));
        self.by_number.insert(request.number, (id, request));
    }

    /// Removes the oldest step, whose turn is next.
    pub(super) fn advance(&mut self) -> Option<(AttemptId, HeldRequest)> {
        self.recent_time -= self.recent_time / AVERAGED_ATTEMPTS;
        self.remove(*self.by_number.first_key_value()?.0)
    }

    pub(super) fn remove_attempt(&mut self, id: AttemptId) -> Option<HeldRequest> {
        let &(_, number) = self.numbers_by_attempt.range((id, 0)..=(id, u64::MAX)).next()?;
        Some(self.remove(number)?.1)
    }

    /// Updates the capacity, and removes the newest step if it exceeds that.
    pub(super) fn remove_excess(&mut self, now: Moment) -> Option<HeldRequest> {
        let elapsed = now.since(self.measured_at.replace(now).unwrap_or(now));
        // Without the bound, the capacity would stay low long after a stall.
        self.recent_time = (self.recent_time + elapsed).min(EXPECTED_WAIT_MAX);
        if self.has_capacity_for(self.by_number.len()) {
            return None;
        }
        Some(self.remove(*self.by_number.last_key_value()?.0)?.1)
    }

    pub(super) fn is_full(&self) -> bool {
        !self.has_capacity_for(self.by_number.len() + 1)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &HeldRequest> {
        self.by_number.values().map(|(_, request)| request)
    }

    fn has_capacity_for(&self, count: usize) -> bool {
        count <= CAPACITY_MIN
            || self.recent_time / AVERAGED_ATTEMPTS * count as u32 <= EXPECTED_WAIT_MAX
    }

    fn remove(&mut self, number: u64) -> Option<(AttemptId, HeldRequest)> {
        let (id, request) = self.by_number.remove(&number)?;
        self.numbers_by_attempt.remove(&(id, number));
        Some((id, request))
    }
}
