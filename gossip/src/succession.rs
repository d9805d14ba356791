//! Which instance may replace which under one name, in a cache or if one is a durable voter.
//!
//! The upper bits of a generation count the takeovers of the name, and the rest is the instance's
//! start time. So rosters store the counter, and every version orders updates by it. Only a member
//! that admits another node raises the counter.

use std::cmp::Ordering;

use piccolo_schema::features::STORES_VOTES;
use piccolo_schema::ids::NodeId;

use crate::member::{Member, State};

/// The bits of a generation below the takeover counter: milliseconds until the year 2527.
const START_TIME_BITS: u32 = 44;

/// Start counters wrap around, so they are compared only up to this distance.
const START_COUNTER_DISTANCE_MAX: u16 = 4096;

/// How an instance relates to a known, different instance of the same directory id.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum StartOrder {
    Later,
    /// It started before the known one, or on a copy from before that one's start.
    Conflicting,
    /// The counters are too far apart to tell.
    Unknown,
}

/// Whether an update replaces the entry with its name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Succession {
    /// [`Member::cmp_precedence`] decides.
    ByPrecedence,
    /// It does, and gets this generation.
    Replaces { generation: u64 },
    /// Only by a takeover: the name belongs to another data directory, or to a process of a cache
    /// that may still run.
    Reserved,
    /// Never: see [`StartOrder::Conflicting`].
    Conflicting,
}

impl StartOrder {
    /// `None` unless the ids are different instances of one directory id.
    pub(crate) fn of(id: NodeId, known: NodeId) -> Option<Self> {
        let ahead = id.start_counter().wrapping_sub(known.start_counter());
        (id != known && id.directory() == known.directory()).then(|| match ahead {
            1 if !id.follows(known) => Self::Conflicting,
            1..=START_COUNTER_DISTANCE_MAX => Self::Later,
            _ if ahead.wrapping_neg() <= START_COUNTER_DISTANCE_MAX => Self::Conflicting,
            _ => Self::Unknown,
        })
    }
}

impl Succession {
    pub(crate) fn of(update: &Member, known: &Member) -> Self {
        if update.id != known.id && known.is_cache() {
            return Self::in_cache(update, known);
        }
        if update.id == known.id || !(update.stores_votes() || known.stores_votes()) {
            return Self::ByPrecedence;
        }
        let takeovers = update.takeovers().cmp(&known.takeovers());
        // Members that missed the removal or the leave still reserve the name.
        let is_released = known.stores_votes() && !known.is_name_reserved();
        let takeover = Self::Replaces { generation: update.generation_taking_over(known) };
        match StartOrder::of(update.id, known.id) {
            Some(StartOrder::Conflicting) => Self::Conflicting,
            Some(StartOrder::Later) if is_released => takeover,
            Some(StartOrder::Later) => Self::Replaces {
                generation: update.generation.max(known.generation.saturating_add(1)),
            },
            None if known.is_durable_voter() && takeovers != Ordering::Greater => Self::Reserved,
            None if is_released && update.cmp_instance(known) == Ordering::Greater => takeover,
            // The known instance was admitted by a member that did not know the voter.
            None if update.is_durable_voter() && !is_released && takeovers == Ordering::Equal => {
                Self::Replaces { generation: update.generation }
            }
            Some(StartOrder::Unknown) | None => Self::ByPrecedence,
        }
    }

    /// A cache takes a replaced process for ended, and may then recreate its slots without a
    /// majority. Two processes can share neither an address nor a directory, which is locked.
    fn in_cache(update: &Member, known: &Member) -> Self {
        let has_directory =
            update.id.with_predecessor_of(known.id) == update.id || update.id.follows(known.id);
        let proves_end = has_directory || update.peer == known.peer;
        match update.takeovers().cmp(&known.takeovers()) {
            // A process starts without the takeover counter of its directory.
            Ordering::Less if has_directory && update.start_time() > known.start_time() => {
                let generation = known.takeovers() << START_TIME_BITS | update.start_time();
                Self::Replaces { generation }
            }
            Ordering::Equal if !proves_end && update.cmp_instance(known).is_gt() => {
                if known.state == State::Left {
                    // Members that missed the removal or the leave still reserve the name.
                    Self::Replaces { generation: update.generation_taking_over(known) }
                } else {
                    Self::Reserved
                }
            }
            _ => Self::ByPrecedence,
        }
    }
}

impl Member {
    pub(crate) const fn stores_votes(&self) -> bool {
        self.features & STORES_VOTES != 0
    }

    /// Whether its name belongs to its data directory: it stores its votes, and has neither left
    /// permanently nor been removed.
    pub fn is_durable_voter(&self) -> bool {
        self.stores_votes() && self.is_name_reserved()
    }

    pub(crate) const fn takeovers(&self) -> u64 {
        self.generation >> START_TIME_BITS
    }

    /// Its generation without the takeover counter.
    pub(crate) const fn start_time(&self) -> u64 {
        self.generation & ((1 << START_TIME_BITS) - 1)
    }

    /// The generation with which this instance outranks every instance of `holder`'s directory.
    pub(crate) fn generation_taking_over(&self, holder: &Self) -> u64 {
        let counter = (holder.takeovers() + 1).saturating_mul(1 << START_TIME_BITS);
        self.generation.max(counter | self.start_time())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::tests::member;

    fn voter(id: u128) -> Member {
        Member { features: STORES_VOTES, ..member("x", id) }
    }

    #[test]
    fn start_counters_are_compared_across_the_wraparound() {
        let first = NodeId(u128::MAX);
        let [second, clone] = [1, 2].map(|random| NodeId(random << 32).resuming(first));
        let third = NodeId(3 << 32).resuming(second);
        for (id, known) in [(second, first), (third, first), (third, second)] {
            assert_eq!(StartOrder::of(id, known), Some(StartOrder::Later));
            assert_eq!(StartOrder::of(known, id), Some(StartOrder::Conflicting));
        }
        for id in [second, third] {
            assert_eq!(StartOrder::of(id, clone), Some(StartOrder::Conflicting));
        }
    }

    #[test]
    fn a_voter_outranks_a_later_start_but_not_a_takeover() {
        let (holder, empty) = (voter(1), Member { generation: 9, ..member("x", 2) });
        assert_eq!(Succession::of(&empty, &holder), Succession::Reserved);
        assert_eq!(Succession::of(&holder, &empty), Succession::Replaces { generation: 1 });
        let admitted = Member { generation: empty.generation_taking_over(&holder), ..empty };
        assert_eq!(Succession::of(&admitted, &holder), Succession::ByPrecedence);
        assert_eq!(Succession::of(&holder, &admitted), Succession::ByPrecedence);
        assert_eq!(admitted.cmp_precedence(&holder), Ordering::Greater);
    }

    #[test]
    fn the_successor_of_a_removed_voter_counts_as_a_takeover() {
        let removed = Member { state: State::Left, ..voter(1) };
        let generation = (1 << START_TIME_BITS) + 1;
        assert_eq!(Succession::of(&member("x", 2), &removed), Succession::Replaces { generation });
    }
}
