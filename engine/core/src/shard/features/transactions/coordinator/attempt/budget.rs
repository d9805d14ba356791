//! Limits what a member's guesses may cost. No I/O.
//!
//! Only a call that has turned out to be needed adds to the budget: about twice what it costs in a
//! run call by call. Every call that is sent, and every run that is repeated, takes from it.

use std::ops::{Add, AddAssign};
use std::time::Duration;

/// The bytes that a step and its answer have in addition to their commands and replies.
const STEP_BYTES: usize = 200;
/// The same for each call in a `Replace`.
const CALL_BYTES: usize = 48;
/// The step that unlocks a slot, and its answer.
const UNLOCK_BYTES: usize = 120;
/// Less than the further steps and the replication that a written slot needs.
const COMMIT_BYTES: usize = 1200;

/// The CPU time of a round trip, at both nodes.
const STEP_TIME: Duration = Duration::from_micros(50);
/// The CPU time of a call that needs none.
const CALL_TIME: Duration = Duration::from_micros(5);
const BYTE_TIME: Duration = Duration::from_nanos(2);
/// A script may always repeat runs that take this long together.
const TIME_MIN: Duration = Duration::from_millis(10);

/// A longer round keeps half of the budget if the script's calls have had to be replaced.
const SHORT_ROUND_BYTES_MAX: usize = 4096;

/// About one call in a slot of its own.
const FIRST_CREDIT_BYTES_PER_CALL: usize = 512;
/// A script may save this much for a longer run, or else what its last run has earned.
const SAVED_CREDIT_MAX: Cost = Cost { bytes: 64 << 10, time: Duration::from_millis(10) };

/// Bytes between shards, and CPU time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Cost {
    bytes: usize,
    time: Duration,
}

/// How a run call by call executes a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Route {
    OwnShard,
    /// In one step with other calls whose replies the script ignores.
    Deferred,
    OwnStep,
}

/// A call that has got its true reply in an exact pass.
pub(super) struct NeededCall {
    pub(super) route: Route,
    /// Those of its command and its reply.
    pub(super) bytes: usize,
    /// It is its member's first call in its slot.
    pub(super) locks_slot: bool,
    /// It is its member's first write there.
    pub(super) is_first_write: bool,
}

/// The account of one member in one attempt.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    /// What the earlier calls of its script have left.
    credit: Cost,
    earned: Cost,
    spent: Cost,
    /// The part of `spent` that is for the next round.
    round_bytes: usize,
    /// A run has differed from the previous one.
    pub(super) has_replaced_calls: bool,
    is_forfeited: bool,
}

impl Cost {
    fn saturating_sub(self, other: Self) -> Self {
        let bytes = self.bytes.saturating_sub(other.bytes);
        Self { bytes, time: self.time.saturating_sub(other.time) }
    }

    fn min(self, other: Self) -> Self {
        Self { bytes: self.bytes.min(other.bytes), time: self.time.min(other.time) }
    }

    fn max(self, other: Self) -> Self {
        Self { bytes: self.bytes.max(other.bytes), time: self.time.max(other.time) }
    }
}

impl Add for Cost {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { bytes: self.bytes + other.bytes, time: self.time + other.time }
    }
}

impl AddAssign for Cost {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl Budget {
    /// An earlier member of the batch may have left more since the last run.
    pub(super) fn raise_credit(&mut self, credit: Cost) {
        self.credit = self.credit.max(credit);
    }

    /// The credit for the script's next call.
    pub(super) fn remaining_credit(&self) -> Cost {
        let rest = (self.credit + self.earned).saturating_sub(self.spent);
        if self.is_forfeited {
            Cost::default()
        } else {
            rest.min(self.earned.max(SAVED_CREDIT_MAX))
        }
    }

    /// Leaves no credit, because the script has needed too many rounds. Its guesses are then
    /// replies from the middle of its run, on which a loop may never end.
    pub(crate) fn forfeit(&mut self) {
        self.is_forfeited = true;
    }

    pub(super) fn earn(&mut self, call: &NeededCall) {
        let NeededCall { route, bytes, locks_slot, is_first_write } = *call;
        let slot_bytes =
            usize::from(locks_slot) * 2 * UNLOCK_BYTES + usize::from(is_first_write) * COMMIT_BYTES;
        let time = 2 * call_time(bytes);
        self.earned += match route {
            Route::OwnShard => Cost { bytes: 0, time },
            Route::Deferred => Cost { bytes: CALL_BYTES + 2 * bytes + slot_bytes, time },
            Route::OwnStep => {
                Cost { bytes: 2 * (STEP_BYTES + bytes) + slot_bytes, time: STEP_TIME + time }
            }
        };
    }

    /// Calls that are wrong again earn nothing, so a round leaves enough to replace them.
    pub(super) fn can_send(&self, bytes: usize) -> bool {
        let round_bytes = self.round_bytes + bytes;
        let is_risky = self.has_replaced_calls && round_bytes > SHORT_ROUND_BYTES_MAX;
        let reserve = if is_risky { round_bytes } else { 0 };
        self.spent.bytes + bytes + reserve <= self.credit.bytes + self.earned.bytes
    }

    pub(super) fn spend_bytes(&mut self, bytes: usize) {
        self.spent.bytes += bytes;
        self.round_bytes += bytes;
    }

    /// Pays for the replies of a round, instead of their expected bytes.
    pub(super) fn end_round(&mut self, expected_bytes: usize, reply_bytes: usize) {
        self.spent.bytes = self.spent.bytes - expected_bytes + reply_bytes;
        self.round_bytes = 0;
    }

    /// By how much the replies of the next round may exceed their expected bytes.
    pub(super) fn spare_reply_bytes(&self) -> usize {
        (self.credit + self.earned).saturating_sub(self.spent).bytes + self.round_bytes / 4
    }

    /// Pays for a run that has to be repeated.
    pub(super) fn spend_time(&mut self, time: Duration) {
        self.spent.time += time;
    }

    /// How long a run may go on after a guess. `None` if it may not guess. A short time would not
    /// be worth repeating the run.
    pub(super) fn guessing_time_max(&self) -> Option<Duration> {
        let rest = (TIME_MIN + self.credit.time + self.earned.time).checked_sub(self.spent.time)?;
        Some(rest.max(TIME_MIN / 2))
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.spent.bytes > self.credit.bytes + self.earned.bytes
            || self.guessing_time_max().is_none()
    }
}

/// The credit of a script that the shard has not run yet. It probably uses its declared keys.
pub(super) fn first_credit(key_count: usize) -> Cost {
    Cost { bytes: FIRST_CREDIT_BYTES_PER_CALL * (2 + key_count).clamp(4, 8), time: Duration::ZERO }
}

/// The bytes that a call with a command and a reply of so many bytes adds to a round.
pub(super) fn round_bytes(bytes: usize, begins_step: bool, locks_slot: bool) -> usize {
    CALL_BYTES
        + bytes
        + usize::from(begins_step) * STEP_BYTES
        + usize::from(locks_slot) * UNLOCK_BYTES
}

/// The CPU time of such a call in a run. A script's own clock misses the time between two calls if
/// that has few instructions.
pub(super) fn call_time(bytes: usize) -> Duration {
    CALL_TIME + BYTE_TIME.saturating_mul(bytes as u32)
}
