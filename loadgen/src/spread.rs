//! Which of several targets each client uses. No I/O.

use crate::clock::SECOND;

/// A client leaves a target that has not replied for this long, if there is another. A node of
/// Piccolo replies within 5 s even without a leader.
pub(crate) const STALL_NANOS_MAX: u64 = 6 * SECOND;
/// A target gets no further client for this long after it has failed one.
const AVOID_NANOS: u64 = 2 * SECOND;

#[derive(Debug)]
pub(crate) struct Spread {
    /// For each target, until when it is avoided.
    avoided_until: Vec<u64>,
}

impl Spread {
    pub(crate) fn new(target_count: usize) -> Self {
        Self { avoided_until: vec![0; target_count] }
    }

    pub(crate) fn on_failure(&mut self, target: usize, now: u64) {
        self.avoided_until[target] = now + AVOID_NANOS;
    }

    /// The target of the client with this number, and whether it may be working. The clients of
    /// a failed target spread evenly over the others. If all have failed, they take turns.
    pub(crate) fn choose(&self, client: usize, now: u64) -> (usize, bool) {
        let count = self.avoided_until.len();
        let working: Vec<_> = (0..count).filter(|at| self.avoided_until[*at] <= now).collect();
        if working.contains(&(client % count)) {
            (client % count, true)
        } else if working.is_empty() {
            ((0..count).min_by_key(|at| self.avoided_until[*at]).unwrap_or(0), false)
        } else {
            (working[client / count % working.len()], true)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_clients_of_a_failed_target_move_and_they_spread_evenly() {
        let mut spread = Spread::new(3);
        let targets = |spread: &Spread, now| [0, 1, 2, 3, 4, 5].map(|at| spread.choose(at, now).0);
        assert_eq!(targets(&spread, 0), [0, 1, 2, 0, 1, 2]);
        spread.on_failure(1, 10);
        assert_eq!(targets(&spread, 10), [0, 0, 2, 0, 2, 2]);
        assert_eq!(targets(&spread, 10 + AVOID_NANOS), [0, 1, 2, 0, 1, 2]);
        spread.on_failure(0, 11);
        spread.on_failure(2, 12);
        assert_eq!(spread.choose(0, 12), (1, false));
    }
}
