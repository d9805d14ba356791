//! What a failed attempt passes on to the next one, of a single transaction or of a batch.

use std::collections::BTreeSet;

use piccolo_schema::ids::Slot;

use super::Coordinator;
use super::attempt::AttemptError;
use super::passes::can_guess;
use super::time::TimeChoice;
use crate::shard::runtime::wait;

/// What a coordinator has learned from its earlier attempts.
#[derive(Default)]
pub(in crate::shard::features::transactions) struct EarlierAttempts {
    /// The slots in which they have found locks. The next attempt first waits for each of them.
    pub(crate) contended_slots: BTreeSet<Slot>,
    pub(super) time: TimeChoice,
    /// The coordinator has waited once, without locks, for a leader's clock.
    pub(super) has_awaited_clock: bool,
    /// A slot has refused calls that a wrong guess may have caused.
    pub(super) is_guessing_refused: bool,
    /// A script has needed other slots than that of its declared keys.
    pub(crate) has_left_slot: bool,
    /// A leader has sent the transaction back, so it is not submitted again.
    pub(crate) must_run_alone: bool,
    pub(super) submission_count: usize,
}

impl EarlierAttempts {
    /// Whether the next attempt runs its scripts on guessed replies.
    pub(super) fn may_guess(&self) -> bool {
        !self.is_guessing_refused && can_guess()
    }
}

impl Coordinator {
    /// Keeps the next attempt from failing with the same error. The failed attempt must be aborted
    /// already, since this may wait.
    pub(super) async fn prepare_retry(&self, earlier: &mut EarlierAttempts, error: AttemptError) {
        match error {
            AttemptError::Conflict(slots) => {
                self.gauges.conflict_retries.add(1);
                earlier.contended_slots.extend(slots);
            }
            AttemptError::Time(next) => earlier.time = next,
            AttemptError::Early(moment) => {
                wait::until(moment).await;
                earlier.has_awaited_clock = true;
            }
            AttemptError::Lost | AttemptError::Unreachable => {
                self.gauges.lost_lock_retries.add(1);
                // A slot of this shard fails within the turn, and would do so again at once.
                wait::for_next_turn().await;
            }
            // The next attempt waits for its permission first.
            AttemptError::Forbidden => {}
            error => debug_assert!(false, "no retry follows {error:?}"),
        }
    }
}
