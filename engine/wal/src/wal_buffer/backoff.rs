//! Exponential backoff between checkpoints of large slots. A disk that is slower than a slot's
//! changes falls behind during or soon after every checkpoint, and would otherwise write the slot
//! continuously.

use std::time::Duration;

use piccolo_schema::time::Moment;

const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(32);
/// A checkpoint that is needed this long after the previous one starts without a pause.
const RESET_AFTER: Duration = Duration::from_mins(1);

/// A pause that doubles while checkpoints follow each other closely.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    /// When the last checkpoint completed or was abandoned.
    last_checkpoint_ended_at: Option<Moment>,
    /// The length of the latest pause, which the next one may double.
    pause: Duration,
    paused_until: Moment,
}

impl Backoff {
    pub(super) fn on_checkpoint_ended(&mut self, now: Moment) {
        self.last_checkpoint_ended_at = Some(now);
    }

    /// Call when another checkpoint is needed; returns when it may start. Unless a pause is
    /// running, starts one: doubled if the last checkpoint ended recently, and otherwise zero.
    pub(super) fn next_start_time(&mut self, now: Moment) -> Moment {
        if self.paused_until <= now {
            let is_recent =
                self.last_checkpoint_ended_at.is_some_and(|last| now.since(last) < RESET_AFTER);
            let doubled = (2 * self.pause).clamp(PAUSE_MIN, PAUSE_MAX);
            self.pause = if is_recent { doubled } else { Duration::ZERO };
            self.paused_until = now + self.pause;
        }
        self.paused_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_doubles_up_to_its_bound_and_ends_after_a_quiet_minute() {
        let (mut backoff, mut now) = (Backoff::default(), Moment(0));
        let pauses = [0, 0, 0, 0, 0, 0, 0, 59, 60].map(|quiet_seconds| {
            let needed = now + Duration::from_secs(quiet_seconds);
            now = backoff.next_start_time(needed);
            assert_eq!(
                backoff.next_start_time(needed),
                now,
                "slots that fall behind together share a pause"
            );
            backoff.on_checkpoint_ended(now);
            now.since(needed).as_secs()
        });
        assert_eq!(pauses, [0, 1, 2, 4, 8, 16, 32, 32, 0]);
    }
}
