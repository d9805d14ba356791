//! Which nodes of `piccolo dev` cannot reach each other. Nodes are given by their index.

use std::collections::BTreeSet;

/// The cuts in force. A cut works in both directions, and outlasts the restart of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Cuts {
    /// The nodes that reach no other node, not even one that is added later.
    isolated: BTreeSet<usize>,
    /// Single links, each with the lower index first.
    links: BTreeSet<(usize, usize)>,
}

impl Cuts {
    /// Cuts `node` off from `other`, or from all nodes. Returns whether that is a new cut.
    pub(super) fn cut(&mut self, node: usize, other: Option<usize>) -> bool {
        match other {
            None => self.isolated.insert(node),
            Some(other) => self.links.insert((node.min(other), node.max(other))),
        }
    }

    /// Ends the cuts of `node`, or all cuts. Returns whether there were any.
    pub(super) fn heal(&mut self, node: Option<usize>) -> bool {
        let before = self.clone();
        let stays = |end: usize| node.is_some_and(|node| node != end);
        self.isolated.retain(|&end| stays(end));
        self.links.retain(|&(one, other)| stays(one) && stays(other));
        *self != before
    }

    pub(super) fn is_empty(&self) -> bool {
        self.isolated.is_empty() && self.links.is_empty()
    }

    pub(super) fn isolates(&self, node: usize) -> bool {
        self.isolated.contains(&node)
    }

    /// Whether traffic between two nodes is dropped. An unidentified node may be behind any cut.
    pub(super) fn separates(&self, one: Option<usize>, other: Option<usize>) -> bool {
        let (Some(one), Some(other)) = (one, other) else { return !self.is_empty() };
        self.isolates(one)
            || self.isolates(other)
            || self.links.contains(&(one.min(other), one.max(other)))
    }

    /// The single links that are cut.
    pub(super) fn links(&self) -> impl Iterator<Item = (usize, usize)> {
        self.links.iter().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_separates_only_its_nodes_in_both_directions() {
        let mut cuts = Cuts::default();
        assert!(cuts.cut(1, None) && cuts.cut(3, Some(0)) && !cuts.cut(0, Some(3)));
        for (one, other, is_cut) in [(1, 0, true), (1, 9, true), (0, 3, true), (0, 2, false)] {
            assert_eq!(cuts.separates(Some(one), Some(other)), is_cut, "{one} {other}");
            assert_eq!(cuts.separates(Some(other), Some(one)), is_cut, "{other} {one}");
        }
    }

    #[test]
    fn an_unidentified_node_passes_only_while_nothing_is_cut() {
        let mut cuts = Cuts::default();
        assert!(!cuts.separates(None, Some(0)));
        cuts.cut(1, Some(2));
        assert!(cuts.separates(None, Some(0)));
    }

    #[test]
    fn healing_one_node_keeps_the_other_cuts() {
        let mut cuts = Cuts::default();
        assert!(cuts.cut(0, None) && cuts.cut(1, None) && cuts.cut(1, Some(2)));
        assert!(cuts.heal(Some(1)) && !cuts.heal(Some(1)));
        assert!(cuts.isolates(0) && !cuts.separates(Some(1), Some(2)));
        assert!(cuts.heal(None) && cuts.is_empty());
    }
}
