//! Flow control for recovery polls: a window of unanswered queries. Queries that pile up on a slow
//! link, or at an overloaded node, would all be answered too late to be valid.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::time::Moment;

/// Unanswered queries count as lost after this long without a query or an answer. Links break, and
/// a node with a different membership does not answer.
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);

/// A shard's unanswered queries.
#[derive(Debug, Default)]
pub(super) struct QueryWindow {
    /// For each node, the queried slots, the oldest first.
    unanswered: BTreeMap<NodeId, VecDeque<Slot>>,
    /// When a query was last sent or answered.
    last_activity: Moment,
}

impl QueryWindow {
    pub(super) fn record_query(&mut self, node: NodeId, slot: Slot, now: Moment) {
        self.unanswered.entry(node).or_default().push_back(slot);
        self.last_activity = now;
    }

    /// Removes the answered query and all earlier ones to `node`: a link keeps its order, so those
    /// have also arrived, or never will.
    pub(super) fn record_answer(&mut self, node: NodeId, slot: Slot, now: Moment) {
        if let Some(unanswered) = self.unanswered.get_mut(&node)
            && let Some(index) = unanswered.iter().position(|queried| *queried == slot)
        {
            unanswered.drain(..=index);
            self.last_activity = now;
        }
    }

    /// How many more queries every node may be sent, if each may have at most `size` unanswered.
    /// First forgets the queries to unreachable nodes, and all of them after `QUERY_TIMEOUT` of
    /// silence.
    pub(super) fn queries_available(
        &mut self,
        size: usize,
        reachable: &[NodeId],
        now: Moment,
    ) -> usize {
        let is_silent = now.since(self.last_activity) >= QUERY_TIMEOUT;
        self.unanswered.retain(|node, _| !is_silent && reachable.contains(node));
        size.saturating_sub(self.unanswered.values().map(VecDeque::len).max().unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(2);
    const NOW: Moment = Moment(1);

    fn with_ten_unanswered() -> QueryWindow {
        let mut window = QueryWindow::default();
        Slot::all().take(10).for_each(|slot| window.record_query(NODE, slot, NOW));
        assert_eq!(window.queries_available(10, &[NODE], NOW), 0);
        window
    }

    #[test]
    fn an_answer_also_clears_the_earlier_queries_that_were_lost() {
        let mut window = with_ten_unanswered();
        window.record_answer(NODE, Slot::new(7).unwrap(), NOW);
        assert_eq!(window.queries_available(10, &[NODE], NOW), 8);
    }

    #[test]
    fn a_node_that_is_gone_or_answers_for_other_slots_does_not_block_the_window() {
        assert_eq!(with_ten_unanswered().queries_available(10, &[], NOW), 10);
        let mut window = with_ten_unanswered();
        window.record_answer(NODE, Slot::new(99).unwrap(), NOW + QUERY_TIMEOUT);
        assert_eq!(window.queries_available(10, &[NODE], NOW + QUERY_TIMEOUT), 10);
    }
}
