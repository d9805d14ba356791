//! The list of the pairs of conditions.

use std::fmt;
use std::str::FromStr;

use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::SliceRandom;

use super::Condition;

/// The oracle knows no partition of several links, and `is_severe` selects the forms of a restart.
const EXCLUDED: &[Condition] = &[
    Condition::SilentCrash,
    Condition::Remove,
    Condition::GracefulRestart,
    Condition::RollingRestart,
    Condition::PauseAll,
    Condition::ShardStall,
    Condition::Partition,
    Condition::InboundCut,
    Condition::OutboundCut,
    Condition::TcpCut,
    Condition::UdpCut,
];

/// One pair in one cluster, written as in `crash+dead-link/same/3`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Case {
    /// In the order in which they begin.
    pub conditions: [Condition; 2],
    /// Whether both are at one node.
    pub is_same_node: bool,
    /// Three nodes, or five in three zones.
    pub nodes: usize,
}

impl Case {
    /// Every case.
    pub fn all() -> Vec<Self> {
        let (conditions, mut all) = (Condition::all_except(EXCLUDED), Vec::new());
        for first in &conditions {
            for second in &conditions {
                for (is_same_node, nodes) in [(true, 3), (false, 3), (true, 5), (false, 5)] {
                    all.push(Self { conditions: [*first, *second], is_same_node, nodes });
                }
            }
        }
        all.retain(|case| case.is_distinct());
        all
    }

    pub(super) fn has(self, condition: Condition) -> bool {
        self.conditions.contains(&condition)
    }

    /// Whether it is possible, and differs from other cases and from a single condition.
    fn is_distinct(self) -> bool {
        use Condition::{Crash, HotSlot, Join, Leave, Pause, PausedRebalancing, Restart};
        match (self.conditions, self.is_same_node) {
            (conditions, false) => conditions != [PausedRebalancing; 2],
            ([PausedRebalancing, _] | [_, PausedRebalancing] | [Crash, Restart], true) => false,
            // These need a member.
            ([first, Join], true) => {
                !first.ends_process() && !matches!(first, Pause | HotSlot | Join)
            }
            ([Crash | Leave, second], true) if second == self.conditions[0] => false,
            ([first, second], true) => {
                first != second || first.is_on_link() || first.ends_process()
            }
        }
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { conditions: [first, second], is_same_node, nodes } = self;
        write!(f, "{first}+{second}/{}/{nodes}", if *is_same_node { "same" } else { "different" })
    }
}

impl FromStr for Case {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let case = Self::all().into_iter().find(|case| case.to_string() == text);
        case.ok_or("give a case that --list prints, such as crash+dead-link/different/3")
    }
}

/// Takes `count` of the cases. Consecutive rotations take other ones, until all had their turn.
pub fn sample(mut cases: Vec<Case>, count: usize, rotation: u32) -> Vec<Case> {
    cases.shuffle(&mut Xoshiro256PlusPlus::seed_from_u64(0));
    let count = count.min(cases.len());
    let start = (rotation as usize * count).checked_rem(cases.len()).unwrap_or(0);
    cases.rotate_left(start);
    cases.truncate(count);
    cases
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_samples_cover_every_case() {
        let all = Case::all();
        let rotations = (7..).take(all.len().div_ceil(100));
        let taken: Vec<Case> = rotations.flat_map(|it| sample(all.clone(), 100, it)).collect();
        assert!(all.iter().all(|case| taken.contains(case)));
    }
}
