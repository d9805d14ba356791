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

    /// Whether the cuts partition the `running` nodes, and another side is larger than `node`'s.
    pub(super) fn leaves_in_minority(&self, node: usize, running: &[usize]) -> bool {
        if self.links.is_empty() {
            return false;
        }
        let size = self.group_size(node, running);
        size * 2 < running.len() && running.iter().any(|&it| self.group_size(it, running) > size)
    }

    /// The number of `running` nodes that `node` reaches, directly or through others, with itself.
    fn group_size(&self, node: usize, running: &[usize]) -> usize {
        let (mut group, mut unvisited) = (BTreeSet::from([node]), vec![node]);
        while let Some(from) = unvisited.pop() {
            let linked = running.iter().filter(|&&to| !self.separates(Some(from), Some(to)));
            unvisited.extend(linked.filter(|&&to| group.insert(to)));
        }
        group.len()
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
    fn cut_links_put_only_the_smaller_side_of_a_partition_in_the_minority() {
        let minority = |links: &[(usize, usize)], running: &[usize]| -> Vec<usize> {
            let cuts = Cuts { links: links.iter().copied().collect(), ..Cuts::default() };
            running.iter().copied().filter(|&node| cuts.leaves_in_minority(node, running)).collect()
        };
        assert_eq!(minority(&[(0, 1), (0, 2)], &[0, 1, 2]), [0]);
        let two_from_three = [(0, 2), (0, 3), (0, 4), (1, 2), (1, 3), (1, 4)];
        assert_eq!(minority(&two_from_three, &[0, 1, 2, 3, 4]), [0, 1]);
        // A third node relays, and neither of two equal sides is the minority.
        assert!(minority(&[(0, 1)], &[0, 1, 2]).is_empty());
        assert!(minority(&[(0, 1)], &[0, 1]).is_empty());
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
