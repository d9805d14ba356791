//! A directed graph with labeled edges, and the search for a short cycle.

use std::collections::{BTreeMap, VecDeque};

/// The search compares the shortest cycles through this many nodes.
const CYCLES_MAX: usize = 200;

/// A node, and the label of an edge.
type Edge = (usize, &'static str);

pub(super) struct Graph {
    successors: Vec<Vec<Edge>>,
}

impl Graph {
    pub(super) fn new(node_count: usize) -> Self {
        Self { successors: vec![Vec::new(); node_count] }
    }

    /// Adds an edge, unless it is a loop.
    pub(super) fn add(&mut self, from: usize, to: usize, label: &'static str) {
        if from != to {
            self.successors[from].push((to, label));
        }
    }

    /// A short cycle, if there is any: each node with the label of its edge to the next.
    pub(super) fn cycle(&self) -> Option<Vec<Edge>> {
        let cycles = self.unsortable_nodes().filter_map(|node| self.shortest_cycle(node));
        cycles.take(CYCLES_MAX).min_by_key(Vec::len)
    }

    /// The nodes that a topological sort leaves over, which are on a cycle or after one.
    fn unsortable_nodes(&self) -> impl Iterator<Item = usize> {
        let mut in_degrees = vec![0_usize; self.successors.len()];
        self.successors.iter().flatten().for_each(|(to, _)| in_degrees[*to] += 1);
        let mut ready: Vec<usize> = (0..in_degrees.len()).filter(|n| in_degrees[*n] == 0).collect();
        while let Some(node) = ready.pop() {
            for &(to, _) in &self.successors[node] {
                in_degrees[to] -= 1;
                ready.extend((in_degrees[to] == 0).then_some(to));
            }
        }
        (0..in_degrees.len()).filter(move |node| in_degrees[*node] > 0)
    }

    fn shortest_cycle(&self, start: usize) -> Option<Vec<Edge>> {
        let (mut queue, mut parents) = (VecDeque::from([start]), BTreeMap::<usize, Edge>::new());
        while !parents.contains_key(&start) {
            let node = queue.pop_front()?;
            for &(to, label) in &self.successors[node] {
                parents.entry(to).or_insert_with(|| {
                    queue.push_back(to);
                    (node, label)
                });
            }
        }
        let parent = |&(node, _): &Edge| (node != start).then(|| parents[&node]);
        let mut cycle: Vec<Edge> = std::iter::successors(Some(parents[&start]), parent).collect();
        cycle.reverse();
        Some(cycle)
    }
}
