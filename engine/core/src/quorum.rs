//! The quorum of members. The voters of a slot have a majority of their own, in `piccolo_ring`.

/// What exactly half of the members amounts to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Tie {
    /// A quorum if it includes the lowest name, so that one side of any partition has a quorum.
    WonByLowestName,
    /// No quorum.
    Lost,
}

/// Whether the members whose vote is true are a quorum. `votes` has one element for each member; to
/// win a tie, the first must be that of the lowest name.
pub(crate) fn is_quorum(votes: impl IntoIterator<Item = bool>, tie: Tie) -> bool {
    let mut votes = votes.into_iter().peekable();
    let wins_tie = tie == Tie::WonByLowestName && votes.peek() == Some(&true);
    let lead: isize = votes.map(|vote| if vote { 1 } else { -1 }).sum();
    lead > 0 || (lead == 0 && wins_tie)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_of_the_members_is_a_quorum_only_if_it_wins_the_tie() {
        assert!(is_quorum([true, false, false, true], Tie::WonByLowestName));
        assert!(!is_quorum([false, true, true, false], Tie::WonByLowestName));
        assert!(!is_quorum([true, false, false, true], Tie::Lost));
        assert!(is_quorum([false, true, true], Tie::Lost));
        assert!(!is_quorum([true, false, false], Tie::WonByLowestName));
        assert!(!is_quorum([], Tie::WonByLowestName));
    }
}
