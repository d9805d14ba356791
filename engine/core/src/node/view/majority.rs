//! Hold-down timer for a regained majority of members, before the node may act on it.

use std::time::Duration;

use piccolo_schema::time::Moment;

/// How long a regained majority must last before it counts. A partitioned node considers all others
/// dead, and finds them again one by one. The first few must not be a reason to recreate slots
/// empty that the others still serve. Two halves of 500 nodes converge within 9.8 s (`sim
/// membership --partition`).
const HOLD_DOWN: Duration = Duration::from_secs(10);

/// Whether a majority is seen, and from when it counts.
#[derive(Debug, Default)]
pub(crate) struct Majority {
    /// A majority does not count before this time.
    hold_down_until: Moment,
    /// Whether a majority is seen now.
    seen: bool,
}

impl Majority {
    /// Records whether a majority is seen now, and returns whether it counts.
    pub(crate) fn observe(&mut self, now: Moment, seen: bool) -> bool {
        if !seen {
            self.hold_down_until = now + HOLD_DOWN;
        }
        self.seen = seen;
        seen && now >= self.hold_down_until
    }

    /// Whether a majority is seen now, even if not yet for long enough.
    pub(crate) fn is_seen(&self) -> bool {
        self.seen
    }

    /// Skips the hold-down, for example because an operator has removed a member.
    pub(crate) fn skip_hold_down(&mut self) {
        self.hold_down_until = Moment(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Without the hold-down, `PICCOLO_SEED=18 a_node_cut_off_for_a_minute_converges` loses the
    /// data of a node that another one considers dead for two more seconds.
    #[test]
    fn a_majority_found_again_does_not_count_at_once() {
        let mut majority = Majority::default();
        assert!(majority.observe(Moment(0), true), "it was never lost");
        let lost = Moment(0) + Duration::from_mins(1);
        assert!(!majority.observe(lost, false));
        assert!(!majority.observe(lost + Duration::from_millis(9_999), true));
        assert!(majority.is_seen(), "and an operator is told so");
        assert!(majority.observe(lost + HOLD_DOWN, true));
        assert!(!majority.observe(lost + HOLD_DOWN, false), "lost once more");
        assert!(!majority.observe(lost + HOLD_DOWN + Duration::from_secs(9), true));
        majority.skip_hold_down();
        assert!(
            majority.observe(lost + HOLD_DOWN + Duration::from_secs(9), true),
            "an operator said so"
        );
    }
}
