//! Whether shards are bound to cores, by how long their threads waited for one: pure, without a
//! clock.
//!
//! A bound thread keeps its caches warm, but it waits for a core that somebody else has while
//! another one is free. So shards are bound only where the node has its cores for itself, and let
//! go as soon as it has not.

use std::iter::Sum;
use std::time::Duration;

/// Time that shards run without waiting before they are bound for the first time.
const CALM_FIRST: Duration = Duration::from_secs(10);

/// Each time that shards had to be let go they must run without waiting for twice as long, up to
/// this.
const CALM_MOST: Duration = Duration::from_hours(1);

/// What shards wait for a core that is theirs: interrupts, and threads of the system.
const WAIT_USUAL: Duration = Duration::from_millis(2);

/// They are bound while less than one part in so many of their time is lost, and let go once more
/// than one in the other is. Waits of some percent already make the slowest commands slower.
const CALM_PARTS: u32 = 200;
const CROWDED_PARTS: u32 = 50;

/// What all threads of shards did between two looks at them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Spent {
    /// Time on a core.
    pub(super) ran: Duration,
    /// Time for which they could have run, and had no core.
    pub(super) waited: Duration,
}

impl Sum for Spent {
    fn sum<I: Iterator<Item = Self>>(each: I) -> Self {
        each.fold(Self::default(), |all, one| Self {
            ran: all.ran + one.ran,
            waited: all.waited + one.waited,
        })
    }
}

impl Spent {
    /// Whether more than one part in `parts` of the time was lost.
    fn lost_more_than_one_in(self, parts: u32) -> bool {
        self.waited > WAIT_USUAL + self.ran / parts
    }
}

/// What is to be done with the shards' threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    /// Each stays on a core of its own.
    Bind,
    /// The system puts them where there is room.
    Free,
}

/// Decides for all shards together.
#[derive(Debug)]
pub(super) struct Verdict {
    bound: bool,
    /// Time that they ran since they last had to wait.
    calm: Duration,
    /// Time of that kind after which they are bound.
    wanted: Duration,
}

/// Free, until it is known that they have their cores for themselves.
impl Default for Verdict {
    fn default() -> Self {
        Self { bound: false, calm: Duration::ZERO, wanted: CALM_FIRST }
    }
}

impl Verdict {
    /// What follows from the time since the last call.
    pub(super) fn hear(&mut self, spent: Spent) -> Option<Order> {
        if self.bound {
            return spent.lost_more_than_one_in(CROWDED_PARTS).then(|| {
                *self = Self {
                    bound: false,
                    calm: Duration::ZERO,
                    wanted: (2 * self.wanted).min(CALM_MOST),
                };
                Order::Free
            });
        }
        self.calm += spent.ran;
        if spent.lost_more_than_one_in(CALM_PARTS) {
            self.calm = Duration::ZERO;
        }
        self.bound = self.calm >= self.wanted;
        self.bound.then_some(Order::Bind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALONE: Spent = spent(900, 1);
    const CROWDED: Spent = spent(600, 300);

    const fn spent(ran: u64, waited: u64) -> Spent {
        Spent { ran: Duration::from_millis(ran), waited: Duration::from_millis(waited) }
    }

    /// Looks until there is an order, of at most 10,000.
    fn until_order(verdict: &mut Verdict, spent: Spent) -> Option<(usize, Order)> {
        (1..10_000).find_map(|look| Some((look, verdict.hear(spent)?)))
    }

    #[test]
    fn shards_are_bound_once_they_have_run_for_long_without_waiting() {
        assert_eq!(until_order(&mut Verdict::default(), ALONE), Some((12, Order::Bind)));
        assert_eq!(until_order(&mut Verdict::default(), CROWDED), None);
        assert_eq!(
            until_order(&mut Verdict::default(), Spent::default()),
            None,
            "idle tells nothing"
        );
    }

    #[test]
    fn they_are_let_go_at_the_first_look_that_shows_somebody_else() {
        let mut verdict = Verdict::default();
        until_order(&mut verdict, ALONE);
        assert_eq!(until_order(&mut verdict, ALONE), None, "they stay");
        assert_eq!(verdict.hear(spent(900, 15)), None, "the system's own threads");
        assert_eq!(verdict.hear(CROWDED), Some(Order::Free));
        assert_eq!(verdict.hear(CROWDED), None, "said once");
    }

    #[test]
    fn a_neighbour_who_comes_and_goes_makes_them_careful() {
        let mut verdict = Verdict::default();
        let mut looks = Vec::new();
        for _ in 0..12 {
            looks.push(until_order(&mut verdict, ALONE).unwrap().0);
            assert_eq!(verdict.hear(CROWDED), Some(Order::Free));
        }
        assert_eq!(looks[..4], [12, 23, 45, 89]);
        assert_eq!(looks[10..], [4000, 4000], "an hour at most");
    }

    #[test]
    fn one_wait_begins_the_time_anew() {
        let mut verdict = Verdict::default();
        for _ in 0..100 {
            for _ in 0..11 {
                assert_eq!(verdict.hear(ALONE), None);
            }
            assert_eq!(verdict.hear(CROWDED), None);
        }
    }
}
